//! Gathers the facts of a recovery, from this machine's store and from the other members.

use super::disk_space::is_disk_full;
use super::sources::{Date, SourceReader, date_of_store};
use super::{Recovery, failed};
use crate::cert::context;
use crate::error::CommandError;
use etcd_cluster::startup::Inquiry;
use etcd_command::guard::Harm;
use etcd_installation::Advice;
use etcd_lifecycle::{Contents, RecoveryFacts, RecoveryPlan, plan_recovery};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::status::live_keys;
use etcd_storage::StorageError;
use etcd_storage::datadir::{StoreFiles, V2_PENDING, inspect};

/// Whether the store itself is at fault, and not the machine or the settings.
fn is_damage(error: &SnapshotError) -> bool {
    match error {
        SnapshotError::Storage(StorageError::Headless { .. }) => true,
        SnapshotError::Storage(error) => error.is_damage(),
        SnapshotError::State(error) => error.is_damage(),
        SnapshotError::Consensus(error) => error.is_damage(),
        _ => false,
    }
}

impl Recovery {
    /// The number of keys in the backup, and whether it has authentication enabled.
    pub(super) fn summary(&self) -> Option<(u64, bool)> {
        let contents = &self.backup.as_ref()?.contents;
        Some((live_keys(contents).ok()?, contents.auth_state().ok()?.0))
    }

    pub(super) fn date(&self) -> Option<Date> {
        let (root, wal_dir) = self.dir.store();
        match &self.backup {
            Some(backup) => backup.date,
            None => date_of_store(&root, &StoreFiles::read(&root, wal_dir).ok()?.wal),
        }
    }

    /// Finds out what the data directory holds, and reads the store unless its member runs.
    fn read_store(&mut self) -> Result<Contents, CommandError> {
        let (root, wal_dir) = self.dir.store();
        self.stored = None;
        self.read_error = None;
        if self.backup.is_none() && root.join("member").join(V2_PENDING).exists() {
            return Err(failed(
                &"this member's conversion from the Go etcd has not finished importing the keys \
                  of API version 2; start the member once with --force-new-cluster instead",
            ));
        }
        let contents = match inspect(&root, wal_dir) {
            Ok(Contents::GoEtcd | Contents::Converting | Contents::Proxy) => {
                return Err(CommandError::Failed(format!(
                    "{} belongs to the Go etcd or to a proxy; convert a member by starting it \
                     once with --force-new-cluster, or move the directory away to recover from a \
                     backup",
                    root.display()
                )));
            }
            Ok(contents) => contents,
            Err(StorageError::Unfilled { .. }) => Contents::EMPTY,
            Err(error @ (StorageError::Damaged { .. } | StorageError::Headless { .. })) => {
                self.read_error = Some(error.into());
                Contents::EMPTY
            }
            Err(error) => return Err(error.into()),
        };
        if contents.data().is_some() && self.dir.check_is_stopped().is_ok() {
            let reader = SourceReader {
                config: &self.config,
                keys: &self.keys,
                dir: &self.dir,
                space: &self.space,
            };
            // With this consent a backup replaces the store even without the space to compare the two.
            let accepts_data_loss = self.request.full_consent().accepted.contains(&Harm::Data);
            match reader.store(&root, wal_dir) {
                Ok(data) => self.stored = Some(data),
                Err(error)
                    if is_disk_full(&error) && !(self.backup.is_some() && accepts_data_loss) =>
                {
                    return Err(self.space.explain(&error));
                }
                Err(error) => self.read_error = Some(error),
            }
        }
        Ok(contents)
    }

    pub(super) fn examine(&mut self) -> Result<(RecoveryFacts, RecoveryPlan), CommandError> {
        let contents = self.read_store()?;
        // A new machine knows the other members only from the backup.
        let listings = self.stored.iter().chain(&self.backup);
        let members: Vec<_> = listings.flat_map(|data| data.members.clone()).collect();
        let mut config = self.config.clone();
        if let Some(restoration) = self.trust.restoration() {
            config
                .member
                .initial_advertise_peer_urls
                .clone_from(&restoration.new.present_peer_urls);
        }
        let inquiry = Inquiry::for_recovery(&config, self.credentials.as_ref(), contents, &members);
        let (start, survey) = context::block_on(inquiry)?;
        let facts = RecoveryFacts {
            start,
            survey,
            stored: self.stored.as_ref().map(|data| (data.position, data.members.clone())),
            committed: self.stored.as_ref().and_then(|data| data.history),
            backup: self.backup.as_ref().map(|data| data.position),
            backup_members: self
                .backup
                .iter()
                .flat_map(|data| &data.members)
                .map(|it| it.id)
                .collect(),
            is_repeated: self.dir.is_repeated(&self.fingerprint()),
        };
        self.has_moved |= facts.has_moved();
        let plan = plan_recovery(&facts).map_err(|error| failed(&error))?;
        if let Some(refusal) = facts.start.lacks_recovered_data().filter(|_| self.backup.is_none())
        {
            let restore = Advice::RecoverBackup.instruction(&self.machine.as_written());
            return Err(CommandError::Failed(format!("{refusal}. To restore a backup, {restore}")));
        }
        let is_empty = facts.start.contents.data().is_none()
            || facts.own_position().is_some_and(|own| own.index == 0);
        if self.backup.is_none() && (is_empty || self.read_error.is_some()) {
            return Err(self.no_data());
        }
        Ok((facts, plan))
    }

    pub(super) fn no_data(&self) -> CommandError {
        let dir = self.config.member.data_dir.display();
        let installation = self.machine.as_written();
        let backup = Advice::RecoverBackup.instruction(&installation);
        let save = Advice::SaveStore { file: "rest.db".to_owned() };
        let advice = format!("run the command on another member, or {backup}");
        CommandError::Failed(match &self.read_error {
            Some(error) if !is_damage(error) => format!(
                "cannot open a temporary copy of the store in {dir}: {error}. The store is \
                 unchanged, and no damage was found in it; fix the cause, and repeat the command"
            ),
            Some(error) => format!(
                "the store in {dir} cannot be read ({error}). If only its WAL is damaged, `{} \
                 --skip-wal` saves the remaining data; otherwise {advice}",
                save.command(&installation).unwrap_or_default()
            ),
            None => format!("{dir} holds no data; mount its disk if that is missing, {advice}"),
        })
    }
}
