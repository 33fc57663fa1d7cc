//! Interrupts a member's first start at every stage. The next start must begin anew or continue,
//! and never fail or lose data.

use std::path::Path;

use etcd::proto::etcdserverpb::MemberListRequest;
use etcd::proto::etcdserverpb::cluster_client::ClusterClient;
use etcd::storage::datadir::DataDir;
use etcd::storage::wal::{Wal, WalOptions};
use etcd::types::ids::MemberId;
use tempfile::TempDir;

use crate::support::process::Process;
use crate::support::server::{Kind, client_address};
use crate::support::session::{Session, put_request};
use crate::support::wait::within;

const PEER: &str = "http://127.0.0.1:2380";
/// An identity that differs from the flags, as recorded for a member that never wrote an entry.
const IDENTITY: &[u8] = b"member=abc cluster=def";

fn start(home: &Path) -> Process {
    Process::start(&mut Kind::Ours.daemon(home, "http", PEER))
}

/// Waits until the server serves.
async fn serving(process: &mut Process) -> Session {
    let address = process.wait_line("the client address", client_address);
    Session::connect(&format!("http://{address}")).await
}

/// Starts on the data in `home`, writes, crashes and restarts. Checks the data, and that the
/// member's identity matches its flags.
async fn lives(home: &Path) {
    let mut process = start(home);
    let mut session = serving(&mut process).await;
    within("a put", session.kv.put(put_request("k", "kept"))).await.unwrap();
    process.kill();
    let mut process = start(home);
    let mut session = serving(&mut process).await;
    assert_eq!(session.value("k").await, "kept");
    let mut cluster = ClusterClient::new(session.channel());
    let list = cluster.member_list(MemberListRequest::default());
    let members = within("the members", list).await.unwrap().into_inner().members;
    let [member] = members.as_slice() else { panic!("one member, not {members:?}") };
    let id = MemberId::derive(&[PEER.to_owned()], "etcd-cluster", None);
    assert_eq!(member.id, id.0, "{member:?}");
    assert_eq!((member.name.as_str(), member.peer_ur_ls.len()), ("default", 1));
}

/// Builds a data directory as an interrupted first start leaves it; `rest` adds the details.
fn interrupted(rest: impl FnOnce(&mut DataDir)) -> TempDir {
    let home = tempfile::tempdir().unwrap();
    let mut data = DataDir::open(&home.path().join("data"), None).unwrap();
    rest(&mut data);
    home
}

/// Resets a member to the state of a crash right after its first WAL entry became durable.
fn leave_first_entry_alone(data: &DataDir) {
    let (wal, recovered) = Wal::open(&data.wal(), WalOptions::default()).unwrap();
    assert!(recovered.last.is_some_and(|last| last.index > 0));
    let first = wal.read(0..1).unwrap();
    wal.close().unwrap();
    for folder in [data.wal(), data.state(), data.checkpoint()] {
        std::fs::remove_dir_all(&folder).unwrap();
        std::fs::create_dir(&folder).unwrap();
    }
    let (wal, _) = Wal::open(&data.wal(), WalOptions::default()).unwrap();
    wal.append(first, |result| result.unwrap());
    wal.close().unwrap();
}

#[tokio::test]
async fn before_the_member_is_remembered_the_next_start_begins_anew() {
    lives(interrupted(|_| ()).path()).await;
    let home = interrupted(|data| {
        drop(Wal::open(&data.wal(), WalOptions::default()).unwrap());
        std::fs::write(data.state().join("half-made"), "x").unwrap();
    });
    lives(home.path()).await;
}

#[tokio::test]
async fn remembered_without_a_first_entry_it_founds_by_its_flags() {
    let home = interrupted(|data| {
        drop(Wal::open(&data.wal(), WalOptions::default()).unwrap());
        data.mark_started(IDENTITY).unwrap();
    });
    lives(home.path()).await;
}

#[tokio::test]
async fn with_a_first_entry_and_nothing_applied_it_goes_on() {
    let home = tempfile::tempdir().unwrap();
    let mut process = start(home.path());
    drop(serving(&mut process).await);
    process.kill();
    leave_first_entry_alone(&DataDir::open(&home.path().join("data"), None).unwrap());
    lives(home.path()).await;
}

#[tokio::test]
async fn a_log_that_is_gone_is_missed_once_the_member_is_remembered() {
    let home = interrupted(|data| {
        let (wal, _) = Wal::open(&data.wal(), WalOptions::default()).unwrap();
        wal.close().unwrap();
        data.mark_started(IDENTITY).unwrap();
        std::fs::remove_dir_all(data.wal()).unwrap();
    });
    let mut process = start(home.path());
    assert_eq!(process.wait_end().code(), Some(1));
    let said = process.output().join("\n");
    assert!(said.contains("failed to start etcd") && said.contains("started before"), "{said}");
}

#[tokio::test]
async fn killed_at_any_line_of_its_log_it_starts_again() {
    for line in [
        "starting an etcd server",
        "starting local member",
        "kvstore restored",
        "published local member to cluster through raft",
        "set initial cluster version",
        "ready to serve client requests",
    ] {
        let home = tempfile::tempdir().unwrap();
        let mut process = start(home.path());
        process.wait_line(line, |said| said.contains(line).then_some(()));
        process.kill();
        lives(home.path()).await;
    }
}
