//! `etcdctl follow` and `etcdctl freeze` when members and followers fail.

use super::follower::Follower;
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::err;
use crate::support::reference;
use crate::support::sample::{query, start};
use crate::support::server::{ALONE, Kind, Server};
use crate::support::wait::eventually;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follow_outlasts_a_cluster_without_a_leader() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let mut old = cluster.client_flags();
    old.push(format!("--endpoints={}", cluster.options().endpoints.join(",")));
    let mut running = Follower::start(&old, "default", &[("default", ALONE)]);
    running.wait_line("Ready at ");
    cluster.kill(1);
    cluster.kill(2);
    let mut late = Follower::start(&old, "default", &[("default", ALONE)]);
    for follower in [&mut running, &mut late] {
        follower.wait_line("; trying again");
    }
    cluster.kill(0);
    (0..3).for_each(|member| cluster.launch(member));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    let mut writer = cluster.retrying_client(0);
    let request = etcd::proto::etcdserverpb::PutRequest { key: "k".into(), ..Default::default() };
    let write = |client: etcd::client::Client| {
        let request = request.clone();
        async move { client.kv().put(request).await }
    };
    writer.call(write).await.unwrap();
    late.wait_line("Ready at ");
    assert_freezes(&old, "`etcdctl follow` processes that are ready: 1 of 1");
    for follower in [running, late] {
        let ours = Server::start_on(&Kind::Ours, follower.completed(), &[]);
        assert!(ours.metric("etcd_debugging_mvcc_keys_total") > 0.0);
    }
}

/// Whether `etcdctl freeze` has succeeded, and its standard error.
fn freeze(old: &[String], flags: &[&str]) -> (bool, String) {
    let mut command = Kind::Ours.command("etcdctl");
    let ended = command.arg("freeze").args(old).args(flags).output().unwrap();
    (ended.status.success(), err(&ended))
}

fn assert_freezes(old: &[String], expected: &str) {
    let printed = eventually("the freeze", || {
        let (is_frozen, printed) = freeze(old, &["--command-timeout=20s"]);
        is_frozen.then_some(printed)
    });
    assert!(printed.contains(expected) || printed.contains("already"), "{printed}");
}

/// Repeats a freeze until its short wait has sufficed for the followers that are ready.
fn assert_refuses(old: &[String], expected: &str) {
    eventually(expected, || {
        let (is_frozen, printed) = freeze(old, &["--command-timeout=1500ms"]);
        assert!(!is_frozen, "{printed}");
        (printed.contains(expected) && printed.contains("still accepts writes")).then_some(())
    });
}

#[test]
fn freeze_refuses_until_the_follower_of_each_new_member_is_ready() {
    let members =
        [("c", "http://127.0.0.1:1"), ("a", "http://127.0.0.1:2"), ("b", "http://127.0.0.1:3")];
    let real = reference::available().into_iter().map(Kind::Reference);
    for kind in real.chain([Kind::Ours]) {
        let source = start(&kind);
        let old = [format!("--endpoints={}", source.url())];
        let ready = |name| {
            let mut follower = Follower::start(&old, name, &members);
            follower.wait_line("Ready at ");
            follower
        };
        let first = ready("a");
        let mut killed = ready("c");
        killed.process.kill();
        assert_refuses(&old, "ready: 1 of 3; not ready: number 2, 3 in");
        assert_eq!(query(&Kind::Ours, source.address(), "put k v")["header"]["revision"], 2);
        let followers = [first, ready("b"), ready("c")];
        assert_freezes(&old, "`etcdctl follow` processes that are ready: 3 of 3");
        for mut follower in followers {
            follower.wait_line("Copied the cluster at revision 2 with 0 leases");
            follower.completed();
        }
        assert_freezes(&old, "refuses writes already");
    }
}

#[test]
fn freeze_needs_no_follower_and_can_be_forced() {
    let source = start(&Kind::Ours);
    let old = [format!("--endpoints={}", source.url())];
    assert_freezes(&old, "no `etcdctl follow` process was found");
    query(&Kind::Ours, source.address(), "alarm disarm");
    let mut follower = Follower::start(&old, "default", &[("default", ALONE)]);
    follower.wait_line("Ready at ");
    follower.process.kill();
    assert_refuses(&old, "ready: 0 of 1");
    let (is_frozen, printed) = freeze(&old, &["--force", "--command-timeout=20s"]);
    assert!(is_frozen && printed.contains("were not checked"), "{printed}");
}
