//! Tests the snapshot stream, and that real etcd and ours restore each other's snapshots.

mod writing;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;

use bytes::Bytes;
use etcd::proto::etcdserverpb::auth_client::AuthClient;
use etcd::proto::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleListRequest, AuthUserGetRequest, AuthUserListRequest,
    CompactionRequest, HashKvRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest, PutRequest,
    RangeRequest, RequestOp, SnapshotRequest, SnapshotResponse, TxnRequest, request_op,
};
use etcd::storage::engine::{self, Engine, Space};
use etcd::types::hash::sha256;
use etcd::types::version::Level;
use prost::Message;
use tonic::{Code, Streaming};

use crate::differential::{go_on, server_with_history, wait_for_watchers};
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{ALONE, Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::{comes_true, eventually, within};

const BLOB: usize = 32 << 10;
const PAGE: usize = 4096;

fn run_etcdctl(server: &Server, words: &str) -> String {
    let output = server.etcdctl(words).output().unwrap();
    assert!(output.status.success(), "{words}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Restores a snapshot with `kind`'s `etcdutl` and starts its server on the result.
fn restored(kind: &Kind, snapshot: &Path) -> Server {
    let home = tempfile::tempdir().unwrap();
    let etcdutl = |words: &str| {
        let mut command = kind.command("etcdutl");
        let command = command.current_dir(home.path()).args(words.split(' '));
        let output = command.arg(snapshot).output().unwrap();
        assert!(output.status.success(), "{words}: {output:?}");
    };
    // `snapshot status` checks every bbolt page.
    etcdutl("snapshot status");
    etcdutl(
        "snapshot restore --data-dir=data --name=default --initial-cluster=default=http://127.0.0.1:0 \
         --initial-advertise-peer-urls=http://127.0.0.1:0",
    );
    Server::start_on(kind, home, &[])
}

/// Describes everything that clients can read: keys with their history, leases, users and roles.
async fn facts(server: &Server) -> Vec<String> {
    let mut session = Session::connect(&server.url()).await;
    let hashed = session.maintenance.hash_kv(HashKvRequest { revision: 0 }).await.unwrap();
    let hashed = hashed.into_inner();
    let newest = hashed.header.unwrap().revision;
    let compacted = hashed.compact_revision;
    let mut facts = vec![format!("revision {newest}, {compacted}, hash {}", hashed.hash)];
    for revision in compacted.max(1)..=newest {
        let everything = Bytes::from_static(b"\0");
        let range = RangeRequest {
            key: everything.clone(),
            range_end: everything,
            revision,
            ..RangeRequest::default()
        };
        let all = session.kv.range(range).await.unwrap().into_inner().kvs;
        let mut hasher = DefaultHasher::new();
        all.iter().for_each(|kv| kv.encode_to_vec().hash(&mut hasher));
        facts.push(format!("{} keys at {revision}: {:x}", all.len(), hasher.finish()));
    }
    let leases = session.lease.lease_leases(LeaseLeasesRequest {}).await.unwrap().into_inner();
    let mut ids: Vec<_> = leases.leases.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    for id in ids {
        let request = LeaseTimeToLiveRequest { id, keys: true };
        let mut lease = session.lease.lease_time_to_live(request).await.unwrap().into_inner();
        lease.keys.sort();
        facts.push(format!("lease {id} of {} s: {:?}", lease.granted_ttl, lease.keys));
    }
    let mut auth = AuthClient::new(session.channel());
    for name in auth.user_list(AuthUserListRequest {}).await.unwrap().into_inner().users {
        let user = auth.user_get(AuthUserGetRequest { name: name.clone() }).await.unwrap();
        facts.push(format!("user {name}: {:?}", user.into_inner().roles));
    }
    for role in auth.role_list(AuthRoleListRequest {}).await.unwrap().into_inner().roles {
        let found = auth.role_get(AuthRoleGetRequest { role: role.clone() }).await.unwrap();
        facts.push(format!("role {role}: {:?}", found.into_inner().perm));
    }
    facts
}

/// Checks that real etcd, restored from a snapshot of `server`, serves the same data and can
/// change it.
async fn compare(server: &Server) {
    let expected = facts(server).await;
    run_etcdctl(server, "snapshot save s.db");
    for kind in [reference::folder(), reference::patched()].map(Kind::Reference) {
        let other = tokio::task::block_in_place(|| restored(&kind, &server.home().join("s.db")));
        assert_eq!(facts(&other).await, expected, "{kind:?}");
        writing::write_delete_and_compact(&other).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn real_etcd_serves_any_history() {
    for seed in 1..=2 {
        let server = server_with_history(seed, 400).await;
        compare(&server).await;
        let saved = server.home().join("s.db");
        let ours = tokio::task::block_in_place(|| restored(&Kind::Ours, &saved));
        assert_eq!(facts(&ours).await, facts(&server).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn any_history_of_real_etcd_is_served_here_and_there_again() {
    for (seed, real) in (11..).zip([reference::folder(), reference::patched()]) {
        let source = Server::start(&Kind::Reference(real));
        go_on(&source, seed, 1000).await;
        let expected = facts(&source).await;
        run_etcdctl(&source, "snapshot save s.db");
        let saved = source.home().join("s.db");
        let ours = tokio::task::block_in_place(|| restored(&Kind::Ours, &saved));
        assert_eq!(facts(&ours).await, expected, "seed {seed}");
        compare(&ours).await;
    }
}

/// The facts without the leases by which followers announce themselves, whose IDs begin with `foll`.
async fn followed_facts(source: &Server) -> Vec<String> {
    let id = |fact: &str| fact.strip_prefix("lease ")?.split(' ').next()?.parse::<i64>().ok();
    let mut facts = facts(source).await;
    facts.retain(|fact| !id(fact).is_some_and(|id| id.to_be_bytes().starts_with(b"foll")));
    facts
}

/// Starts `etcdctl follow` from `source` into `home/data`.
fn follow(source: &Server, home: &Path) -> Process {
    let mut command = Kind::Ours.command("etcdctl");
    command.current_dir(home).args([
        "follow",
        "--data-dir=data",
        &format!("--endpoints={}", source.url()),
        &format!("--initial-cluster=default={ALONE}"),
        &format!("--initial-advertise-peer-urls={ALONE}"),
    ]);
    Process::start(&mut command)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_is_written_to_is_taken_over_to_the_last_write() {
    let real = reference::available().into_iter();
    for (seed, kind) in (21..).zip(real.map(Kind::Reference).chain([Kind::Ours])) {
        let source = Server::start(&kind);
        go_on(&source, seed, 600).await;
        let home = tempfile::tempdir().unwrap();
        let mut follower = follow(&source, home.path());
        // A compaction of the newest revision would overtake a watch that has not begun yet.
        tokio::task::block_in_place(|| {
            follower.wait_line("the snapshot", |line| line.contains("building").then_some(()));
            let watchers = || source.metric("etcd_debugging_mvcc_watcher_total");
            eventually("the watch", || (watchers() > 0.0).then_some(()));
        });
        go_on(&source, seed + 100, 300).await;
        tokio::task::block_in_place(|| {
            follower.wait_line("the same history", |line| line.contains("hands over").then_some(()))
        });
        go_on(&source, seed + 200, 600).await;
        run_etcdctl(&source, "put newest x");
        let newest = facts(&source).await[0].clone();
        tokio::task::block_in_place(|| wait_for_watchers(&source));
        run_etcdctl(&source, &format!("compaction {}", newest[9..].split(',').next().unwrap()));
        go_on(&source, seed + 300, 100).await;
        run_etcdctl(&source, "freeze");
        let refused = source.etcdctl("put a b").output().unwrap();
        assert!(!refused.status.success(), "{refused:?}");
        let ended = tokio::task::block_in_place(|| follower.wait_end());
        assert!(ended.success(), "{}", follower.output().join("\n"));
        let ours = tokio::task::block_in_place(|| Server::start_on(&Kind::Ours, home, &[]));
        assert_eq!(facts(&ours).await, followed_facts(&source).await, "seed {seed}");
        for server in [&source, &ours] {
            run_etcdctl(server, "alarm disarm");
            run_etcdctl(server, "put a b");
        }
        assert_eq!(facts(&ours).await, followed_facts(&source).await, "seed {seed}");
    }
}

#[test]
fn a_server_that_is_compacted_at_its_newest_revision_is_followed() {
    let real = reference::available().into_iter();
    for kind in real.map(Kind::Reference).chain([Kind::Ours]) {
        let source = Server::start(&kind);
        for line in ["put a 1", "put a 2", "compaction 3 --physical"] {
            run_etcdctl(&source, line);
        }
        let home = tempfile::tempdir().unwrap();
        let mut follower = follow(&source, home.path());
        follower.wait_line("the same history", |line| line.contains("hands over").then_some(()));
    }
}

/// Starts a server, deletes all its keys, and begins a compaction that pauses for `pause` after
/// each record.
async fn emptied_and_compacting(kind: &Kind, pause: &str) -> Server {
    let prefix = match kind {
        Kind::Reference(dir) if reference::level_of(dir) == Level::V3_5 => "--experimental-",
        _ => "--",
    };
    let limit = format!("{prefix}compaction-batch-limit=1");
    let pause = format!("{prefix}compaction-sleep-interval={pause}");
    let server = Server::start_with(kind, "http", &[&limit, &pause]);
    let mut session = Session::connect(&server.url()).await;
    for number in 0..20 {
        session.kv.put(put_request("k", &number.to_string())).await.unwrap();
    }
    run_etcdctl(&server, "del k");
    run_etcdctl(&server, "compaction 21");
    server
}

/// Without any key, etcd's hash covers the records that a compaction has not deleted yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_without_keys_is_followed_in_the_middle_of_a_compaction() {
    let real = reference::available().into_iter();
    for kind in real.map(Kind::Reference).chain([Kind::Ours]) {
        for (pause, gets_a_key) in [("1h", true), ("50ms", false)] {
            let source = emptied_and_compacting(&kind, pause).await;
            let home = tempfile::tempdir().unwrap();
            let mut follower = follow(&source, home.path());
            if gets_a_key {
                let hashes = || source.metric("etcd_mvcc_hash_rev_duration_seconds_count");
                eventually("a first comparison", || (hashes() > 0.0).then_some(()));
                run_etcdctl(&source, "put k again");
            }
            follower.wait_line("readiness", |line| line.starts_with("Ready at ").then_some(()));
            run_etcdctl(&source, "freeze");
            assert!(follower.wait_end().success(), "{}", follower.output().join("\n"));
            let ours = Server::start_on(&Kind::Ours, home, &[]);
            assert_eq!(facts(&ours).await, followed_facts(&source).await, "{kind:?} {pause}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn real_etcd_serves_an_empty_store_and_then_large_and_many_keys() {
    let server = Server::start_with(&Kind::Ours, "http", &["--max-txn-ops=5000"]);
    compare(&server).await;
    let mut session = Session::connect(&server.url()).await;
    for (key, length) in [("large", 1_572_000), ("edge", PAGE - 60), ("more", 1_500_000)] {
        let value = Bytes::from(vec![b'v'; length]);
        session.kv.put(PutRequest { key: key.into(), value, ..put_request("", "") }).await.unwrap();
    }
    for part in 0..20 {
        let put = |number| {
            let put = put_request(&format!("{part:03}/{number:04}"), "some value");
            RequestOp { request: Some(request_op::Request::RequestPut(put)) }
        };
        let success = (0..5000).map(put).collect();
        session.kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    }
    session.kv.compact(CompactionRequest { revision: 22, physical: true }).await.unwrap();
    run_etcdctl(&server, "lease grant 600");
    compare(&server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn users_log_in_at_real_etcd_as_before() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    for words in [
        "put a/1 one",
        "put b/1 two",
        "user add root:secret",
        "user grant-role root root",
        "user add ann:other",
        "role add reader",
        "role grant-permission --prefix reader read a/",
        "user grant-role ann reader",
    ] {
        run_etcdctl(&server, words);
    }
    compare(&server).await;
    run_etcdctl(&server, "auth enable");
    for who in ["", "--user=ann:other "] {
        let refused = server.etcdctl(&format!("{who}snapshot save no.db")).output().unwrap();
        assert_eq!(refused.status.code(), Some(5), "{refused:?}");
        assert!(
            !server.home().join("no.db").exists() && !server.home().join("no.db.part").exists()
        );
    }
    run_etcdctl(&server, "--user=root:secret snapshot save auth.db");
    let Some(folder) = reference::optional() else { return };
    let theirs = restored(&Kind::Reference(folder), &server.home().join("auth.db"));
    let mut outputs = Vec::new();
    for server in [&server, &theirs] {
        let request = [
            "get a/1",
            "--user=ann:other get a/1",
            "--user=ann:other get b/1",
            "--user=ann:no get a/1",
        ];
        let output_of = |words: &str| {
            let output = server.etcdctl(words).output().unwrap();
            (output.status.code(), String::from_utf8(output.stdout).unwrap())
        };
        outputs.push(request.map(output_of));
    }
    assert_eq!(outputs[0], outputs[1]);
    assert_eq!(outputs[0][1], (Some(0), "a/1\none\n".into()));
}

/// Starts a server with 10 MiB of values of 2 KiB, enough for the length of its snapshots to be
/// estimated. Returns it with the bytes of these values.
async fn large_server() -> (Server, u64) {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    for round in 0..40 {
        let value = format!("{round:02}").repeat(1024);
        let one = |key| request_op::Request::RequestPut(put_request(&format!("k{key}"), &value));
        let success = (0..128).map(|key| RequestOp { request: Some(one(key)) }).collect();
        session.kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    }
    (server, 40 * 128 * 2048)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_snapshot_of_estimated_length_is_dense_and_can_be_written_to() {
    let (server, bytes) = large_server().await;
    run_etcdctl(&server, "snapshot save s.db");
    let file = server.home().join("s.db");
    assert!(file.metadata().unwrap().len() < bytes + bytes / 8);
    let write_to = async |server: &Server| {
        let mut session = Session::connect(&server.url()).await;
        let hashed = session.maintenance.hash_kv(HashKvRequest { revision: 0 }).await.unwrap();
        session.kv.put(put_request("k7", &"v".repeat(100_000))).await.unwrap();
        session.kv.compact(CompactionRequest { revision: 40, physical: true }).await.unwrap();
        (hashed.into_inner().hash, facts(server).await)
    };
    let expected = write_to(&server).await;
    for kind in [Kind::Reference(reference::patched()), Kind::Ours] {
        let other = tokio::task::block_in_place(|| restored(&kind, &file));
        assert_eq!(write_to(&other).await, expected, "{kind:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_counters_fail_one_snapshot_and_the_next_is_measured() {
    let (mut server, bytes) = large_server().await;
    server.process.signal("TERM");
    tokio::task::block_in_place(|| server.process.wait_end());
    let state = server.home().join("data/member/state/1");
    let mut batch = Engine::open(&state, &engine::Options::default()).unwrap().batch();
    batch.put(Space::Meta, b"freed", &(bytes / 8).to_be_bytes());
    batch.commit().unwrap();
    server.restart();
    let failed = server.etcdctl("snapshot save s.db").output().unwrap();
    assert!(String::from_utf8_lossy(&failed.stderr).contains("pages, expected"), "{failed:?}");
    assert!(!server.home().join("s.db").exists());
    run_etcdctl(&server, "snapshot save s.db");
}

async fn begin(session: &mut Session) -> Streaming<SnapshotResponse> {
    let begun = session.maintenance.snapshot(SnapshotRequest {}).await;
    begun.unwrap().into_inner()
}

/// Reads a snapshot stream to its end, checking that its messages have etcd's form.
async fn read(mut stream: Streaming<SnapshotResponse>, first: Option<SnapshotResponse>) -> Vec<u8> {
    let mut messages: Vec<_> = first.into_iter().collect();
    while let Some(message) = within("a blob", stream.message()).await.unwrap() {
        messages.push(message);
    }
    let last = messages.pop().unwrap();
    let mut file = Vec::new();
    let total: usize = messages.iter().map(|message| message.blob.len()).sum();
    for message in messages {
        file.extend_from_slice(&message.blob);
        assert_eq!(message.remaining_bytes as usize, total - file.len());
        assert!(message.blob.len() == BLOB || file.len() == total, "{}", message.blob.len());
        assert!(message.header.is_none() && message.version == reference::level().cluster());
    }
    assert_eq!((last.remaining_bytes, &last.blob[..]), (0, &sha256(&file)[..]));
    assert_eq!(file.len() % PAGE, 0);
    file
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_pauses_gets_what_compactions_have_dropped_since() {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    let value = Bytes::from(vec![b'v'; 1_000_000]);
    for _ in 0..12 {
        session.kv.put(PutRequest { value: value.clone(), ..put_request("k", "") }).await.unwrap();
    }
    let mut stream = begin(&mut session).await;
    let first = within("a blob", stream.message()).await.unwrap();
    let mut compacting = session.kv.clone();
    let compaction = compacting.compact(CompactionRequest { revision: 13, physical: true });
    let reading = async {
        comes_true("the compaction", async || {
            let old = RangeRequest { key: "k".into(), revision: 5, ..RangeRequest::default() };
            let refused = session.kv.range(old).await.err()?;
            (refused.code() == Code::OutOfRange).then_some(())
        })
        .await;
        session.kv.put(put_request("later", "is not in it")).await.unwrap();
        let file = read(stream, first).await;
        assert!(file.len() > 12_000_000);
        assert!(!file.windows(5).any(|text| text == b"later"));
    };
    let (compacted, ()) =
        within("the end of both", async { tokio::join!(compaction, reading) }).await;
    compacted.unwrap();
    assert!(read(begin(&mut session).await, None).await.len() < 1_100_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_goes_away_holds_up_no_compaction() {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    let value = Bytes::from(vec![b'v'; 1_000_000]);
    for _ in 0..5 {
        session.kv.put(PutRequest { value: value.clone(), ..put_request("k", "") }).await.unwrap();
    }
    let mut stream = begin(&mut session).await;
    within("a blob", stream.message()).await.unwrap();
    drop(stream);
    let compaction = session.kv.compact(CompactionRequest { revision: 6, physical: true });
    within("the compaction", compaction).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_stops_while_it_sends_a_snapshot() {
    let mut server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    let value = Bytes::from(vec![b'v'; 1_000_000]);
    for _ in 0..5 {
        session.kv.put(PutRequest { value: value.clone(), ..put_request("k", "") }).await.unwrap();
    }
    let mut stream = begin(&mut session).await;
    within("a blob", stream.message()).await.unwrap();
    server.process.signal("TERM");
    let ended = tokio::task::block_in_place(|| server.process.wait_end());
    // Like etcd, the server exits by the signal that it received; a panic would abort with another.
    assert_eq!(ended.signal(), Some(15), "{ended}: {:?}", server.process.output().last());
}
