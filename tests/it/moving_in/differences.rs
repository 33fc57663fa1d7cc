//! Members of the Go etcd that differed before their conversion.

use std::fs;

use super::assert_says;
use super::clusters::plan;
use super::exchange::{go_cluster, refusal, write};
use super::past::OldCluster;
use crate::support::cluster::requests::{put, try_get};
use crate::support::reference;
use crate::support::wait::comes_true;

/// The members stop in turn, so the last one has the longest log, and sends its store to the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn of_go_members_that_differed_only_the_odd_one_stops_whatever_its_log() {
    for odd in [0, 2] {
        let mut cluster = go_cluster(&reference::patched(), plan()).await;
        put(&cluster.client(0), "k", "original-value").await;
        cluster.same_everywhere().await;
        cluster.stop(0);
        write(&mut cluster.retrying_client(1), "later").await;
        cluster.same_everywhere().await;
        (1..3).for_each(|member| cluster.stop(member));
        let file = cluster.members[odd].data().join("member/snap/db");
        let mut bytes = fs::read(&file).unwrap();
        while let Some(at) = bytes.windows(14).position(|window| window == b"original-value") {
            bytes[at..at + 14].copy_from_slice(b"modified-value");
        }
        fs::write(file, bytes).unwrap();

        (0..3).for_each(|member| cluster.launch(member));
        let log = refusal(&mut cluster.members[odd]);
        assert_says(&log, "differs from a majority of the cluster");
        assert!(!log.contains("ready to serve client requests"), "{log}");
        for member in (0..3).filter(|member| *member != odd) {
            let client = cluster.client(member);
            let value = comes_true("a read", async || try_get(&client, "k").await.ok()).await;
            assert_eq!(value.as_deref(), Some("original-value"));
        }
    }
}

/// Runs `script` on etcd 3.3, and restarts the member `odd`, which applies it once more.
async fn after_a_replay(script: &str, odd: usize) -> OldCluster {
    let mut old = OldCluster::start(&reference::oldest(), 3, &[]).await;
    old.ctl(0, "put k v");
    script.split(';').for_each(|line| drop(old.ctl(0, line)));
    old.wait_ready().await;
    old.cluster.stop(odd);
    old.launch_go(odd);
    old.wait_ready().await;
    old.ctl(0, "put k w");
    old.wait_ready().await;
    old
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn members_with_different_auth_revisions_apply_the_same_writes() {
    let script =
        "user add root:pw;user grant-role root root;role add r;role grant-permission r read c";
    let mut old = after_a_replay(script, 1).await;
    // With equal logs, no member gets the store of another.
    old.kill_all();
    old.start_ours().await;
    old.ctl(0, "auth enable");
    for member in old.all() {
        assert_eq!(old.ctl(member, &format!("put by {member} --user=root:pw")), "OK\n");
        for other in old.all() {
            assert_eq!(old.ctl(other, "get by --user=root:pw"), format!("by\n{member}\n"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_role_that_only_a_replay_has_granted_is_gone_once_its_member_rejoins() {
    let mut old = after_a_replay("user add u:pw;user grant-role u r;role add r", 2).await;
    let expected = old.ctl(0, "user get u");
    assert_ne!(old.ctl(2, "user get u"), expected);
    old.kill_all();
    old.all().for_each(|member| old.cluster.launch_with(member, &["--auto-rejoin"]));
    comes_true("the odd member to serve", async || {
        if old.cluster.members[2].has_ended() {
            assert_says(&refusal(&mut old.cluster.members[2]), "differs from a majority");
            old.cluster.launch_with(2, &["--auto-rejoin"]);
        }
        try_get(&old.cluster.client(2), "k").await.ok()
    })
    .await;
    old.all().for_each(|member| assert_eq!(old.ctl(member, "user get u"), expected));
}
