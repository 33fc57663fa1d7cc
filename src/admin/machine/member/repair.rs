//! Repairs the membership of this machine's member.

use std::path::PathBuf;
use std::time::Duration;

use super::Member;
use super::harms::ends_own_cluster;
use crate::cert::context;
use crate::error::CommandError;
use crate::machine::joined::how_to_rejoin;
use crate::machine::plan::facts::Diagnosis;
use crate::machine::settings::DATA_DIR;
use crate::machine::settings::{INITIAL_CLUSTER, INITIAL_STATE};
use crate::machine::systemctl;
use crate::machine::voters::member_file;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{self, RejoinError};
use etcd_config::Config;
use etcd_installation::{Advice, ClientTask};
use etcd_lifecycle::{ListedMember, MemberFileError, Obstacle, Repair};
use etcd_pki::issuer::{self};
use etcd_storage::StorageError;
use etcd_storage::datadir::{StoppedMember, inspect};

/// How long to wait for a member whose cluster has no quorum, since other machines need repair too.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(10);

impl Member<'_> {
    /// What the member needs, and what is in the way of that.
    pub(super) fn diagnosis(&mut self) -> Result<Diagnosis, CommandError> {
        let wanted = self.wanted()?;
        let repair = self.diagnose(&wanted)?;
        let was_alone = ends_own_cluster(&wanted, &repair)?;
        match self.unrecorded_contact(&wanted, &repair).filter(|_| !was_alone) {
            Some(contact) if self.machine.is_foreign => {
                let contents = inspect(&wanted.member.data_dir, wanted.member.wal_dir.as_deref())?;
                let identity = contents.data().map(|it| it.identity).or(contents.lost());
                self.former = identity.zip(Some(contact));
            }
            Some(contact) => self.keep_contact(&wanted, &contact),
            None => {}
        }
        let name = &wanted.member.name;
        let needs_administrator = startup::needs_administrator(&wanted, &repair).then(|| {
            format!(
                "{name:?} is not in the cluster, and only an administrator can add it again. Run \
                 `{}` on a member, and repeat this command. Alternatively, {}",
                ClientTask::add_again(&wanted).command(&[]),
                how_to_rejoin(name, &self.machine.layout)
            )
        });
        let is_managed = self.machine.is_managed();
        let gets_new_store = matches!(repair, Repair::Rejoin { .. } | Repair::Expected { .. });
        let (missing_dirs, denial) =
            if is_managed && gets_new_store { self.needs_of_unit()? } else { Default::default() };
        let sets_store_aside = matches!(repair, Repair::Rejoin { .. });
        let lock = if sets_store_aside && !is_managed { lock(&wanted) } else { None };
        let mut diagnosis = Diagnosis {
            loss_of_data: self.loss_of_data(&wanted, &repair)?,
            repair,
            data_dir: wanted.member.data_dir,
            needs_administrator,
            was_alone,
            lock,
            denial,
            missing_dirs,
            settings: Vec::new(),
            changes_settings: false,
            needs_restart: false,
            is_active: is_managed && systemctl::is_active(),
        };
        self.add_settings(&mut diagnosis)?;
        Ok(diagnosis)
    }

    /// The directories that must be created for a new store, and why the unit could still not start.
    fn needs_of_unit(&self) -> Result<(Vec<PathBuf>, Option<String>), CommandError> {
        let unit = self.machine.installation.read_again().map_err(CommandError::Failed)?;
        if self.machine.changed(&self.settings)?.contains(&DATA_DIR) {
            return Ok((Vec::new(), None));
        }
        let missing = unit.missing_directories();
        let refusal = unit.denial_with_directories(&missing).map(|denial| {
            format!("the member list was not changed. {denial} Then repeat the command.")
        });
        Ok((missing, refusal))
    }

    /// Fails if the settings cannot be written.
    pub(super) fn add_settings(&self, diagnosis: &mut Diagnosis) -> Result<(), CommandError> {
        let changed = self.machine.changed(&self.settings)?;
        if self.request.token.is_some() || !changed.is_empty() {
            self.machine.edits(&self.settings, "join", self.request.force)?;
        }
        diagnosis.settings = self.changes()?;
        diagnosis.changes_settings = !changed.is_empty();
        diagnosis.needs_restart =
            changed.iter().any(|key| ![INITIAL_CLUSTER, INITIAL_STATE].contains(key));
        Ok(())
    }

    /// Changes the member list, and sets a store aside that is replaced.
    pub(super) fn repair(&mut self, repair: &Repair, was_active: bool) -> Result<(), CommandError> {
        let wanted = self.wanted()?;
        let credentials = startup::peer_credentials(&wanted)?;
        // A machine that the issuer has added again has the diagnosis from before that.
        if !self.has_changed {
            self.lines.push(repair.to_string());
        }
        self.has_changed |= repair.is_needed();
        let report_wait =
            |why: &str| eprintln!("waiting for the cluster to admit this member: {why}");
        let repair = repair.clone();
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
        if let Some((identity, contact)) = &self.former {
            startup::remember_contact(&wanted, *identity, contact)?;
        }
        Ok(())
    }

    /// Says whether the service has come to vote, although no quorum could check the member list.
    pub(super) fn report_unchecked_start(&mut self) -> Result<(), CommandError> {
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
        let is_named = self.request.server_flags.is_empty()
            && config.cluster.initial_members.iter().any(|(_, urls)| urls.contains(&contact.url));
        (!is_recorded && !is_named && self.request.token.is_none()).then(|| contact.url.clone())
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

/// The refusal for a store in use. It cannot be set aside, which would only show after the member list
/// has changed.
pub(super) fn lock(config: &Config) -> Option<String> {
    let Err(StorageError::Locked { path }) = StoppedMember::open(&config.member.data_dir, None)
    else {
        return None;
    };
    Some(format!(
        "the repair must move this member's old data away, but another process has locked {}; stop \
         the member, and repeat the command",
        path.display()
    ))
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
