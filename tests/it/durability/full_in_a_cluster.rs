//! One member's disk is full: the cluster continues without it, and it rejoins by itself.

use std::collections::BTreeSet;
use std::fs;

use etcd::proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest};
use tonic::Code;

use super::full::SmallDisk;
use crate::support::cluster::requests::{put, try_put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::{comes_true, within};
use crate::support::{http, session};

async fn logs(cluster: &Cluster, member: usize, words: &str) {
    let has = || cluster.members[member].output().iter().any(|line| line.contains(words));
    comes_true(words, async || has().then_some(())).await;
}

async fn accepts(cluster: &Cluster, member: usize, key: &str, value: &str) {
    let client = cluster.client(member);
    comes_true("a put", async || try_put(&client, session::put_request(key, value)).await.ok())
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_is_filled_steps_back_stays_up_and_resumes() {
    let mut cluster = Cluster::found(Plan::production().variable("STORAGE_SCALE", "16"));
    let Some(disk) = SmallDisk::mount(cluster.members[0].home()) else { return };
    cluster.members[0].by = disk.enter(cluster.members[0].home());
    cluster.launch(0);
    cluster.launch(1);
    cluster.restart(2).await;
    cluster.wait_ready(0).await;
    cluster.make_leader(0).await;

    let ballast = disk.fill_at_once();
    // Write more than the WAL's prepared segments can hold.
    let value = "v".repeat(200_000);
    for number in 0..20 {
        accepts(&cluster, 1, &format!("key/{number}"), &value).await;
    }
    cluster.leader_of(&[1, 2]).await;
    logs(&cluster, 0, "the Raft log is waiting for space").await;
    let refusal = try_put(&cluster.client(0), session::put_request("key", "v")).await.unwrap_err();
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    let get = |path| http::request(&cluster.members[0].http_address(), "GET", path);
    assert!(get("/health").body.contains("ALARM NOSPACE"));
    let ready = get("/readyz?exclude=linearizable_read");
    assert_eq!((ready.status, ready.body.contains("[-]disk_space")), (503, true), "{}", ready.body);
    assert_eq!(get("/readyz?exclude=linearizable_read&exclude=disk_space").status, 200);
    assert_eq!(get("/livez").status, 200);

    fs::remove_file(ballast).unwrap();
    let freed = tokio::time::Instant::now();
    accepts(&cluster, 0, "key/after", "v").await;
    eprintln!("the member took a write {:?} after space returned", freed.elapsed());
    comes_true("readiness", async || (get("/readyz").status == 200).then_some(())).await;
    cluster.same_everywhere().await;
}

/// The writes go on through any member that still accepts them, and the sizes are not scaled down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_that_keys_have_filled_on_all_members_are_emptied_by_deleting_and_compacting() {
    let mut cluster = Cluster::found(Plan::of(3));
    let mut disks = Vec::new();
    for member in &mut cluster.members {
        let Some(disk) = SmallDisk::mount(member.home()) else { return };
        member.by = disk.enter(member.home());
        disks.push(disk);
    }
    (0..3).for_each(|member| cluster.launch(member));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    let value: String = std::iter::repeat_with(fastrand::alphanumeric).take(1 << 20).collect();
    let mut refusing = BTreeSet::new();
    for number in 0.. {
        let request = session::put_request(&format!("key/{number}"), &value);
        match try_put(&cluster.client(number % 3), request).await {
            Err(status) if status.code() == Code::ResourceExhausted => refusing.insert(number % 3),
            _ => refusing.remove(&(number % 3)),
        };
        if refusing.len() == 3 {
            break;
        }
    }
    let mut kv = cluster.client(0).kv();
    let all =
        DeleteRangeRequest { key: "key/".into(), range_end: "key0".into(), ..Default::default() };
    let deleted = within("a delete", kv.delete_range(all)).await.unwrap().into_inner();
    let compaction =
        CompactionRequest { revision: deleted.header.unwrap().revision, physical: true };
    within("a compaction", kv.compact(compaction)).await.unwrap();
    for member in 0..3 {
        let has_room = || cluster.metric(member, "etcd_rs_disk_space_low") == Some(0.0);
        comes_true("room", async || has_room().then_some(())).await;
        accepts(&cluster, member, "key/after", "v").await;
    }
}

/// A cluster that runs on the shim, with WAL segments of 64 KiB.
fn plan() -> Plan {
    Plan::production().variable("STORAGE_SCALE", "256").variable("ETCD_HARDEN_PROCESS", "false")
}

fn set_rules(cluster: &Cluster, member: usize, rules: &str) {
    fs::write(cluster.members[member].home().join("rules"), rules).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_goes_only_to_a_member_with_space() {
    let cluster = Cluster::start(plan()).await;
    cluster.make_leader(0).await;
    // Fill the disk of the follower with the higher ID, which would otherwise be chosen as leader.
    let (full, roomy) = if cluster.id(1).await > cluster.id(2).await { (1, 2) } else { (2, 1) };
    for member in [full, 0] {
        set_rules(&cluster, member, "write spare.tmp 28");
        comes_true("the member to be low on space", async || {
            let _ =
                try_put(&cluster.client(roomy), session::put_request("key", &"v".repeat(10_000)))
                    .await;
            (cluster.metric(member, "etcd_rs_disk_space_low") == Some(1.0)).then_some(())
        })
        .await;
    }
    comes_true("a leader with space", async || (cluster.leader().await == roomy).then_some(()))
        .await;
    let has_led = |line: &String| line.contains("handing leadership over");
    assert!(!cluster.members[full].output().iter().any(has_led));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_received_snapshot_is_installed_once_there_is_space() {
    // More entries than the cluster's start writes: a snapshot sent then would suspend purging.
    let flags = ["--snapshot-count=10", "--snapshot-catchup-entries=1"];
    let mut cluster = Cluster::start(plan().flags(&flags)).await;
    let leader = cluster.leader().await;
    let behind = cluster.follower().await;
    cluster.stop(behind);
    for number in 0..20 {
        put(&cluster.client(leader), &format!("key/{number}"), &"v".repeat(50_000)).await;
    }
    set_rules(&cluster, behind, "write CURRENT.tmp 28");
    cluster.launch(behind);
    let refusals = cluster.members[behind].home().join("rules.log");
    comes_true("a second attempt to install the snapshot", async || {
        (fs::read_to_string(&refusals).ok()?.lines().count() > 1).then_some(())
    })
    .await;
    set_rules(&cluster, behind, "");
    cluster.wait_ready(behind).await;
    cluster.same_everywhere().await;
}
