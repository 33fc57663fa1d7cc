//! Tests of snapshot transfers that are interrupted.

use std::future::ready;

use bytes::Bytes;
use futures::{StreamExt, stream};
use tempfile::TempDir;
use tonic::Request;

use super::*;
use crate::peers::{admission, findings};
use crate::{Bootstrap, Node, Parts, PeerIdentity, Settings};
use etcd_base::tasks::Supervisor;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::ids::ClusterId;
use etcd_lifecycle::Witness;
use etcd_proto::peer::raft_client::RaftClient;
use etcd_proto::peer::snapshot_answer::Answer;
use etcd_proto::peer::snapshot_piece::Part;
use etcd_state::{Machine, Options};
use etcd_storage::applied_mark::AppliedMark;
use etcd_storage::datadir::DataDir;
use etcd_storage::engine::{self, Engine};
use etcd_storage::wal::{Wal, WalOptions};

const LONG: Duration = Duration::from_secs(20);

fn snapshot_inbox(dir: &TempDir) -> (DataDir, SnapshotInbox) {
    let mut data = DataDir::open(dir.path(), None).unwrap();
    data.mark_started(b"test").unwrap();
    let intake =
        SnapshotInbox { generations: data.generations(), engine: engine::Options::default() };
    (data, intake)
}

/// The number of state directories on disk, including the live one.
fn states(data: &DataDir) -> usize {
    let valid = data.state();
    let entries = std::fs::read_dir(valid.parent().unwrap()).unwrap();
    entries.filter(|entry| entry.as_ref().unwrap().path().is_dir()).count()
}

/// Starts a joining member, and returns it with the snapshot chunks of its empty state.
async fn start(
    data: &DataDir,
    intake: SnapshotInbox,
    supervisor: &Supervisor,
) -> (Node, Vec<Bytes>) {
    let options = WalOptions { segment_bytes: 1 << 20, ..WalOptions::default() };
    let (wal, recovered) = Wal::open(&data.wal(), options).unwrap();
    let engine = Engine::open(&data.state(), &intake.engine).unwrap();
    let registry = Registry::new();
    let options = Options { intake: Some(intake), ..Options::default() };
    let (machine, reader) = Machine::open(engine, &options, &registry).unwrap();
    let state = machine.image().unwrap().chunks(0).map(Result::unwrap).collect();
    let parts = Parts {
        applied: AppliedMark::of(data.root()),
        identity: PeerIdentity::new(ClusterId(7), MemberId(1), None, LONG),
        bootstrap: Bootstrap::Join,
        history: etcd_storage::history_file::HistoryFile::of(data.root()),
        wal,
        recovered,
        machine,
        reader,
        settings: Settings::default(),
        supervisor: supervisor.clone(),
        registry,
    };
    (Node::start(parts).await.unwrap(), state)
}

/// Opens a snapshot stream as a leader would, sends `chunks`, closes it, and returns the responses.
async fn send(node: &Node, vote: Vote, transfer: u64, chunks: &[Bytes]) -> Vec<Answer> {
    let head = Part::Head(SnapshotHead { vote: Some(wire::from_vote(&vote)), transfer });
    let parts = [head].into_iter().chain(chunks.iter().cloned().map(Part::Piece));
    let messages: Vec<_> = parts.map(|part| SnapshotPiece { part: Some(part) }).collect();
    let mut request = Request::new(stream::iter(messages));
    for (name, value) in [
        (admission::CLUSTER, "7"),
        (admission::FROM, "2"),
        (admission::TO, "1"),
        (admission::PROTOCOL, admission::VERSION),
        (Witness::LINEAGE, "unnamed"),
        (findings::PROCESS, "1"),
    ] {
        request.metadata_mut().insert(name, value.parse().unwrap());
    }
    let responses = RaftClient::new(node.peers().server()).snapshot(request).await.unwrap();
    let result =
        responses.into_inner().filter_map(|result| ready(result.ok().and_then(|it| it.answer)));
    result.collect().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_not_resent_when_only_the_response_was_lost() {
    let dir = tempfile::tempdir().unwrap();
    let (data, intake) = snapshot_inbox(&dir);
    let supervisor = Supervisor::new();
    let (node, state) = start(&data, intake, &supervisor).await;
    let vote = Vote::new_committed(1, 2);
    let taken = Answer::Vote(wire::from_vote(&vote));
    assert_eq!(send(&node, vote, 5, &state).await, [Answer::Wanted(0), taken]);
    assert_eq!(states(&data), 1, "consensus had no use for an empty one");
    assert_eq!(send(&node, vote, 5, &[]).await, [Answer::Wanted(ALL_RECEIVED), taken]);
    assert_eq!(send(&node, vote, 6, &[]).await, [Answer::Wanted(0)]);
    assert_eq!(states(&data), 2, "the rest of it may come");
    // A snapshot receiver that waits for more chunks does not delay the member's shutdown.
    assert_eq!(supervisor.shutdown(LONG).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_transfer_takes_over_a_database_that_has_received_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (data, intake) = snapshot_inbox(&dir);
    let supervisor = Supervisor::new();
    let (node, state) = start(&data, intake, &supervisor).await;
    let vote = Vote::new_committed(1, 2);
    let valid = data.state();
    let created = || {
        let entries = std::fs::read_dir(valid.parent().unwrap()).unwrap();
        let mut paths = entries.map(|entry| entry.unwrap().path());
        let fresh = paths.find(|path| path.is_dir() && *path != valid).unwrap();
        fresh.join("version").metadata().unwrap().modified().unwrap()
    };
    assert_eq!(send(&node, vote, 5, &[]).await, [Answer::Wanted(0)]);
    let first = created();
    assert_eq!(send(&node, vote, 6, &[]).await, [Answer::Wanted(0)]);
    assert_eq!(created(), first);
    let taken = Answer::Vote(wire::from_vote(&vote));
    assert_eq!(send(&node, vote, 7, &state).await, [Answer::Wanted(0), taken]);
    assert_eq!(supervisor.shutdown(LONG).await, Vec::<String>::new());
}

#[tokio::test]
async fn a_partial_snapshot_is_deleted_when_the_sender_does_not_resume() {
    let dir = tempfile::tempdir().unwrap();
    let (data, intake) = snapshot_inbox(&dir);
    let slot = TransferSlot::default();
    let older = slot.begin();
    let newest = slot.begin();
    let receiver = Receiver::create(&intake).unwrap();
    slot.latest.lock().await.partial = Some(Partial { transfer: 1, receiver });
    slot.clear(older, LONG).await;
    assert_eq!(states(&data), 2, "another connection has come");
    slot.clear(newest, Duration::ZERO).await;
    assert_eq!(states(&data), 1);
}
