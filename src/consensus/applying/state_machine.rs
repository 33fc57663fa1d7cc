//! openraft's `RaftStateMachine`, implemented on top of the apply queue.
//!
//! openraft regards an entry as applied once it is queued, so that it can continue meanwhile; the
//! real applied index is in [`Progress`]. This is safe because the log is purged only up to a
//! snapshot, and the apply thread itself builds snapshots.
//!
//! [`Progress`]: crate::status::Progress

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::apply::Durable;
use super::apply_thread::{ApplyQueue, Work};
use crate::members;
use crate::propose::proposer::Shared;
use crate::raft::log_store::OnDisk;
use crate::raft::types::{LogId, StoredMembership, TypeConfig, position};
use etcd_base::tasks::blocking::run_blocking;
use etcd_base::types::identity::Identity;
use etcd_state::Received;

type Meta = SnapshotMetaOf<TypeConfig>;

/// openraft's snapshot data: a reference to a state, not a copy of it.
pub(crate) enum SnapshotHandle {
    /// This member's own state machine, whose contents are captured only when a snapshot is sent.
    Local,
    /// A snapshot received from the leader, synced to disk and ready to be installed.
    Received(Box<Received>),
}

/// openraft's state machine: passes committed entries to the apply queue.
pub(crate) struct Applier {
    apply_queue: ApplyQueue,
    shared: Arc<Shared>,
    accepted: Option<LogId>,
    membership: StoredMembership,
    snapshot: Arc<Mutex<Option<Meta>>>,
    log: OnDisk,
    owner: Identity,
}

impl Applier {
    pub(crate) fn new(
        apply_queue: ApplyQueue,
        shared: Arc<Shared>,
        state: Durable,
        log: OnDisk,
        owner: Identity,
    ) -> Self {
        let Durable { applied, membership } = state;
        // The durable state counts as the current snapshot. A member whose log was purged before a
        // restart may have to send one immediately.
        let meta = applied.map(|applied| Meta {
            last_log_id: Some(applied),
            last_membership: membership.clone(),
        });
        let snapshot = Arc::new(Mutex::new(meta));
        Self { apply_queue, shared, accepted: applied, membership, snapshot, log, owner }
    }

    fn set_membership(&mut self, next: StoredMembership) {
        members::log_changes(self.owner, self.membership.membership(), next.membership());
        self.membership = next;
    }
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.accepted, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut committed: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut entries = Vec::new();
        let mut responders = Vec::new();
        let mut requests = 0;
        let mut bytes = 0;
        while let Some((entry, responder)) = committed.try_next().await? {
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(proposal) => {
                    requests += proposal.backlog();
                    bytes += proposal.len() as u64;
                }
                EntryPayload::Membership(membership) => {
                    self.set_membership(StoredMembership::new(
                        Some(entry.log_id),
                        membership.clone(),
                    ));
                }
            }
            self.accepted = Some(entry.log_id);
            responders.extend(responder);
            entries.push(entry);
        }
        self.shared.trail.add(&entries);
        if let Some(last) = self.accepted {
            let position = position(last);
            self.shared.progress.commit(position, requests);
            self.shared.metrics.committed.set(position.cast_signed());
            self.shared.retention.committed(last, bytes);
        }
        // A quorum of other members can commit entries that the local log has not synced yet. Wait
        // for the sync: after a crash, a state ahead of the log would look like a lost end of the
        // log.
        if let Some(last) = entries.last() {
            self.log.holds(last.log_id.index).await?;
        }
        self.apply_queue.apply(entries).await.map_err(|_| ended())?;
        // openraft's responders only free slots in the proposal batcher; clients get their outcomes
        // when entries are applied.
        for responder in responders {
            responder.send(());
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { work: self.apply_queue.work(), snapshot: Arc::clone(&self.snapshot) }
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: SnapshotHandle) -> io::Result<()> {
        // A local snapshot is the current state, so there is nothing to install.
        let SnapshotHandle::Received(received) = snapshot else { return Ok(()) };
        let installing = self.shared.metrics.installing();
        let (done, installed) = oneshot::channel();
        self.apply_queue
            .work()
            .send(Work::InstallSnapshot(received, done))
            .await
            .map_err(|_| ended())?;
        installed.await.map_err(|_| ended())?;
        drop(installing);
        self.accepted = meta.last_log_id;
        self.set_membership(meta.last_membership.clone());
        *self.snapshot.lock() = Some(meta.clone());
        if let Some(last) = meta.last_log_id {
            let position = position(last);
            self.shared.progress.commit(position, 0);
            self.shared.metrics.committed.set(position.cast_signed());
        }
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotHandle>>> {
        let meta = self.snapshot.lock().clone();
        Ok(meta.map(|meta| SnapshotOf::<TypeConfig, _> { meta, snapshot: SnapshotHandle::Local }))
    }
}

/// Builds openraft's snapshots by syncing the state that the apply thread has reached.
pub(crate) struct SnapshotBuilder {
    work: mpsc::Sender<Work>,
    snapshot: Arc<Mutex<Option<Meta>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotHandle;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, SnapshotHandle>> {
        let (done, persisted) = oneshot::channel();
        self.work.send(Work::Persist(done)).await.map_err(|_| ended())?;
        let work = persisted.await.map_err(|_| ended())?;
        let persisted = run_blocking(move || work.finish()).await?;
        let Durable { applied, membership } = persisted.map_err(io::Error::other)?;
        let meta = Meta { last_log_id: applied, last_membership: membership };
        let mut newest = self.snapshot.lock();
        // Keep the newer snapshot: one from the leader may have been installed during the sync.
        if newest.as_ref().is_none_or(|newest| newest.last_log_id < meta.last_log_id) {
            *newest = Some(meta.clone());
        }
        drop(newest);
        tracing::info!(applied = applied.map(position), "saved snapshot");
        Ok(SnapshotOf::<TypeConfig, _> { meta, snapshot: SnapshotHandle::Local })
    }
}

fn ended() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the apply thread has ended")
}
