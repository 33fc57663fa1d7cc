//! Members that wait for a quorum, and copies of members.

use std::fs;
use std::net::TcpListener;

use serde_json::Value;

use super::{Operator, SERVING, advised, as_if_remote, assert_has, assert_lacks, finding};
use crate::support::cluster::{Cluster, Plan};

const STARTING: &str = "ActiveState=activating\nSubState=start\n";
/// The client port of a member that waits is silent for the whole time.
const TIMEOUT: &str = "5s";

fn beside_a_waiting_member(cluster: &Cluster) -> (Operator, Value) {
    let mut operator = Operator::beside(cluster, 0);
    operator.set("ETCDCTL_COMMAND_TIMEOUT", TIMEOUT);
    operator.write("state", STARTING);
    let report = operator.until("the waiting member", |report| {
        finding(report, "no-quorum", "m0 is running, and is waiting for a quorum").is_some()
    });
    assert_eq!(report["findings"][0]["id"], "no-quorum");
    let service = finding(&report, "service", "the member is running, and is waiting for").unwrap();
    for name in ["m1", "m2"] {
        assert_has(&report["findings"][0], &format!("{name} does not respond"));
        assert_has(&service["evidence"], name);
    }
    for words in ["firewall", "in a moment", "no cause", "m0 is down"] {
        assert_lacks(&report, words);
    }
    (operator, report)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_survivor_has_rebooted() {
    let flags = ["--strict-reconfig-check=false", "--member-file=member.json"];
    let plan = Plan::of(3).with_mutual_tls().flags(&flags);
    let mut cluster = Cluster::start(plan).await;
    let mut elsewhere = Operator::of(&cluster, 0);
    elsewhere.succeed("etcdctl put key value");
    (0..3).for_each(|member| cluster.kill(member));
    // A machine that is gone refuses no connection, so the check of the service outlasts the command.
    let gone =
        TcpListener::bind(cluster.members[2].peer_url().trim_start_matches("https://")).unwrap();
    cluster.members[0].by = as_if_remote();
    cluster.launch(0);
    let (operator, report) = beside_a_waiting_member(&cluster);
    assert_has(&report["summary"], "the quorum is lost");
    for _ in 0..20 {
        let ended = operator.run("ETCDCTL_COMMAND_TIMEOUT=200ms etcdctl doctor");
        assert_eq!((ended.code, ended.stderr.as_str()), (Some(2), ""));
    }
    elsewhere.set("ETCDCTL_COMMAND_TIMEOUT", TIMEOUT);
    assert_lacks(&elsewhere.finds("no-response", "waiting for a quorum"), "firewall");
    let mut wiped = Operator::beside(&cluster, 1);
    wiped.set("ETCDCTL_COMMAND_TIMEOUT", "3s");
    let data = cluster.members[1].data();
    fs::rename(&data, data.with_extension("away")).unwrap();
    wiped.finds("service", "its etcd data is missing");
    fs::rename(data.with_extension("away"), &data).unwrap();
    drop(gone);

    assert_has(&report["findings"][0], "on the machine of m0");
    cluster.kill(0);
    operator.write("state", SERVING);
    operator.succeed(&(advised(&report["findings"][0], "etcd recover") + " --yes"));
    cluster.restart(0).await;
    assert_eq!(operator.succeed("etcdctl get key --print-value-only"), "value");

    operator.write("etcd.conf", "ETCD_FORCE_NEW_CLUSTER=true\n");
    operator.follow(&operator.finds("force-new-cluster", "the flag is set by"), "config unset");
    Operator::beside(&cluster, 1).succeed("etcd rejoin");
    cluster.restart(1).await;
    let report = operator.loses(&["force-new-cluster", "no-quorum", "member-down", "service"]);
    assert!(finding(&report, "other-history", "m1 still keeps old data").is_some());
    for member in &cluster.members[..2] {
        fs::remove_dir_all(member.data().join("set-aside")).unwrap();
    }
    operator.loses(&["other-history"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_of_three_members_waits_for_the_others() {
    let mut cluster = Cluster::found(Plan::of(3));
    cluster.launch(0);
    let (_, report) = beside_a_waiting_member(&cluster);
    assert_has(&report["summary"], "has not formed yet");
    assert_lacks(&report, "etcd recover");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_beside_its_original_and_in_place_of_it() {
    let mut cluster = Cluster::start(Plan::of(3).steady()).await;
    let clone = Operator::beside(&cluster, 2);
    clone.write("state", "ActiveState=activating\nSubState=auto-restart\n");
    let report = clone.loses(&["member-down"]);
    assert_lacks(&report["checked"], "this machine's service");
    let service = finding(&report, "service", "is another process").unwrap();
    assert_eq!(service["severity"], "critical");
    clone.follow_to_systemd(&service, "systemctl", "disable --now etcd");

    let operator = Operator::of(&cluster, 0);
    let id = cluster.id(2).await;
    cluster.stop(2);
    let url = cluster.members[2].move_peer_listener();
    cluster.restart(2).await;
    assert_eq!(operator.finds("member-moved", &url)["severity"], "warning");
    operator.succeed(&format!("etcdctl member update {id:x} --peer-urls={url}"));
    operator.healthy();
}
