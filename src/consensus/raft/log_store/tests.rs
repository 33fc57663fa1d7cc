//! Runs openraft's test suite for log stores, with an in-memory state machine.

use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, RaftSnapshotBuilder, StorageError};

use super::*;
use crate::applying::apply::Durable;
use crate::raft::types::{Membership, StoredMembership};
use crate::recovery::check_log_covers;
use etcd_storage::wal::WalOptions;
use futures::{Stream, TryStreamExt};

type Meta = SnapshotMetaOf<TypeConfig>;

/// A state machine that only records the last applied log ID and membership.
#[derive(Clone, Default)]
struct Memory {
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Arc<Mutex<Option<Meta>>>,
}

impl RaftStateMachine<TypeConfig> for Memory {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &Meta, (): ()) -> io::Result<()> {
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        *self.snapshot.lock() = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, ()>>> {
        let meta = self.snapshot.lock().clone();
        Ok(meta.map(|meta| SnapshotOf::<TypeConfig, ()> { meta, snapshot: () }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Memory {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, ()>> {
        let meta = Meta { last_log_id: self.applied, last_membership: self.membership.clone() };
        *self.snapshot.lock() = Some(meta.clone());
        Ok(SnapshotOf::<TypeConfig, ()> { meta, snapshot: () })
    }
}

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, Memory, tempfile::TempDir> for Builder {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore, Memory), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        Ok((dir_with_log(&dir), Memory::default())).map(|(log, memory)| (dir, log, memory))
    }
}

fn dir_with_log(dir: &tempfile::TempDir) -> LogStore {
    let options = WalOptions { segment_bytes: 64 << 10, ..WalOptions::default() };
    let (wal, recovered) = Wal::open(dir.path(), options).unwrap();
    LogStore::new(wal, &recovered, MemberId(1)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openrafts_suite_passes() {
    Suite::test_all(Builder).await.unwrap();
}

/// The first write after the snapshot was damaged, so the state has fallen back to the snapshot.
#[tokio::test]
async fn a_received_state_behind_the_purged_log_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = dir_with_log(&dir);
    let id = |index| LogId::new_term_index(1, index);
    log.purge(id(9)).await.unwrap();
    let (synced, wait) = oneshot::channel();
    let entry = LogEntry { log_id: id(10), payload: EntryPayload::Blank };
    log.append_then([entry], move |result| drop(synced.send(result)));
    wait.await.unwrap().unwrap();
    let check = |index| {
        let state = Durable { applied: Some(id(index)), membership: StoredMembership::default() };
        check_log_covers(&log, &state, Some(&encode_log_id(id(index))))
    };
    assert!(check(5).is_err_and(|error| error.is_damage()));
    assert!(check(9).is_ok());
    assert!(check(20).is_ok(), "the log is purged after the snapshot is installed");
}

/// A follower appended a membership entry that never committed, and then received a snapshot.
#[tokio::test]
async fn a_membership_entry_superseded_by_a_snapshot_is_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = dir_with_log(&dir);
    let newest = log.newest();
    let id = |term, index| LogId::new_term_index(term, index);
    let change =
        |log_id| LogEntry { log_id, payload: EntryPayload::Membership(Membership::default()) };
    log.append_then([change(id(3, 0)), change(id(5, 1))], drop);
    log.purge(id(3, 0)).await.unwrap();
    assert_eq!(newest.members().and_then(|members| *members.log_id()), Some(id(5, 1)));
    log.purge(id(4, 9)).await.unwrap();
    assert!(newest.members().is_none());
}
