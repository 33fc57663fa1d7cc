//! Members that are down, cut off or different.

use std::time::Instant;

use super::{Operator, advised, assert_has, finding};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::{LIMIT, comes_true};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_members_broken_links_and_a_lost_quorum_in_production() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let leader = cluster.leader().await;
    let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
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
    let down = operator.finds("member-down", &format!("The member m{one} is down"));
    assert_eq!(down["severity"], "critical");
    assert_has(&down["evidence"], "nothing listens there");

    // Only the default deadline ends the wait for a member that hangs.
    cluster.pause(other);
    let begun = Instant::now();
    let ended = operator.run("ETCDCTL_COMMAND_TIMEOUT= etcdctl doctor --dial-timeout=10m");
    assert!(begun.elapsed() < LIMIT / 2 && ended.out.contains("machine"), "{ended:?}");
    let report = operator.until("no quorum", |report| finding(report, "no-quorum", "").is_some());
    assert_eq!(report["findings"][0]["id"], "no-quorum");
    assert_has(&report["summary"], "the quorum is lost");

    cluster.resume(other);
    operator.follow_to_systemd(&down, "systemctl", "restart etcd");
    cluster.restart(one).await;
    operator.loses(&["no-quorum", "member-down"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_other_versions_settings_or_data() {
    let mut cluster = Cluster::found(Plan::of(3).steady());
    cluster.members[2].by = ["/usr/bin/env", "FAIL_ALTER=word"].map(String::from).into();
    cluster.launch(0);
    cluster.launch(1);
    cluster.launch_with(2, &["--emulated-version=3.5", "--max-txn-ops=7"]);
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    let operator = Operator::of(&cluster, 0);
    let versions = operator.finds("versions-differ", "as etcd 3.5");
    operator.finds("settings-differ", "--max-txn-ops is 128 on m0, m1; 7 on m2");
    operator.follow_to_systemd(&versions, "systemctl", "restart etcd");
    cluster.stop(2);
    cluster.restart(2).await;
    operator.loses(&["versions-differ", "settings-differ", "member-down"]);

    operator.succeed("etcdctl put key word");
    let differs = operator.finds("data-differs", "Remove m2");
    let remove = advised(&differs, "member remove");
    assert!(remove.ends_with(&format!(" {:x}", cluster.id(2).await)), "{remove}");
    operator.until("two members that agree", |report| {
        operator.run(&remove);
        finding(report, "data-differs", "").is_none()
            && report["checked"].to_string().contains("hashes")
            && report["summary"].to_string().contains("2 of 2")
    });
}
