//! Tests of the apply queue and thread, with a state machine on disk.

use std::time::Duration;

use futures::FutureExt;
use openraft::EntryPayload;
use tempfile::TempDir;

use super::*;
use crate::metrics::Metrics;
use crate::peers::Removal;
use crate::propose::proposer::{ProposeLimits, Shared};
use crate::raft::types::{LogId, Proposal};
use crate::testing::put;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::ids::MemberId;
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ProposalBatch, Request};
use etcd_state::{Machine, Options, Reader};
use etcd_storage::applied_mark::AppliedMark;
use etcd_storage::engine::{self, Engine};

const SECOND: Duration = Duration::from_secs(1);
/// Enough puts in one Raft entry that it goes to the apply thread instead of being applied inline.
const MANY: usize = 129;

struct Fixture {
    apply_queue: ApplyQueue,
    reader: Reader,
    supervisor: Supervisor,
    _dir: TempDir,
}

fn open() -> Fixture {
    let dir = TempDir::new().unwrap();
    let registry = Registry::new();
    let supervisor = Supervisor::new();
    let engine = Engine::open(&dir.path().join("state"), &engine::Options::default()).unwrap();
    let (mut machine, reader) = Machine::open(engine, &Options::default(), &registry).unwrap();
    machine.maintain().unwrap();
    let limits = ProposeLimits {
        request_bytes: 1 << 20,
        base_timeout: SECOND,
        election: SECOND,
        priority_requests: false,
    };
    let apply = Apply {
        machine,
        mark: AppliedMark::of(dir.path()),
        wal_latency: etcd_storage::wal::Latency::default(),
        shared: Arc::new(Shared::new(0, Metrics::new(&registry), limits)),
        id: MemberId(1),
        reader: reader.clone(),
        removal: Removal::new(),
        slow: SECOND,
        supervisor: supervisor.clone(),
    };
    let apply_queue = ApplyThread::start(apply).unwrap_or_else(|e| panic!("{e}"));
    Fixture { apply_queue, reader, supervisor, _dir: dir }
}

/// A log entry with `puts` put requests.
fn entry(index: u64, puts: usize) -> LogEntry {
    entry_of(index, vec![put("k", "v"); puts])
}

fn entry_of(index: u64, ops: Vec<Op>) -> LogEntry {
    let requests = ops.into_iter().map(|op| Request { op: Some(op), ..Request::default() });
    let requests = requests.collect();
    let batch = ProposalBatch { origin: 1, id: index, requests };
    let payload = EntryPayload::Normal(Proposal::new(batch));
    LogEntry { log_id: LogId::new_term_index(1, index), payload }
}

impl Fixture {
    async fn submit(&self, index: u64, puts: usize) -> Result<(), Ended> {
        self.apply_queue.apply(vec![entry(index, puts)]).await
    }

    /// Whether the apply thread responds to a ping.
    async fn responds(&self) -> bool {
        let (reply, response) = oneshot::channel();
        self.apply_queue.work().send(Work::Ping(reply)).await.is_ok() && response.await.is_ok()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quick_entries_are_applied_inline() {
    let fixture = open();
    let mut at_once = 0;
    for index in 0..20 {
        assert!(fixture.submit(index, 1).await.is_ok());
        at_once += u32::from(fixture.reader.revision() == 2 + index.cast_signed());
    }
    // Some entries may go to the apply thread: its lock, taken once a second, blocks inline apply.
    assert!(at_once > 0);
    assert!(fixture.responds().await);
    assert_eq!(fixture.reader.revision(), 21);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_requests_large_entries_and_blank_ones_are_not_quick() {
    let fixture = open();
    let mut apply = fixture.apply_queue.common.apply.lock();
    let apply = apply.as_mut().unwrap();
    let mut is_quick = |entries: &[LogEntry]| {
        apply.maintain().unwrap();
        apply.is_quick(entries)
    };
    assert!(is_quick(&[entry(0, 1)]));
    assert!(is_quick(&[entry(0, 64), entry(1, 64)]));
    assert!(!is_quick(&[entry(0, 64), entry(1, 65)]));
    let log_id = LogId::new_term_index(1, 0);
    assert!(!is_quick(&[LogEntry { log_id, payload: EntryPayload::Blank }]));
    assert!(!is_quick(&[entry_of(0, vec![put("k", "v".repeat(65 << 10))])]));
    assert!(!is_quick(&[entry_of(0, vec![put("k".repeat(65 << 10), "v")])]));
}

#[tokio::test]
async fn with_one_worker_the_thread_applies() {
    let fixture = open();
    assert!(!fixture.apply_queue.may_apply_inline);
    assert!(fixture.submit(0, 1).await.is_ok());
    assert!(fixture.responds().await);
    assert_eq!(fixture.reader.revision(), 2);
}

#[tokio::test]
async fn the_apply_queue_is_bounded_in_bytes() {
    let fixture = open();
    let large = |index| vec![entry_of(index, vec![put("k", "v".repeat(30 << 10))])];
    // Take all of the apply queue's permits (one per KiB) but those for one large entry.
    let _others =
        Arc::clone(&fixture.apply_queue.permits).try_acquire_many_owned(QUEUED_KIB - 50).unwrap();
    {
        let _held_up = fixture.apply_queue.common.apply.lock();
        let taken = fixture.apply_queue.apply(large(0)).now_or_never();
        assert!(taken.is_some_and(|taken| taken.is_ok()));
        assert!(fixture.apply_queue.apply(large(1)).now_or_never().is_none());
    }
    assert!(fixture.apply_queue.apply(large(1)).await.is_ok(), "the first has made room");
    assert!(fixture.responds().await);
    assert_eq!(fixture.reader.revision(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inline_and_queued_entries_keep_their_order() {
    let fixture = open();
    let mut puts = 0;
    for index in 0..400 {
        let many = if index % 3 == 0 { MANY } else { 1 };
        assert!(fixture.submit(index, many).await.is_ok(), "entry {index}");
        puts += many;
    }
    assert!(fixture.responds().await);
    assert_eq!(usize::try_from(fixture.reader.revision()).unwrap(), 1 + puts);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_group_of_entries_is_applied_in_parts() {
    let fixture = open();
    assert!(fixture.apply_queue.apply(vec![entry(0, MANY), entry(5, MANY)]).await.is_ok());
    assert!(fixture.supervisor.failed().await.starts_with("apply"), "entries are missing");
    assert_eq!(fixture.reader.revision(), 1 + MANY as i64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_inline_failure_ends_applying() {
    let fixture = open();
    assert!(fixture.submit(0, 1).await.is_ok());
    assert!(fixture.submit(5, 1).await.is_err(), "entries are missing");
    assert!(fixture.supervisor.failed().await.starts_with("apply"));
    assert!(fixture.submit(1, 1).await.is_err(), "nobody knows what the state holds");
    assert!(!fixture.responds().await);
    assert_eq!(fixture.reader.revision(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failure_on_the_thread_ends_inline_applying() {
    let fixture = open();
    assert!(fixture.submit(5, MANY).await.is_ok(), "the first may have any number");
    assert!(fixture.submit(9, MANY).await.is_ok(), "it is only handed in");
    assert!(fixture.supervisor.failed().await.starts_with("apply"));
    while fixture.submit(6, 1).await.is_ok() {
        tokio::task::yield_now().await;
    }
    assert!(!fixture.responds().await);
}
