//! Directories that the Go etcd serves, although tools, power cuts or its own faults have shaped them.

use std::fs;
use std::path::PathBuf;

use prost::Message;

use super::assert_says;
use super::exchange::refusal;
use super::oracle::go_wal::files;
use super::past::OldCluster;
use super::v2::{get, send};
use crate::support::cluster::requests::try_put;
use crate::support::http::post;
use crate::support::reference;
use crate::support::session::put_request;

/// `preflight` and the start must give the same advice.
fn assert_refused(old: &mut OldCluster, advice: &str) {
    old.preflight(0).refuses(advice);
    old.cluster.launch_with(0, &["--force-new-cluster"]);
    assert_says(&refusal(&mut old.cluster.members[0]), advice);
}

fn newest(old: &OldCluster, kind: &str) -> PathBuf {
    files(&old.cluster.members[0].data(), kind).pop().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_backup_converts_after_the_start_that_is_advised() {
    for (release, command) in [
        (reference::oldest(), "etcdctl backup"),
        (reference::oldest(), "etcdctl backup --with-v3"),
        (reference::patched(), "etcdutl backup"),
    ] {
        let mut old = OldCluster::start(&release, 1, &["--enable-v2"]).await;
        send(&old.address(0), "PUT", "a", "value=1");
        old.ctl(0, "put k v");
        old.cluster.stop(0);
        old.tool(0, "2", &format!("{command} --data-dir=data --backup-dir=copy"));
        let data = old.cluster.members[0].data();
        fs::remove_dir_all(&data).unwrap();
        fs::rename(data.with_file_name("copy"), data).unwrap();
        assert_refused(&mut old, "start the Go etcd on it once with --force-new-cluster");
        old.force(0).await;
        let facts = |old: &OldCluster| (old.ctl(0, "get k"), get(&old.address(0), "a"));
        let expected = facts(&old);
        old.cluster.stop(0);
        old.start_ours().await;
        assert_eq!(facts(&old), expected, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_directory_that_a_sidecar_would_delete_converts_once_the_sidecar_is_gone() {
    let mut old = OldCluster::start(&reference::patched(), 1, &[]).await;
    old.ctl(0, "put k v");
    old.cluster.stop(0);
    let marker = old.cluster.members[0].data().with_file_name("validation_marker");
    fs::write(&marker, "0\n").unwrap();
    assert_refused(&mut old, "remove the sidecar, delete that file");
    fs::remove_file(marker).unwrap();
    old.start_ours().await;
    assert_eq!(old.ctl(0, "get k"), "k\nv\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn migrated_keys_convert_after_the_compaction_that_is_advised() {
    let mut old = OldCluster::start(&reference::oldest(), 1, &[]).await;
    for key in ["a", "b", "a"] {
        send(&old.address(0), "PUT", key, "value=1");
    }
    old.cluster.stop(0);
    old.tool(0, "3", "etcdctl migrate --data-dir=data");
    assert_refused(&mut old, "etcdctl compaction REVISION");
    old.start_go().await;
    old.preflight(0).refuses("etcdctl compaction REVISION");
    let revision = old.cluster.status(0).await.header.unwrap().revision;
    old.ctl(0, &format!("compaction {revision}"));
    old.cluster.stop(0);
    old.start_ours().await;
    assert_eq!(old.ctl(0, "get /a /c"), "/a\n1\n/b\n1\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn an_empty_snap_file_and_a_torn_last_entry_are_passed_over() {
    let mut old = OldCluster::start(&reference::oldest(), 1, &["--snapshot-count=9"]).await;
    for number in 0..20 {
        send(&old.address(0), "PUT", "a", &format!("value={number}"));
    }
    send(&old.address(0), "PUT", "a", &format!("value={}", "x".repeat(3000)));
    old.cluster.stop(0);
    fs::write(newest(&old, "snap"), "").unwrap();
    let mut log = fs::read(newest(&old, "wal")).unwrap();
    log.chunks_mut(512).find(|sector| **sector == [b'x'; 512]).unwrap().fill(0);
    fs::write(newest(&old, "wal"), log).unwrap();
    old.start_ours().await;
    assert_eq!(get(&old.address(0), "a")["node"]["value"], "19");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn users_and_roles_are_as_they_were_whether_or_not_the_database_has_them() {
    let script = "user add u:pw;user grant-role u r;role add r;role grant-permission r read c d;\
                  role grant-permission r read c;role grant-permission r write c;user add root:pw;\
                  user grant-role root root;auth enable;put refused 1;auth disable --user=root:pw";
    for (release, lags) in
        [(reference::oldest(), false), (reference::oldest(), true), (reference::patched(), true)]
    {
        let mut old = OldCluster::start(&release, 1, &[]).await;
        old.ctl(0, "put k v");
        old.cluster.stop(0);
        let database = old.cluster.members[0].data().join("member/snap/db");
        let before = fs::read(&database).unwrap();
        old.start_go().await;
        script.split(';').for_each(|line| drop(old.ctl(0, line)));
        let facts = |old: &OldCluster| {
            let role: serde_json::Value =
                serde_json::from_str(&old.ctl(0, "role get r -w json")).unwrap();
            (
                role["perm"].as_array().unwrap().clone(),
                old.ctl(0, "user get u"),
                old.ctl(0, "get refused"),
            )
        };
        let expected = facts(&old);
        assert_eq!(expected.0.len(), 3);
        old.cluster.stop(0);
        if lags {
            fs::write(database, before).unwrap();
        }
        old.start_ours().await;
        assert_eq!(facts(&old), expected, "{release:?} {lags}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_member_never_goes_alone_while_raft_counts_another() {
    let mut old = OldCluster::start(&reference::oldest(), 2, &[]).await;
    old.restore().await;
    let own = old.cluster.id(0).await;
    let other = old.cluster.id(1).await;
    old.kill_all();
    // The tree in the `.snap` file loses the other member, and Raft's voters beside it stay.
    let path = newest(&old, "snap");
    let mut file = SnapFile::decode(&*fs::read(&path).unwrap()).unwrap();
    let mut snapshot = Snapshot::decode(&*file.data).unwrap();
    snapshot.tree = snapshot.tree.replace(&format!("{other:x}"), &format!("{own:x}"));
    file.data = snapshot.encode_to_vec();
    file.crc = crc32c::crc32c(&file.data);
    fs::write(path, file.encode_to_vec()).unwrap();
    old.cluster.launch(0);
    assert_says(&refusal(&mut old.cluster.members[0]), &format!("whether {other:x} is a member"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_write_that_was_refused_for_space_stays_refused_after_the_alarm_is_cleared() {
    let mut old = OldCluster::start(&reference::oldest(), 1, &[]).await;
    old.ctl(0, "put k v");
    let alarm = r#"{"action":"ACTIVATE","memberID":"1","alarm":"NOSPACE"}"#;
    assert_eq!(post(&old.address(0), "/v3beta/maintenance/alarm", &[], alarm).status, 200);
    assert_eq!(old.ctl(0, "del k"), "1\n");
    assert_says(&old.ctl(0, "put refused 1"), "database space exceeded");
    assert_says(&old.ctl(0, "alarm disarm"), "NOSPACE");
    old.cluster.stop(0);
    old.start_ours().await;
    assert_eq!([old.ctl(0, "get refused"), old.ctl(0, "alarm list")], ["", ""]);
}

/// etcd 3.7 does not read its `.snap` files, and etcd 3.8 writes none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_cluster_without_snap_files_and_with_a_purged_wal_converts() {
    let mut old = OldCluster::start(&reference::newest(), 3, &["--snapshot-count=5"]).await;
    let value = "x".repeat(1 << 20);
    while old.cluster.members.iter().any(|member| files(&member.data(), "wal").len() < 2) {
        let _ = try_put(&old.cluster.client(0), put_request("large", &value)).await;
    }
    let url = old.cluster.members[0].peer_url();
    assert_says(&old.ctl(0, &format!("member add twin --peer-urls={url}")), "already exists");
    for number in 0..12 {
        old.ctl(0, &format!("put k {number}"));
    }
    let members = old.ctl(0, "member list");
    for member in old.all() {
        old.ctl(member, "get k");
        let data = old.cluster.members[member].data();
        fs::remove_file(&files(&data, "wal")[0]).unwrap();
        files(&data, "snap").iter().for_each(|path| fs::remove_file(path).unwrap());
    }
    old.preflight(0).passes(&["converted successfully"]);
    old.cluster.kill(2);
    old.preflight(0).passes(&[&old.cluster.members[2].peer_url()]);
    old.launch_go(2);
    old.kill_all();
    old.start_ours().await;
    assert_eq!([old.ctl(1, "get k"), old.ctl(2, "member list")], ["k\n11\n".to_owned(), members]);
}

#[derive(Message)]
struct SnapFile {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "vec", tag = "2")]
    data: Vec<u8>,
}

#[derive(Message)]
struct Snapshot {
    #[prost(string, tag = "1")]
    tree: String,
    #[prost(bytes = "vec", tag = "2")]
    metadata: Vec<u8>,
}
