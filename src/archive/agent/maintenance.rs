//! Keeps the archive's settings, prunes it, and merges its segments.

use std::collections::{HashMap, HashSet};
use std::time::Instant;

use tokio::time::sleep;

use super::Agent;
use super::monitor::Operation;
use super::timeline::Timeline;
use crate::merge::merge;
use crate::names::{Folder, Time, TimelineId};
use crate::retention::{Retention, prune};
use crate::settings::Settings;
use crate::{ArchiveError, catalog};
use etcd_base::types::byte_size::byte_size;
use etcd_proto::etcdserverpb::ResponseHeader;

/// Takeover timeouts for which merged segments stay. A copy of the archive that listed them before
/// the merge still finds them.
const DELETION_DELAY: u32 = 12;
/// Takeover timeouts between two searches for folders to merge.
const MERGE_INTERVAL: u32 = 3;

impl Agent {
    /// The archive's settings with this agent's keys, or why it must not write to this archive.
    pub(super) async fn admitted(&self) -> Result<Settings, ArchiveError> {
        let mut settings = Settings::read(&self.store).await?;
        self.admit_keys(&mut settings)?;
        Ok(settings)
    }

    /// Stores the keys and the retention that this agent was started with.
    pub(super) async fn store_flags(
        &self,
        header: &ResponseHeader,
    ) -> Result<Settings, ArchiveError> {
        let mut settings = self.admitted().await?;
        settings.check_cluster(header)?;
        let before = settings.retention();
        let text = settings.to_string();
        settings.set_retention(self.settings.keep);
        let after = settings.retention();
        if settings.cluster.is_some() && (after.age < before.age || after.count < before.count) {
            self.monitor.warn(&format!(
                "this agent's --keep-for or --keep-snapshots setting shortens the retention, so \
                 backups will be deleted sooner; until now, the archive was {text}"
            ));
        }
        if settings.write(&self.store).await.is_err() {
            // The disk may be full of what has expired.
            self.prune_by(settings.retention()).await?;
            settings.write(&self.store).await?;
        }
        self.monitor.info(&format!("the archive is {settings}"));
        Ok(settings)
    }

    /// Makes the cluster the archive's, if it may be.
    pub(super) async fn bind(&self, header: &ResponseHeader) -> Result<(), ArchiveError> {
        let mut settings = self.admitted().await?;
        settings.check_cluster(header)?;
        settings.set_cluster(header.cluster_id);
        settings.write(&self.store).await
    }

    /// Notices other keys in the archive's settings, and prunes whenever a write has failed, since
    /// the store may be full. An agent that stands by does this too: no agent can become the
    /// active one without room for a heartbeat.
    pub(super) async fn keep_up(&self, mut settings: Settings) -> ! {
        let mut failures = 0;
        loop {
            sleep(self.settings.takeover_timeout).await;
            self.monitor.note(Operation::Settings, self.refresh(&mut settings).await);
            if std::mem::replace(&mut failures, self.monitor.write_failures()) < failures {
                self.prune().await;
            }
        }
    }

    /// Reads the settings into `known`, or puts those back if the archive has lost them.
    async fn refresh(&self, known: &mut Settings) -> Result<(), ArchiveError> {
        self.store.check().await?;
        let stored = Settings::stored(&self.store).await?;
        if let Some(stored) = &stored {
            known.clone_from(stored);
        }
        self.admit_keys(known)?;
        // Any other write could undo what `archive configure` has changed meanwhile.
        if stored.as_ref() == Some(known) { Ok(()) } else { known.write(&self.store).await }
    }

    pub(super) async fn prune(&self) {
        let pruned = async { self.prune_by(Settings::read(&self.store).await?.retention()).await };
        self.monitor.note(Operation::Prune, pruned.await);
    }

    async fn prune_by(&self, retention: Retention) -> Result<(), ArchiveError> {
        let pruned = prune(&self.store, retention, None, Time::now(), false).await?;
        if pruned.snapshots + pruned.segments > 0 {
            self.monitor.info(&format!(
                "removed {} snapshots and {} segments, {}",
                pruned.snapshots,
                pruned.segments,
                byte_size(pruned.bytes)
            ));
        }
        Ok(())
    }
}

/// Merges each folder that the active agent has finished or found.
pub(super) struct Merges<'a> {
    timeline: &'a Timeline<'a>,
    /// The folders that need nothing more.
    done: HashSet<(TimelineId, Folder)>,
    /// The folders whose segments are stored twice, and since when.
    waiting: HashMap<(TimelineId, Folder), Instant>,
    /// A deletion has failed in this round. A bucket that refuses them all would otherwise have
    /// every folder listed in every round.
    is_deletion_refused: bool,
}

impl<'a> Merges<'a> {
    pub(super) async fn run(timeline: &'a Timeline<'a>) -> ! {
        let mut merges = Self {
            timeline,
            done: HashSet::new(),
            waiting: HashMap::new(),
            is_deletion_refused: false,
        };
        let agent = timeline.agent;
        loop {
            sleep(agent.settings.takeover_timeout * MERGE_INTERVAL).await;
            agent.monitor.note(Operation::Merge, merges.round().await);
        }
    }

    async fn round(&mut self) -> Result<(), ArchiveError> {
        let store = &self.timeline.agent.store;
        let run = self.timeline.run();
        let mut closed = Vec::new();
        for id in catalog::timelines(store).await? {
            let folders = catalog::folders(store, id).await?;
            let open = folders.iter().rfind(|folder| folder.run == run).copied();
            closed.extend(folders.into_iter().filter(|it| Some(*it) != open).map(|it| (id, it)));
        }
        self.done.retain(|folder| closed.binary_search(folder).is_ok());
        self.waiting.retain(|folder, _| closed.binary_search(folder).is_ok());
        // One folder that cannot be merged does not hold up the others.
        let mut result = Ok(());
        self.is_deletion_refused = false;
        for (id, folder) in closed {
            result = result.and(self.advance(id, folder).await);
        }
        result
    }

    async fn advance(&mut self, id: TimelineId, folder: Folder) -> Result<(), ArchiveError> {
        let key = (id, folder);
        let Agent { store, settings, .. } = self.timeline.agent;
        let delay = settings.takeover_timeout * DELETION_DELAY;
        let is_due = self.waiting.get(&key).map(|since| since.elapsed() >= delay);
        if self.done.contains(&key) || is_due.is_some_and(|is| !is || self.is_deletion_refused) {
            return Ok(());
        }
        let duplicates = merge(store, id, folder).await?;
        if is_due.is_none() && !duplicates.is_empty() {
            self.waiting.insert(key, Instant::now());
            return Ok(());
        }
        if let Err(error) = store.delete(&duplicates).await {
            self.is_deletion_refused = true;
            // The next round tries another folder.
            self.waiting.insert(key, Instant::now());
            return Err(error);
        }
        self.done.insert(key);
        Ok(())
    }
}
