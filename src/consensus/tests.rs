//! Tests of a single in-process member, with a real WAL and state database.

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;

use super::testing::{LONG, Running, put};
use super::{Bootstrap, ConsensusError, Node, ProposeError, Proposer, ReadError, Settings};
use etcd_base::types::ids::MemberId;
use etcd_proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, LeaseGrantRequest, LeaseRevokeRequest,
};
use etcd_proto::internal::request::Op;
use etcd_state::auth::Caller;
use etcd_state::{ApplyError, Response};
use etcd_storage::datadir::{DataDir, segments};

async fn put_ok(proposer: &Proposer, key: String) -> i64 {
    let outcome = proposer.propose(put(key, "v")).await.unwrap();
    assert!(matches!(outcome.result, Ok(Response::Put(_))), "{outcome:?}");
    outcome.revision
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_is_applied_and_read_back() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let outcome = running.node.proposer().propose(put("k", "v")).await.unwrap();
    assert_eq!(outcome.revision, 2);
    running.node.linear().read_index().await.unwrap();
    assert_eq!(running.get("k"), Some("v".into()));
    let status = running.node.status();
    assert_eq!(status.leader, Some(running.node.id()));
    assert!(status.is_leader && !status.is_learner);
    assert_eq!(status.committed, status.applied);
    assert_eq!(running.node.members().len(), 1);
    let text = running.registry.render();
    assert!(text.contains("etcd_server_has_leader 1"), "{text}");
    assert!(text.contains("etcd_server_proposals_pending 0"), "{text}");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_is_an_outcome() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let compaction = CompactionRequest { revision: 99, physical: false };
    let outcome = running.node.proposer().propose(Op::Compaction(compaction)).await.unwrap();
    assert_eq!(outcome.result.unwrap_err(), ApplyError::FutureRevision);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_clients_get_a_revision_each() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let proposer = running.node.proposer();
    let clients = (0..1000).map(|client| put_ok(&proposer, format!("k{client}")));
    let mut revisions = futures::future::join_all(clients).await;
    revisions.sort_unstable();
    assert_eq!(revisions, (2..1002).collect::<Vec<i64>>());
    let entries = running.node.status().applied;
    assert!(entries < 500, "requests were not batched: {entries} entries");
    assert_eq!(proposer.waiting(), 0);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_restart() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let term = running.node.status().term;
    put_ok(&running.node.proposer(), "stopped".into()).await;
    running.stop().await;

    // A single member must not wait for the election timeout, and finds its membership in the log.
    let long_election = Settings { election: 2 * LONG, ..Settings::default() };
    let (mut parts, (reader, data)) = Running::parts(dir.path(), long_election);
    parts.bootstrap = Bootstrap::Resume;
    let running = Running::run(parts, reader, data).await;
    running.node.ready(LONG).await.unwrap();
    assert_eq!(running.get("stopped"), Some("v".into()));
    assert!(running.node.status().term > term, "a restart begins a new term");
    let revision = put_ok(&running.node.proposer(), "next".into()).await;
    assert_eq!(revision, 3);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_are_recovered_from_the_log_alone() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let proposer = running.node.proposer();
    let clients = (0..300).map(|client| put_ok(&proposer, format!("k{client}")));
    futures::future::join_all(clients).await;
    // Simulate a power cut: copy only the WAL, since the state is not synced before a response.
    let crashed = TempDir::new().unwrap();
    let mut data = DataDir::open(crashed.path(), None).unwrap();
    data.mark_started(b"test").unwrap();
    for segment in segments(&running.data.wal()).unwrap() {
        std::fs::copy(&segment, data.wal().join(segment.file_name().unwrap())).unwrap();
    }
    drop(data);
    running.stop().await;

    let running = Running::start(crashed.path(), Settings::default()).await;
    assert_eq!(running.reader.revision(), 301);
    assert_eq!(running.get("k0"), Some("v".into()));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_ahead_of_its_log_is_refused() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    put_ok(&running.node.proposer(), "k".into()).await;
    let wal = running.data.wal();
    running.stop().await;
    for file in std::fs::read_dir(wal).unwrap() {
        std::fs::remove_file(file.unwrap().path()).unwrap();
    }
    let (parts, _others) = Running::parts(dir.path(), Settings::default());
    let error = Node::start(parts).await.map(|_| ()).unwrap_err();
    assert!(matches!(error, ConsensusError::LogBehindState { last: 0, .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_go_away_leave_nothing_behind() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let proposer = running.node.proposer();
    let mut cancelled = 0;
    for round in 0..400 {
        let mut wait = Box::pin(proposer.propose(put(format!("k{round}"), "v")));
        // One poll admits and queues the proposal; dropping the future then cancels it. If Linux
        // preempts this thread during the poll, the put can complete instead.
        match futures::poll!(&mut wait) {
            Poll::Pending => cancelled += 1,
            Poll::Ready(outcome) => assert!(outcome.unwrap().result.is_ok()),
        }
    }
    assert!(cancelled >= 200, "only {cancelled} puts were cancelled");
    // Requests complete in order, so the put of "last" returns after all the cancelled puts.
    put_ok(&proposer, "last".into()).await;
    assert_eq!(proposer.waiting(), 0);
    assert_eq!(proposer.batches(), 0);
    assert!(running.registry.render().contains("etcd_server_proposals_pending 0"));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_above_the_limit_are_refused_at_etcds_byte() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let proposer = running.node.proposer();
    let value = |bytes: usize| Bytes::from(vec![b'v'; bytes]);
    proposer.propose(put("k", value(1_572_834))).await.unwrap();
    let error = proposer.propose(put("k", value(1_572_859))).await.unwrap_err();
    assert!(matches!(error, ProposeError::TooLarge { limit: 1_572_864, .. }), "{error}");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_member_says_so() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let proposer = running.node.proposer();
    let linear = running.node.linear();
    running.stop().await;
    let error = proposer.propose(put("k", "v")).await.unwrap_err();
    assert_eq!(error, ProposeError::Stopped);
    let alarm = AlarmRequest { alarm: AlarmType::Nospace as i32, ..Default::default() };
    assert_eq!(proposer.propose(Op::Alarm(alarm)).await.unwrap_err(), ProposeError::Stopped);
    drop(linear);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_leader_requests_end_in_time_and_ready_says_why() {
    let dir = TempDir::new().unwrap();
    let short = Duration::from_millis(50);
    let settings = Settings {
        heartbeat: short / 5,
        election: short,
        request_timeout: short,
        ..Settings::default()
    };
    let (mut parts, _others) = Running::parts(dir.path(), settings);
    // Add an unreachable initial member, so that there is never a quorum.
    let Bootstrap::Found(founders) = &mut parts.bootstrap else { panic!("no founders") };
    let mut absent = founders[0].clone();
    absent.id = MemberId(1);
    // Port 7 (echo) makes the member unreachable, since no process listens on it.
    absent.peer_urls = vec!["http://127.0.0.1:7".into()];
    founders.push(absent);
    let supervisor = parts.supervisor.clone();
    let node = Node::start(parts).await.unwrap();
    let proposer = node.proposer();
    let linear = node.linear();
    let (put, read) = tokio::join!(proposer.propose(put("k", "v")), linear.read_index());
    assert_eq!(put.unwrap_err(), ProposeError::Deadline);
    assert_eq!(read.unwrap_err(), ReadError::Timeout);
    assert_eq!(proposer.waiting(), 0);
    let error = node.ready(short).await.unwrap_err();
    assert!(matches!(error, ConsensusError::NoLeader(_)), "{error}");
    let (waiting, overrun) =
        tokio::join!(proposer.propose(super::tests::put("k", "v")), supervisor.shutdown(LONG));
    assert!(overrun.is_empty(), "{overrun:?}");
    let error = waiting.unwrap_err();
    assert!(matches!(error, ProposeError::Stopped | ProposeError::Deadline), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_let_the_log_shrink_and_the_member_restart() {
    let dir = TempDir::new().unwrap();
    let settings =
        Settings { snapshot_count: 10, snapshot_catchup_entries: 5, ..Settings::default() };
    let running = Running::start(dir.path(), settings).await;
    let proposer = running.node.proposer();
    for round in 0..100 {
        put_ok(&proposer, format!("k{round}")).await;
    }
    let purged = running.node.purged_at_least(50, LONG).await;
    assert!(purged > 50);
    running.stop().await;

    let running = Running::start(dir.path(), settings).await;
    assert_eq!(running.get("k0"), Some("v".into()));
    assert_eq!(put_ok(&running.node.proposer(), "more".into()).await, 102);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_term_bound_proposal_is_refused_in_another_term() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let term = running.node.status().term;
    let proposer = running.node.proposer();
    let over = proposer.propose_in(term - 1, put("k", "over")).await;
    assert_eq!(over.unwrap_err(), ProposeError::LeaderChanged);
    let outcome = proposer.propose_in(term, put("k", "now")).await.unwrap();
    assert_eq!(outcome.revision, 2);
    assert_eq!(running.get("k").as_deref(), Some(&b"now"[..]));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_revocation_passes_under_overload_unless_priority_request_is_false() {
    const REFUSED: Result<bool, ProposeError> = Err(ProposeError::TooManyRequests);
    for (gate, of_a_client) in [
        ("PriorityRequest=false", REFUSED),
        ("PriorityRequest=true", Ok(true)),
        ("LeaseCheckpoint=false", Ok(true)),
    ] {
        let dir = TempDir::new().unwrap();
        let flag = format!("--feature-gates={gate}");
        let loaded =
            etcd_config::Launch::new(&[flag.into()], []).load(etcd_storage::datadir::contents);
        let config = loaded.unwrap_or_else(|exit| panic!("{}", exit.stderr)).config;
        // A short wait for admission; the election timeout keeps the request's own timeout long.
        let request_timeout = Duration::from_millis(50);
        let election = Duration::from_secs(4);
        let settings = Settings { request_timeout, election, ..Settings::new(&config) };
        let running = Running::start(dir.path(), settings).await;
        let proposer = running.node.proposer();
        let term = running.node.status().term;
        let client = async |op| {
            proposer.propose_for(&Caller::Nobody, op).await.map(|outcome| outcome.result.is_ok())
        };
        let revoke = |id| Op::LeaseRevoke(LeaseRevokeRequest { id });
        for id in 1..=3 {
            assert_eq!(client(Op::LeaseGrant(LeaseGrantRequest { id, ttl: 60 })).await, Ok(true));
        }
        // Count requests as committed that are never applied, as if applying lagged.
        running.node.shared.progress.commit(0, 5_001);
        assert_eq!(client(put("k", "v")).await, REFUSED);
        assert_eq!(client(revoke(1)).await, of_a_client, "gate {gate}");
        // The lessor's own revocation is admitted with or without the `PriorityRequest` gate.
        let fence = proposer.fence_grants(term, Vec::new()).await.unwrap();
        assert!(proposer.propose_in(term, revoke(2)).await.unwrap().result.is_ok());
        drop(fence);
        running.node.shared.progress.commit(0, 5_000);
        assert_eq!(client(revoke(3)).await, REFUSED, "priority ends at twice the backlog");
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_waits_until_applying_has_caught_up() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let proposer = running.node.proposer();
    let progress = &running.node.shared.progress;
    proposer.propose(put("k", "1")).await.unwrap();
    progress.commit(0, 5_001);
    let mut write = Box::pin(proposer.propose(put("k", "2")));
    assert!(futures::poll!(&mut write).is_pending() && proposer.waiting() == 0);
    let (index, term) = progress.applied();
    progress.apply(index, term, 5_001);
    assert_eq!(write.await.unwrap().revision, 3);
    running.stop().await;
}
