//! The quota, history, alarms and disks.

use std::fs;

use super::{Operator, advised, assert_has, finding, kinds};
use crate::durability::damage::{flip, flip_all};
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::shim;
use crate::support::wait::eventually;

const QUOTA: &str = "--quota-backend-bytes=2000000";
const LARGE_PUT: &str = "head -c 100000 /dev/urandom | etcdctl put key";

/// Overwrites one key until the quota is used up, and follows the advice.
fn overflow_and_mend(operator: &Operator) {
    eventually("a full store", || {
        operator.run(LARGE_PUT).stderr.contains("space exceeded").then_some(())
    });
    let report = operator.until("three findings", |report| {
        ["quota", "alarm", "history"].iter().all(|id| finding(report, id, "").is_some())
    });
    assert_eq!(report["status"], "critical");
    assert_eq!(finding(&report, "history", "").unwrap()["severity"], "warning");
    let quota = finding(&report, "quota", "").unwrap();
    operator.follow(&quota, "compaction");
    if kinds(&quota).contains(&"defragment") {
        operator.follow(&quota, "defrag");
    }
    operator.follow(&finding(&report, "alarm", "NOSPACE").unwrap(), "disarm");
    operator.loses(&["quota", "alarm", "history"]);
    operator.succeed("etcdctl put key value");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_quota_and_history_that_nobody_compacts() {
    let mut cluster =
        Cluster::start(Plan::of(1).variable("ETCD_QUOTA_BACKEND_BYTES", "2000000")).await;
    let operator = Operator::beside(&cluster, 0);
    operator.write("etcd.conf", "");
    let note = finding(&operator.healthy(), "history", "").unwrap();
    let advice = operator.finds("compact-near-quota", "writes stop");
    assert_eq!(advice["severity"], "note");
    overflow_and_mend(&operator);

    for key in 0..17 {
        operator.succeed(&format!("{LARGE_PUT}{key}"));
    }
    let nearly_full = operator.finds("quota", "m0 uses");
    assert_eq!(nearly_full["severity"], "warning");
    operator.follow_to_systemd(&nearly_full, "quota-backend", "restart etcd");
    operator.follow_to_systemd(&note, "auto-compaction", "restart etcd");
    let settings = fs::read_to_string(operator.path("etcd.conf")).unwrap().replace('"', "");
    cluster.members[0].by =
        ["/usr/bin/env"].into_iter().chain(settings.lines()).map(String::from).collect();
    cluster.stop(0);
    cluster.restart(0).await;
    operator.loses(&["quota", "history"]);

    operator.follow_to_systemd(&advice, "compact-near-quota", "restart etcd");
    let settings = fs::read_to_string(operator.path("etcd.conf")).unwrap().replace('"', "");
    cluster.members[0].by.extend(settings.lines().last().map(String::from));
    cluster.stop(0);
    cluster.restart(0).await;
    operator.loses(&["compact-near-quota"]);
}

#[test]
#[ignore = "needs real etcd"]
fn real_etcd_is_checked_as_far_as_it_shows_and_commits_nothing() {
    let url = format!("http://{}", address::reserve());
    let urls = ["listen", "advertise"].map(|kind| format!("--{kind}-client-urls={url}"));
    let kind = Kind::Reference(reference::folder());
    let server = Server::start_with(&kind, "http", &[QUOTA, &urls[0], &urls[1]]).with_versions();
    let operator = Operator::new(&server.url(), &[]);
    let committed = || server.metric("etcd_server_proposals_committed_total");
    let report = eventually("a report that commits nothing", || {
        let before = committed();
        let report = operator.healthy();
        (committed() == before).then_some(report)
    });
    assert_has(&report["checked"], "quota");
    assert_has(&report["not_checked"], "free disk space");
    assert_has(&finding(&report, "no-authentication", "").unwrap()["severity"], "note");
    overflow_and_mend(&operator);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_and_a_slow_disk() {
    let plan = Plan::production().members(1).variable("STORAGE_SCALE", "256");
    let mut cluster = Cluster::start(plan.variable("ETCD_HARDEN_PROCESS", "false")).await;
    let operator = Operator::of(&cluster, 0);
    let rules = cluster.members[0].home().join("rules");
    fs::write(&rules, "write spare.tmp 28").unwrap();
    eventually("a full disk", || {
        operator.run("head -c 10000 /dev/urandom | etcdctl put key");
        (cluster.metric(0, "etcd_rs_disk_space_low") == Some(1.0)).then_some(())
    });
    let report =
        operator.until("a full disk", |report| finding(report, "disk-full", "m0").is_some());
    assert!(finding(&report, "alarm", "").is_none(), "disarming would not help");
    fs::remove_file(&rules).unwrap();
    operator.loses(&["disk-full"]);

    fs::write(&rules, "sync .wal slow 1500").unwrap();
    let slow = eventually("a slow disk", || {
        operator.run("etcdctl put key value");
        finding(&operator.report(), "disk-slow", "m0")
    });
    fs::remove_file(&rules).unwrap();
    operator.succeed(&format!("{} --once", advised(&slow, "top")));
    cluster.stop(0);
    cluster.restart(0).await;
    operator.loses(&["disk-slow"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_store_and_one_that_was_replaced() {
    let plan = Plan::of(3).flags(&["--scrub-interval=100ms", "--strict-reconfig-check=false"]);
    let mut cluster = Cluster::start(plan).await;
    let operator = Operator::beside(&cluster, 1);
    let data = cluster.members[1].data();
    let flipped = flip_all(&data, "state/CURRENT");
    let damaged = operator.finds("damaged", "m1");
    assert_eq!(damaged["severity"], "critical");
    assert_eq!(advised(&damaged, "rejoin"), "etcd rejoin");
    flipped.iter().for_each(|(path, offset)| flip(path, *offset, 0));
    operator.loses(&["damaged"]);

    cluster.stop(1);
    flip_all(&data, "state/CURRENT");
    cluster.launch_with(1, &["--rejoin-on-damage"]);
    assert_eq!(operator.finds("repaired", "m1")["severity"], "warning");
    fs::remove_dir_all(data.join("set-aside")).unwrap();
    operator.loses(&["repaired"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_is_far_slower_than_the_others() {
    let plan = Plan::of(3)
        .steady()
        .variable("SHIM_ROOT", "{home}/data")
        .variable("SHIM_RULES", "{home}/rules");
    let cluster =
        Cluster::start(plan.variable("LD_PRELOAD", shim::library().to_str().unwrap())).await;
    let slow = cluster.follower().await;
    fs::write(cluster.members[slow].home().join("rules"), "sync .wal slow 200").unwrap();
    let operator = Operator::of(&cluster, slow);
    let found = eventually("a slower disk", || {
        operator.run("for n in $(seq 20); do etcdctl put key value; done");
        finding(&operator.report(), "disk-slow", "ms on the other members")
    });
    assert_eq!(found["summary"], format!("The disk of m{slow} is slow."));
}
