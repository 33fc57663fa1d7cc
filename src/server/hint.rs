//! The command that an operator should run when the member needs help, as it works on this installation.

use std::error::Error;
use std::io::ErrorKind;

use super::ServerError;
use etcd_cluster::startup::{PlanError, may_need_administrator, unfinished_join};
use etcd_config::{Config, Launch};
use etcd_installation::{Advice, ClientTask, Installation};
use etcd_lifecycle::{Exclusion, MemberFileError, Obstacle, Refusal};
use etcd_storage::datadir;
use etcd_storage::datadir::inspect;

pub(super) struct Hints<'a> {
    config: &'a Config,
    installation: Installation,
}

impl<'a> Hints<'a> {
    pub(super) fn of_this_process(config: &'a Config) -> Self {
        let arguments: Vec<_> = std::env::args_os().skip(1).collect();
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        let launch = Launch::new(&arguments, variables);
        // A program that embeds the server has a command line of its own.
        let is_source =
            launch.load(datadir::contents).is_ok_and(|it| it.config.member == config.member);
        let installation =
            if is_source { Installation::of_this_process(launch) } else { Installation::unknown() };
        Self { config, installation }
    }

    pub(super) fn is_packaged(&self) -> bool {
        self.installation.is_packaged()
    }

    pub(super) fn after_failed_start(&self, error: &ServerError) -> Option<String> {
        if let Some(hint) = self.for_system_error(error) {
            return Some(hint);
        }
        match error {
            ServerError::Plan(PlanError::Refused(refusal)) => self.for_refusal(refusal),
            ServerError::Differs(_) | ServerError::Consensus(_) | ServerError::Failed(_) => {
                self.after_failure()
            }
            _ => self.after_failure().filter(|_| error.is_damage()),
        }
    }

    /// A member records in its data directory that its store is lost or damaged, before it ends.
    pub(super) fn after_failure(&self) -> Option<String> {
        let member = &self.config.member;
        let contents = inspect(&member.data_dir, member.wal_dir.as_deref()).ok()?;
        if contents.store().is_some_and(|it| it.exclusion == Some(Exclusion::SecondProcess)) {
            return None;
        }
        let is_unusable = contents.lost().is_some() || contents.fatal_damage().is_some();
        is_unusable.then(|| self.rejoin()).flatten()
    }

    pub(super) fn after_removal(&self) -> Option<String> {
        let rejoin = self.say(
            "to keep the old data in the subdirectory set-aside/ and make this machine a member \
             again",
            &Advice::Rejoin,
        )?;
        if !may_need_administrator(self.config) {
            return Some(rejoin);
        }
        let add = ClientTask::add_again(self.config).command(&[]);
        Some(format!("{rejoin}; unless the cluster was recovered, first run `{add}` on a member"))
    }

    /// What ends the wait of a member that cannot rejoin by itself.
    pub(super) fn while_waiting(
        &self,
        obstacle: &Obstacle,
        has_member_file: bool,
    ) -> Option<String> {
        match obstacle {
            Obstacle::Unreachable { .. } if has_member_file => Some(
                "the other members may be unreachable because they are waiting to rejoin too; if \
                 all members have lost their data, restore a backup on each, or delete each \
                 machine's membership record (--member-file) to start an empty cluster"
                    .to_owned(),
            ),
            Obstacle::NoHealthyQuorum | Obstacle::KeepsDiffering { .. } | Obstacle::NoRoom => {
                self.say("to replace this member by hand, stop it; then", &Advice::Rejoin)
            }
            _ => None,
        }
    }

    fn for_refusal(&self, refusal: &Refusal) -> Option<String> {
        match refusal {
            Refusal::AwaitsRecovery(_)
            | Refusal::MemberFile(MemberFileError::OnlyMember { .. }) => {
                self.say("to restore a backup", &Advice::RecoverBackup)
            }
            Refusal::MemberFile(MemberFileError::NotExpected { .. }) => {
                let recover = self.say("if no member has any data", &Advice::RecoverBackup)?;
                Some(format!(
                    "if the other members are down, start them first, and then this member; \
                     otherwise, {}; {recover}",
                    self.rejoin()?
                ))
            }
            Refusal::Damaged(_) => self.rejoin(),
            Refusal::AlreadyBootstrapped(_) => self.after_failure(),
            Refusal::Join(_) => self.after_failure().or_else(|| self.repeat_join()),
            Refusal::MemberFile(_)
            | Refusal::Founding(_)
            | Refusal::GoEtcd
            | Refusal::HidesData
            | Refusal::LogWithoutStore
            | Refusal::CopyOrOriginal { .. } => None,
        }
    }

    fn for_system_error(&self, error: &ServerError) -> Option<String> {
        if system_error(error)? != ErrorKind::AddrNotAvailable {
            return None;
        }
        if self.installation.is_packaged() {
            return self.after_move("if this machine's address has changed");
        }
        let hint =
            "if this machine's address has changed, put the new address into the member's URLs";
        Some(hint.to_owned())
    }

    /// The member cannot know whether the others have moved too.
    pub(super) fn after_move(&self, purpose: &str) -> Option<String> {
        let rejoin = self.say(purpose, &Advice::Rejoin)?;
        Some(format!("{rejoin}. But {}", self.installation.after_all_have_moved()))
    }

    fn repeat_join(&self) -> Option<String> {
        unfinished_join(self.config)?;
        self.say("this machine has not finished joining the cluster; to try again", &Advice::Join)
    }

    fn rejoin(&self) -> Option<String> {
        self.say("to get the data from the other members", &Advice::Rejoin)
    }

    /// A pod repairs itself, and takes no commands while it restarts.
    pub(super) fn say(&self, purpose: &str, advice: &Advice) -> Option<String> {
        let is_pod = !self.config.statefulset.name.is_empty();
        (!is_pod).then(|| format!("{purpose}, {}", advice.instruction(&self.installation)))
    }
}

fn system_error(error: &ServerError) -> Option<ErrorKind> {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.find_map(|cause| Some(cause.downcast_ref::<std::io::Error>()?.kind()))
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;
    use etcd_net::transport::BindError;
    use etcd_storage::StorageError;

    #[test]
    fn a_hint_depends_on_the_cause_and_not_on_the_text() {
        let units = concat!(env!("CARGO_MANIFEST_DIR"), "/systemd");
        let service = etcd_config::Service::find(Some(units)).unwrap();
        let launch = Launch::new(&[], [("ETCD_PKI_DIR".to_owned(), "/etc/etcd/pki".to_owned())]);
        let starter =
            etcd_installation::Starter::Unit(service.settings_for(&launch).unwrap().into());
        let config = Config::default();
        let installation = Installation { starter, launch, user: Some("etcd".to_owned()) };
        let hints = Hints { config: &config, installation };

        let failed = StorageError::io("create", "cannot assign requested address".as_ref());
        assert_eq!(hints.after_failed_start(&failed(Errno::ACCESS.into()).into()), None);

        let source = Errno::ADDRNOTAVAIL.into();
        let error = BindError::Bind { network: "tcp", address: String::new(), source };
        assert!(hints.after_failed_start(&error.into()).unwrap().contains("`etcd rejoin`"));
    }
}
