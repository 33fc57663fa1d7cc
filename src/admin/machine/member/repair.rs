//! Repairs the membership of this machine's member.

use std::time::Duration;

use super::harms::ends_own_cluster;
use super::{DEFAULT_TIMEOUT, Member, report_wait};
use crate::cert::context;
use crate::commands::flags::NOW;
use crate::commands::join::{FORCE, TIMEOUT};
use crate::error::CommandError;
use crate::machine::joined::how_to_rejoin;
use crate::machine::settings::{INITIAL_CLUSTER, INITIAL_STATE};
use crate::machine::systemctl;
use crate::machine::voters::member_file;
use crate::report::Report;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{self, RejoinError};
use etcd_command::guard::{Harm, Plan};
use etcd_config::Config;
use etcd_installation::{Advice, ClientTask};
use etcd_lifecycle::{Cause, ListedMember, MemberFileError, Obstacle, Repair};
use etcd_pki::certs::remove_file;
use etcd_pki::issuer::{self, Token};
use etcd_storage::StorageError;
use etcd_storage::datadir::{StoppedMember, inspect};

/// How long to wait for a member whose cluster has no quorum, since other machines need repair too.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(10);

impl Member<'_> {
    /// The report of a dry run. `renewals` must be made before the other members accept a call.
    pub(super) fn preview_repair(&self, renewals: Vec<String>) -> Result<Report, CommandError> {
        let mut plan = Plan { changes: renewals, ..Plan::default() };
        let mut repair = None;
        if plan.changes.is_empty() {
            let wanted = self.wanted()?;
            let found = self.diagnose(&wanted)?;
            self.token_to_add(&wanted, &found)?;
            plan = self.plan_of(&wanted, &found)?;
            repair = Some(found);
        } else {
            plan.change("then check this machine's cluster membership, and repair it if needed");
        }
        self.plan_settings(&mut plan)?;
        if self.machine.is_managed() {
            plan.change("enable and start etcd.service");
        }
        let mut report = self.args.guard(&plan)?.unwrap_or_default();
        if let Some(repair) = repair {
            report.note(repair.to_string());
            report.set("diagnosis", repair.to_string().into());
            report.code = i32::from(!repair.is_checked());
        }
        Ok(report)
    }

    fn plan_of(&self, wanted: &Config, repair: &Repair) -> Result<Plan, CommandError> {
        let mut plan = Plan::default();
        match repair {
            Repair::Nothing | Repair::Expected { .. } | Repair::Unchecked(_) => {}
            Repair::Move { id, peer_urls, .. } => {
                plan.change(format!("give member {id} the peer URLs {}", peer_urls.join(",")));
            }
            Repair::Promote { id, .. } => plan.change(format!("promote member {id} to a voter")),
            Repair::Rejoin { cause, entry, .. } => {
                plan.change(format!("have this machine {entry}"));
                if *cause != Cause::NoStore {
                    plan.change(format!(
                        "set the store in {} aside",
                        wanted.member.data_dir.display()
                    ));
                }
            }
        }
        if let Some(cause) = self.loss_of_data(wanted, repair)? {
            plan.harm(Harm::Data, cause);
        }
        Ok(plan)
    }

    /// The token with which the issuer must add this machine, if it may not add itself.
    fn token_to_add(
        &self,
        wanted: &Config,
        repair: &Repair,
    ) -> Result<Option<Token>, CommandError> {
        if !startup::needs_administrator(wanted, repair) {
            return Ok(None);
        }
        let name = &wanted.member.name;
        let refusal = || {
            CommandError::NeedsToken(format!(
                "{name:?} is not in the cluster, and only an administrator can add it again. Run \
                 `{}` on a member, and repeat this command. Alternatively, {}",
                ClientTask::add_again(wanted).command(&[]),
                how_to_rejoin(name, &self.machine.layout)
            ))
        };
        self.token.clone().map(Some).ok_or_else(refusal)
    }

    /// Passes the guard. The cluster may change while a prompt waits, so that is checked again.
    fn confirm(&self, wanted: &Config, repair: &Repair) -> Result<(), CommandError> {
        let plan = self.plan_of(wanted, repair)?;
        self.args.guard(&plan)?;
        let accepted = self.args.consent()?.accepted;
        let has_prompted = plan.harms.iter().any(|(harm, _)| !accepted.contains(harm));
        if has_prompted && self.diagnose(wanted)? != *repair {
            return Err(CommandError::Failed(
                "the cluster has changed since you were prompted, so this member's data and the \
                 member list were not changed; repeat the command"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Brings the member and the cluster to agree. The service is stopped only if that needs it, and
    /// started if it ran or `start` is set.
    pub(super) fn repair(&mut self, start: bool) -> Result<(), CommandError> {
        let wanted = self.wanted()?;
        let is_managed = self.machine.is_managed();
        let credentials = startup::peer_credentials(&wanted)?;
        let mut repair = self.diagnose(&wanted)?;
        let token_to_add = self.token_to_add(&wanted, &repair)?;
        self.confirm(&wanted, &repair).inspect_err(|_| {
            if !self.steps.is_empty() {
                eprintln!("the new certificates stay in {}", self.machine.layout.dir().display());
            }
        })?;
        self.lines.push(repair.to_string());
        if !is_managed && matches!(repair, Repair::Rejoin { .. }) {
            check_stopped(&wanted)?;
        }
        if let Some(token) = token_to_add {
            self.register(&token)?;
            self.has_changed_membership = true;
            repair = self.diagnose(&wanted)?;
        }
        let was_alone = ends_own_cluster(&wanted, &repair)?;
        let mut former = None;
        match self.unrecorded_contact(&wanted, &repair).filter(|_| !was_alone) {
            Some(contact) if self.machine.is_foreign => {
                let contents = inspect(&wanted.member.data_dir, wanted.member.wal_dir.as_deref())?;
                former =
                    contents.data().map(|it| it.identity).or(contents.lost()).zip(Some(contact));
            }
            Some(contact) => self.keep_contact(&wanted, &contact),
            None => {}
        }
        let changed = self.machine.changed(&self.settings)?;
        let restarts = repair.is_needed()
            || changed.iter().any(|key| ![INITIAL_CLUSTER, INITIAL_STATE].contains(key));
        let was_active = is_managed && systemctl::is_active();
        let is_checked = repair.is_checked();
        if restarts && !is_checked {
            if was_active {
                let hint = "The member's settings were not changed; repeat the command when the other \
                     members have a quorum.";
                return Err(CommandError::Failed(format!("{repair} {hint}")));
            }
            self.report.code = 1;
            self.report.warn("the member list was not changed; repeat the command when the other members have a quorum");
        }
        let writes = self.token.is_some() || !changed.is_empty();
        if writes {
            self.machine.edits(&self.settings, "join", self.args.on(&FORCE))?;
        }
        let starts = is_managed && (start || was_active || self.args.on(&NOW));
        if is_managed && (restarts || (starts && !was_active)) {
            systemctl::stop()?;
        }
        // The file goes before the store, without which it would refuse a repeated command.
        // The settings could name any file, so only one that reads as a member file is removed.
        if let Some(file) = &wanted.member.member_file
            && was_alone
            && member_file(&wanted).is_some()
        {
            remove_file(file)?;
        }
        self.has_changed_membership |= repair.is_needed();
        let repaired =
            context::block_on(startup::repair(&wanted, credentials.as_ref(), repair, report_wait))?;
        if repaired.is_err() && was_active {
            systemctl::start()?;
        }
        if let Err(RejoinError::Obstacle(Obstacle::Refused { reason })) = &repaired
            && let Some(learner) = unstarted_learner(&wanted)?
        {
            return Err(CommandError::Failed(format!(
                "the cluster did not make the change ({reason}). {learner}"
            )));
        }
        self.lines.extend(repaired?);
        if let Some((identity, contact)) = former {
            startup::remember_contact(&wanted, identity, &contact)?;
        }
        if writes {
            self.write_settings()?;
        }
        if !starts {
            self.report.code = i32::from(!is_checked);
            return Ok(());
        }
        if was_active && !restarts && self.token.as_ref().is_some_and(|token| token.can_issue) {
            systemctl::restart_issuer()?;
        }
        systemctl::start()?;
        if is_checked {
            self.await_voter(self.args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?)?;
            return Ok(());
        }
        self.report_unchecked_start()
    }

    /// Says whether the service has come to vote, although no quorum could check the member list.
    fn report_unchecked_start(&mut self) -> Result<(), CommandError> {
        match systemctl::wait_until_voter(NO_QUORUM_TIMEOUT)? {
            Ok(status) => self.lines.push(format!("etcd.service is {status}")),
            Err(status) => {
                let remedy = if self.machine.is_foreign {
                    "replace that"
                } else {
                    "repeat the command with a token"
                };
                self.report.code = 1;
                self.report.warn(format!(
                    "etcd.service is running, but the member is not voting ({status}). If the \
                     other members are down, start or repair them; if they refuse this machine's \
                     certificate, {remedy}"
                ));
                self.report.warn(self.machine.as_written().after_all_have_moved());
            }
        }
        Ok(())
    }

    /// The member to join through, if the next start may not know it: after a forced start only the
    /// old store does, and flags may have been given to this command alone.
    fn unrecorded_contact(&self, config: &Config, repair: &Repair) -> Option<Url> {
        let Repair::Rejoin { contact, .. } = repair else { return None };
        let is_recorded = member_file(config).is_some_and(|file| file.others().next().is_some());
        let is_named = self.args.server_flags().is_empty()
            && config.cluster.initial_members.iter().any(|(_, urls)| urls.contains(&contact.url));
        (!is_recorded && !is_named && self.token.is_none()).then(|| contact.url.clone())
    }

    /// Puts `contact` into `initial-cluster`.
    fn keep_contact(&mut self, wanted: &Config, contact: &Url) {
        let name = &wanted.member.name;
        let own = wanted.member.initial_advertise_peer_urls.iter().map(ToString::to_string);
        let members = [
            issuer::Member { id: 1, name: String::new(), peer_urls: vec![contact.to_string()] },
            issuer::Member { id: 0, name: name.clone(), peer_urls: own.collect() },
        ];
        self.join_through(&members, name);
    }

    pub(super) fn diagnose(&self, config: &Config) -> Result<Repair, CommandError> {
        let credentials = startup::peer_credentials(config)?;
        match context::block_on(startup::diagnose(config, credentials.as_ref()))? {
            Err(RejoinError::Obstacle(
                obstacle @ (Obstacle::DamagedAlone
                | Obstacle::MemberFile(MemberFileError::OnlyMember { .. })),
            )) => {
                let restore = Advice::RecoverBackup.instruction(&self.machine.as_written());
                Err(CommandError::Failed(format!("{obstacle}. To restore a backup, {restore}")))
            }
            found => Ok(found?),
        }
    }
}

/// Names another machine that has been added and not started, and says what to do about it.
fn unstarted_learner(config: &Config) -> Result<Option<String>, CommandError> {
    let credentials = startup::peer_credentials(config)?;
    let views = context::block_on(startup::standings(config, credentials.as_ref()))?;
    let own = &config.member.initial_advertise_peer_urls;
    let confirmed = views.iter().filter(|(_, view)| view.has_quorum);
    let learner = confirmed.flat_map(|(_, view)| &view.members).find(|member| {
        let is_own = own.iter().any(|url| member.peer_urls.contains(&url.to_string()));
        member.is_learner && member.name.is_empty() && !is_own
    });
    Ok(learner.map(|learner| how_to_go_on(learner, config)))
}

fn how_to_go_on(learner: &ListedMember, config: &Config) -> String {
    // The cluster learns a member's name only at its first start.
    let has_url = |url: &Url| learner.peer_urls.contains(&url.to_string());
    let known = config.cluster.initial_members.iter().find(|(_, urls)| urls.iter().any(has_url));
    format!(
        "{} at {} was added and has not started yet: start it, and repeat the command once it is \
         a voter. If that machine no longer exists, run `etcdctl member remove {:x}`",
        known.map_or("The member", |(name, _)| name.as_str()),
        learner.peer_urls.join(","),
        learner.id
    )
}

/// A store in use cannot be set aside, which would only show after the member list has changed.
pub(super) fn check_stopped(config: &Config) -> Result<(), CommandError> {
    match StoppedMember::open(&config.member.data_dir, None) {
        Err(StorageError::Locked { path }) => Err(CommandError::Failed(format!(
            "the repair must move this member's old data away, but another process has locked \
             {}; stop the member, and repeat the command",
            path.display()
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_that_has_not_started_is_named_by_the_settings_or_by_its_url() {
        const URL: &str = "https://db2:2380";
        let learner = ListedMember {
            id: 0xab,
            peer_urls: vec![URL.to_owned()],
            name: String::new(),
            client_urls: Vec::new(),
            is_learner: true,
        };
        let mut config = Config::default();
        assert!(how_to_go_on(&learner, &config).starts_with(&format!("The member at {URL}")));
        config.cluster.initial_members.push(("m2".to_owned(), vec![Url::parse(URL).unwrap()]));
        let text = how_to_go_on(&learner, &config);
        assert!(text.starts_with("m2 at") && text.ends_with("member remove ab`"), "{text}");
    }
}
