//! A sole member converts a directory of the Go etcd at its start.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

use super::exchange::{go_cluster, launch_by, launch_go, refusal, wait_log};
use super::go_etcd::releases;
use super::{assert_says, run, try_import};
use crate::support::cluster::requests::{self, get, put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::comes_true;
use crate::support::{hardened, reference, session};

const CONVERTED: &str = "converted the data directory";

fn sole(flags: &[&str]) -> Plan {
    Plan::of(1).paced(10, 100).flags(flags)
}

/// The checksums of the files in some directories, by name.
fn checksums(folders: [PathBuf; 2]) -> BTreeMap<OsString, u32> {
    let paths = folders.into_iter().flat_map(|folder| fs::read_dir(folder).unwrap());
    let files = paths.map(|entry| entry.unwrap()).filter(|entry| entry.path().is_file());
    files.map(|file| (file.file_name(), crc32c::crc32c(&fs::read(file.path()).unwrap()))).collect()
}

fn go_files(data: &Path) -> BTreeMap<OsString, u32> {
    checksums(["snap", "wal"].map(|name| data.join("member").join(name)))
}

/// What must be the same after a conversion.
async fn facts(cluster: &Cluster) -> String {
    let header = cluster.status(0).await.header.unwrap();
    let commands = ["get k --prefix -w fields", "get k2 --rev=3", "lease list", "user get u"];
    let mut shown = commands.map(|line| cluster.etcdctl(0, &line.split(' ').collect::<Vec<_>>()));
    shown[0] = shown[0].lines().filter(|line| !line.contains("RaftTerm")).collect();
    format!("{:x} {:x} {shown:?}", header.cluster_id, header.member_id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn every_release_is_converted_and_its_files_are_kept() {
    let mut all = releases();
    all.extend(Some(reference::newest()).filter(|newest| !all.contains(newest)));
    for (number, release) in all.into_iter().enumerate() {
        let has_wal_dir = number % 2 == 1;
        let flags: &[&str] = if has_wal_dir { &["--wal-dir=log"] } else { &[] };
        let mut cluster = go_cluster(&release, sole(flags)).await;
        let client = cluster.client(0);
        put(&client, "k1", "1").await;
        put(&client, "k2", "2").await;
        requests::put_held(&client, "k3", requests::grant(&client, 5000).await).await;
        requests::delete(&client, "k2").await;
        cluster.etcdctl(0, &["user", "add", "u:pw"]);
        let before = facts(&cluster).await;
        cluster.kill(0);
        let data = cluster.members[0].data();
        let home = cluster.members[0].home().to_owned();
        let wal = if has_wal_dir { home.join("log") } else { data.join("member/wal") };
        let files = checksums([data.join("member/snap"), wal]);

        cluster.restart(0).await;
        assert_eq!(facts(&cluster).await, before, "{release:?}");
        let line = wait_log(&mut cluster.members[0], &[CONVERTED, "etcdutl revert"]);
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        let kept = Path::new(line["go-data-dir"].as_str().unwrap()).join("member");
        let wal = line["go-wal-dir"].as_str().map_or(kept.join("wal"), |dir| home.join(dir));
        assert_eq!(checksums([kept.join("snap"), wal]), files);
        put(&client, "later", "1").await;
        cluster.kill(0);
        cluster.restart(0).await;
        assert_eq!(get(&client, "later").await.as_deref(), Some("1"));
        assert!(!cluster.members[0].output().join("\n").contains(CONVERTED));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_restore_by_the_go_tool_replaces_our_member_again_and_again() {
    let mut cluster = Cluster::start(sole(&[])).await;
    let client = cluster.client(0);
    let home = cluster.members[0].home().to_owned();
    put(&client, "k", "saved").await;
    cluster.etcdctl(0, &["snapshot", "save", home.join("s.db").to_str().unwrap()]);
    let key = format!("--encryption-key={}", hardened::key_file(&home, 1));
    for (release, flags) in [(reference::folder(), &[][..]), (reference::newest(), &[&*key])] {
        put(&client, "k", "later").await;
        cluster.kill(0);
        let entry = cluster.members[0].entry();
        let url = cluster.members[0].peer_url();
        let script = format!(
            "\"$0\" snapshot restore s.db --data-dir=new --name=m0 --initial-cluster={entry} \
             --initial-advertise-peer-urls={url} && rm -r data/member && mv new/member data && rmdir new"
        );
        let mut shell = Command::new("/bin/sh");
        let (is_done, said) =
            run(shell.current_dir(&home).args(["-c", &script]).arg(release.join("etcdutl")));
        assert!(is_done, "{said}");
        cluster.launch_with(0, flags);
        cluster.wait_ready(0).await;
        assert_eq!(get(&client, "k").await.as_deref(), Some("saved"));
    }
    wait_log(&mut cluster.members[0], &["set-aside/, is in plaintext"]);
    assert_eq!(fs::read_dir(home.join("data/set-aside")).unwrap().count(), 2);
}

/// Whether member 0 serves the key `k`; `false` if it exits instead.
async fn serves_key(cluster: &mut Cluster) -> bool {
    let client = cluster.client(0);
    comes_true("a response or the end", async || {
        if cluster.members[0].process.as_mut().unwrap().has_ended() {
            return Some(false);
        }
        let value = requests::rpc_briefly(client.kv().range(requests::one("k"))).await.ok()?;
        assert_eq!(value.count, 1, "the store is empty");
        Some(true)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_kill_at_any_step_lets_neither_program_begin_empty() {
    let release = reference::patched();
    for flags in [&[][..], &["--wal-dir=log"]] {
        let mut cluster = go_cluster(&release, sole(flags)).await;
        let client = cluster.client(0);
        put(&client, "k", "1").await;
        let mut written = 0;
        let mut go_failed = false;
        for step in 1.. {
            cluster.kill(0);
            // Undoing a step passes the fail point too, so a start first cleans up.
            cluster.launch_with(0, &["--convert-data-dir=false"]);
            if serves_key(&mut cluster).await {
                break;
            }
            launch_by(&mut cluster, 0, &["env", &format!("FAIL_POINT=exchange:{step}")]);
            assert!(!serves_key(&mut cluster).await, "step {step}");
            wait_log(&mut cluster.members[0], &["fail point exchange reached"]);
            launch_go(&mut cluster, 0, &release);
            if serves_key(&mut cluster).await {
                written += 1;
                put(&client, "written", &written.to_string()).await;
            } else {
                go_failed = true;
            }
        }
        assert!(written > 1 && go_failed, "{written}");
        assert_eq!(get(&client, "written").await, Some(written.to_string()));
        let data = cluster.members[0].data();
        assert!(!data.join(".go-conversion").exists() && !data.join("member/exchanging").exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_running_go_etcd_the_setting_and_a_small_disk_leave_the_directory_alone() {
    let mut cluster = go_cluster(&reference::patched(), sole(&[])).await;
    put(&cluster.client(0), "k", "1").await;
    let go = cluster.members[0].process.take().unwrap();
    cluster.launch(0);
    assert_says(
        &refusal(&mut cluster.members[0]),
        &format!("in use by etcd (process {})", go.pid()),
    );
    drop(go);
    let data = cluster.members[0].data();
    let files = go_files(&data);
    cluster.launch_with(0, &["--convert-data-dir=false"]);
    assert_says(&refusal(&mut cluster.members[0]), "holds a data directory of the Go etcd");
    let script = "cp -a data/member old; mount -t tmpfs -o size=40m,mode=700 small data; \
                  cp -a --sparse=always old data/member; \"$0\" \"$@\"; code=$?; \
                  diff -r old data/member && echo left: $(ls -A data); exit $code";
    launch_by(&mut cluster, 0, &["unshare", "--map-root-user", "--mount", "sh", "-c", script]);
    let log = refusal(&mut cluster.members[0]);
    assert_says(&log, "MiB free, and the conversion needs");
    assert_says(&log, "left: lock member");
    assert_eq!(go_files(&data), files);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_forgotten_wal_dir_is_named() {
    let release = reference::patched();
    let mut cluster = go_cluster(&release, sole(&["--wal-dir=log"])).await;
    put(&cluster.client(0), "k", "1").await;
    cluster.kill(0);
    cluster.launch_with(0, &["--wal-dir="]);
    assert_says(&refusal(&mut cluster.members[0]), "member/wal, so check --wal-dir");
    cluster.restart(0).await;
    cluster.kill(0);
    let daemon = release.join("etcd").display().to_string();
    launch_by(&mut cluster, 0, &["sh", "-c", "shift; exec \"$0\" \"$@\" --wal-dir=", &daemon]);
    cluster.wait_ready(0).await;
    cluster.kill(0);
    cluster.restart(0).await;
    wait_log(&mut cluster.members[0], &["the Go etcd has run on this directory without --wal-dir"]);
    assert_eq!(get(&cluster.client(0), "k").await.as_deref(), Some("1"));
}

/// A transaction that puts a key with a lease, as Patroni's does for the leader key.
fn put_with_lease(key: &str, lease: i64) -> TxnRequest {
    let request = Some(Request::RequestPut(PutRequest { lease, ..session::put_request(key, "1") }));
    TxnRequest { success: vec![RequestOp { request }], ..TxnRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_write_that_only_old_permission_rules_allow_is_never_dropped() {
    // Only the patched release has our rules.
    let release = reference::folder();
    for is_foreign in [false, true] {
        let mut cluster = go_cluster(&release, sole(&["--bcrypt-cost=4"])).await;
        let lease = requests::grant(&cluster.client(0), 5000).await;
        requests::put_held(&cluster.client(0), if is_foreign { "other" } else { "app/0" }, lease)
            .await;
        let setup = "user add root:pw;user grant-role root root;user add app:pw;role add app;\
                     role grant-permission app readwrite app/ --prefix;user grant-role app app;auth enable";
        for line in setup.split(';') {
            cluster.etcdctl(0, &line.split(' ').collect::<Vec<_>>());
        }
        cluster.stop(0);
        let data = cluster.members[0].data();
        let options = cluster.options();
        let before = fs::read(data.join("member/snap/db")).unwrap();
        let log_in = async || {
            let user = Some(("app".to_owned(), "pw".to_owned()));
            let options = etcd::client::Options { user, ..options.clone() };
            let client = etcd::client::Client::lazy(&options).unwrap();
            comes_true("a login", async || client.log_in().await.ok()).await;
            client
        };
        launch_go(&mut cluster, 0, &release);
        requests::txn(&log_in().await, put_with_lease("app/1", lease)).await;
        cluster.kill(0);
        // The database lags behind the log, as it may after any kill.
        fs::write(data.join("member/snap/db"), before).unwrap();
        if is_foreign {
            let advice = "permissions are sufficient for the request only in etcd 3.5.27 and earlier. \
                  To resolve this, start the Go etcd";
            assert_says(&try_import(&data, &[]).unwrap_err(), advice);
            cluster.launch(0);
            assert_says(&refusal(&mut cluster.members[0]), advice);
            launch_go(&mut cluster, 0, &release);
            put(&log_in().await, "app/2", "1").await;
            cluster.stop(0);
        }
        cluster.launch(0);
        assert_eq!(get(&log_in().await, "app/1").await.as_deref(), Some("1"));
    }
}
