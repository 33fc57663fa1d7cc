//! Members that are down, cut off or different.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::{Operator, advised, assert_has, assert_lacks, finding, kinds};
use crate::support::clock::ClockOffset;
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::process::Process;
use crate::support::wait::{LIMIT, comes_true, eventually};

/// Follows the first remedies, which must save what only m2 has.
fn save_the_altered_word(cluster: &mut Cluster, operator: &Operator, finding: &Value) {
    cluster.stop(2);
    assert_eq!(kinds(finding)[..4], ["stop", "save-store", "remove-member", "rejoin"]);
    let command = advised(finding, "snapshot save");
    operator.succeed(&command.replace("DATA_DIR", cluster.members[2].data().to_str().unwrap()));
    assert_eq!(operator.run("grep -q drow member-*.db").code, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_members_broken_links_and_a_lost_quorum_in_production() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let leader = cluster.leader().await;
    let one = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let operator = Operator::of(&cluster, leader);
    let report = comes_true("a healthy report without an election", async || {
        let before = (cluster.term().await, cluster.log_index(leader).await);
        let report = operator.healthy();
        let after = (cluster.term().await, cluster.log_index(leader).await);
        (before == after).then_some(report)
    })
    .await;
    assert_eq!((&report["machines_may_fail"], &report["members_may_fail"]), (&0.into(), &1.into()));
    assert_has(&report["summary"], "3 of 3; needed: 2; 3 share the machine localhost");
    assert!(finding(&report, "no-authentication", "").is_none());

    cluster.network().part(&[one], &[leader, other]);
    operator.until("a member that is cut off", |report| {
        let link = format!("m{leader} has no connection to m{one}");
        finding(report, "member-cut-off", &format!("m{one}"))
            .and(finding(report, "link-down", &link))
            .is_some()
    });
    cluster.network().heal();
    operator.loses(&["member-cut-off", "link-down"]);

    cluster.kill(one);
    let down = eventually("the advice for the dead member", || {
        finding(&operator.report(), "member-down", &format!("The member m{one} is down"))
            .filter(|down| kinds(down) == ["restart", "rejoin"])
    });
    assert_eq!(down["severity"], "critical");
    assert_has(&down["evidence"], "nothing listens there");

    // Only the default deadline ends the wait for a member that hangs.
    cluster.pause(other);
    let begun = Instant::now();
    let ended = operator.run("ETCDCTL_COMMAND_TIMEOUT= etcdctl doctor --dial-timeout=10m");
    assert!(begun.elapsed() < LIMIT / 2 && ended.stdout.contains("machine"), "{ended:?}");
    let report = operator.until("no quorum", |report| finding(report, "no-quorum", "").is_some());
    assert_eq!(report["findings"][0]["id"], "no-quorum");
    assert_has(&report["summary"], "the quorum is lost");
    assert_eq!(
        kinds(&finding(&report, "member-down", "").unwrap()),
        ["restart"],
        "a rejoin needs a quorum"
    );

    cluster.resume(other);
    for guess in ["systemctl", "on localhost", "member remove"] {
        assert_lacks(&down["remedies"], guess);
    }
    cluster.restart(one).await;
    operator.loses(&["no-quorum", "member-down"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_that_is_lost_for_good() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let operator = Operator::of(&cluster, 0);
    operator.succeed("etcdctl put key value");
    cluster.kill(1);
    cluster.kill(2);
    let beside = Operator::beside(&cluster, 0);
    let command = advised(&beside.finds("no-quorum", "on the machine of m0"), "etcd recover");
    cluster.kill(0);
    beside.run(&format!("FAIL_POINT=exchange:1 {command} --yes"));
    assert_eq!(advised(&beside.finds("recovery-unfinished", "Repeat"), "recover"), command);
    assert_lacks(&beside.report(), "systemctl");
    beside.succeed(&format!("{command} --yes"));
    assert!(finding(&beside.report(), "recovery-unfinished", "").is_none());
    cluster.restart(0).await;
    operator.loses(&["no-quorum", "member-down"]);
    assert_eq!(operator.succeed("etcdctl get key --print-value-only"), "value");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_stopped_for_other_data() {
    let mut cluster = Cluster::found(Plan::of(3).steady());
    cluster.members[2].by = ["/usr/bin/env", "FAIL_ALTER=word"].map(String::from).into();
    (0..3).for_each(|member| cluster.launch(member));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    let operator = Operator::of(&cluster, 0);
    operator.succeed("etcdctl put key word");
    cluster.members[2].wait_end();
    operator.finds("members-differ", "differs from 1 of the others");
    cluster.members[2].by.clear();
    cluster.launch_with(2, &["--auto-rejoin"]);
    operator.finds("differed", "m2 had data that differed");
    operator.loses(&["members-differ", "data-differs"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_other_versions_settings_or_data() {
    // With a check, a member that differs keeps running, as those of earlier releases do.
    let mut cluster = Cluster::found(Plan::of(3).steady().flags(&["--corrupt-check-time=1h"]));
    cluster.members[2].by = ["/usr/bin/env", "FAIL_ALTER=word"].map(String::from).into();
    cluster.launch(0);
    cluster.launch(1);
    cluster.launch_with(2, &["--emulated-version=3.5", "--max-txn-ops=7", "--enable-v2"]);
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    let operator = Operator::beside(&cluster, 0);
    let versions = operator.finds("versions-differ", "as etcd 3.5");
    let settings = operator.finds("settings-differ", "--max-txn-ops is 128 on m0, m1; 7 on m2");
    assert_has(&settings, "--enable-v2 is false on m0, m1; true on m2");
    operator.follow_to_systemd(&versions, "systemctl", "restart etcd");
    cluster.stop(2);
    cluster.restart(2).await;
    operator.loses(&["versions-differ", "settings-differ", "member-down"]);

    operator.succeed("etcdctl put key word");
    let differs = operator.finds("data-differs", "Remove m2");
    let remove = advised(&differs, "member remove");
    assert!(remove.ends_with(&format!(" {:x}", cluster.id(2).await)), "{remove}");
    save_the_altered_word(&mut cluster, &operator, &differs);
    operator.until("two members that agree", |report| {
        operator.run(&remove);
        finding(report, "data-differs", "").is_none()
            && report["checked"].to_string().contains("hashes")
            && report["summary"].to_string().contains("2 of 2")
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_cannot_be_checked_and_one_that_is_corrupt() {
    let mut cluster = Cluster::found(Plan::of(3).steady().flags(&["--corrupt-check-time=100ms"]));
    cluster.members[2].by = ["/usr/bin/env", "FAIL_ALTER=word"].map(String::from).into();
    cluster.launch(0);
    cluster.launch_with(1, &[&format!("--advertise-client-urls=http://{}", address::reserve())]);
    cluster.launch(2);
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    let mut operator = Operator::of(&cluster, 0);
    operator.until("the exit code 3", |report| {
        report["status"] == "unknown"
            && report["members_may_fail"].is_null()
            && report["not_checked"]
                .to_string()
                .contains("m1: its peers can reach it, but etcdctl cannot")
    });
    let endpoints = [0, 1].map(|member| cluster.members[member].client_url());
    operator.set("ETCDCTL_ENDPOINTS", &endpoints.join(","));
    operator.healthy();

    let id = cluster.id(2).await;
    let alarm = eventually("the alarm", || {
        operator.run("etcdctl put key word");
        finding(&operator.report(), "alarm", "Remove m2")
    });
    assert_has(&alarm["evidence"], "CORRUPT, raised for the member m2");
    save_the_altered_word(&mut cluster, &operator, &alarm);
    let remove = advised(&alarm, "member remove");
    assert!(remove.ends_with(&format!(" {id:x}")), "{remove}");
    operator.until("two members", |report| {
        operator.run(&remove);
        report["summary"].to_string().contains("2 of 2")
    });
    operator.follow(&alarm, "disarm");
    operator.loses(&["alarm", "data-differs"]);
    operator.succeed("etcdctl put key value");
}

#[test]
fn a_pod_that_does_not_serve_finds_the_others_by_their_names() {
    let mut operator = Operator::new("unix://etcd-0:2379", &[]);
    let client = "unix://etcd-1:2379";
    let peer = format!("http://{}", address::reserve());
    let _other = Process::start(&mut operator.shell(&format!(
        "exec etcd --name=etcd-1 --listen-client-urls={client} --advertise-client-urls={client} \
         --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster=etcd-1={peer}"
    )));
    operator.set("ETCD_STATEFULSET", "etcd");
    operator.set("ETCD_NAME", "etcd-0");
    operator.set("ETCD_ADVERTISE_CLIENT_URLS", "unix://etcd-0:2379");
    let report =
        operator.until("the other pod", |report| report["summary"].to_string().contains("1 of 1"));
    assert_has(&report["not_checked"], "etcd-0:2379");
    assert!(!report.to_string().contains("etcd-2"), "a pod that does not exist is no gap");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_is_ahead_is_named_from_every_machine() {
    let clock = ClockOffset::new();
    let mut cluster = Cluster::start(Plan::of(3).steady()).await;
    let mut ahead = Operator::beside(&cluster, 2);
    cluster.members[2].by.push("/usr/bin/env".to_owned());
    for (name, value) in clock.environment() {
        ahead.set(&name, &value);
        cluster.members[2].by.push(format!("{name}={value}"));
    }
    cluster.stop(2);
    cluster.restart(2).await;
    assert_has(&ahead.healthy()["checked"], "\"clocks\"");
    for (operator, hours, length) in [(Operator::of(&cluster, 0), 2, "2h"), (ahead, 70 * 24, "70d")]
    {
        clock.set(Duration::from_secs(hours * 3600));
        let found = finding(&operator.loses(&["member-down"]), "clock", "").unwrap();
        assert_eq!(found["summary"], format!("The clock of m2 is {length} ahead."));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_all_advertise_one_loopback_url() {
    let mut cluster = Cluster::found(Plan::of(3).steady());
    let flag = format!("--advertise-client-urls={}", cluster.members[0].client_url());
    (0..3).for_each(|member| cluster.launch_with(member, &[&flag]));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    let report = Operator::of(&cluster, 0).until("three names", |report| {
        finding(report, "advertises-localhost", "m2 advertises").is_some()
    });
    assert_ne!(report["status"], "ok");
    assert_has(&report["checked"], "disks (only of m0)");
}
