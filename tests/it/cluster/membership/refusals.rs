//! Membership changes that are refused because they are invalid or would cost the quorum.

use tonic::Code;

use super::{etcd_error, promote, remove, remove_with_retries};
use crate::support::cluster::requests::{put, refusal};
use crate::support::cluster::{Cluster, Plan, add};
use crate::support::wait::comes_true;

/// etcd returns this error with the code Unknown; clients match the text.
const NOT_ENOUGH: &str = "re-configuration failed due to not enough started members";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_membership_changes_are_refused() {
    let cluster = Cluster::start(Plan::of(3)).await;
    let client = cluster.client(0);
    let listed = cluster.list(0).await;
    let bad = etcd_error(Code::InvalidArgument, "given member URLs are invalid");
    let wrong: [&[&str]; 5] = [
        &[],
        &["127.0.0.1:2380"],
        &["http://127.0.0.1"],
        &["ftp://127.0.0.1:2380"],
        &["http://127.0.0.1:2380/path"],
    ];
    for urls in wrong {
        assert_eq!(refusal(add(&client, urls, false).await), bad, "{urls:?}");
    }
    let taken = cluster.members[2].peer_url();
    let exists = etcd_error(Code::FailedPrecondition, "Peer URLs already exists");
    for is_learner in [false, true] {
        comes_true("the cluster to be quiet long enough", async || {
            let response = refusal(add(&client, &[&taken], is_learner).await);
            if response.1 == "etcdserver: unhealthy cluster" {
                return None;
            }
            assert_eq!(response, exists);
            Some(())
        })
        .await;
    }
    let voter = cluster.id(1).await;
    let refused = etcd_error(Code::FailedPrecondition, "can only promote a learner member");
    assert_eq!(refusal(promote(&client, voter).await), refused);
    assert_eq!(cluster.list(0).await, listed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_member_stays() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let refused = remove(&cluster.client(0), cluster.id(0).await).await;
    assert_eq!(refusal(refused), etcd_error(Code::Unknown, NOT_ENOUGH));
    put(&cluster.members[0].client, "still", "here").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_added_one_after_the_other_is_there() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let second = cluster.add(0, false).await;
    // One of two members is no quorum, so nothing commits before the second has started.
    let client = cluster.client(0);
    let refused = add(&client, &["http://127.0.0.1:1"], false).await;
    assert_eq!(refusal(refused), etcd_error(Code::Unknown, NOT_ENOUGH));
    cluster.restart(second.node).await;
    put(&cluster.members[second.node].client, "two", "1").await;
    let third = cluster.add(second.node, false).await;
    // Two of three members have started, but a fourth would need three.
    let refused = comes_true("the cluster to be quiet long enough", async || {
        let response = refusal(add(&client, &["http://127.0.0.1:1"], false).await);
        (response.1 != "etcdserver: unhealthy cluster").then_some(response)
    })
    .await;
    assert_eq!(refused, etcd_error(Code::Unknown, NOT_ENOUGH));
    // A member that never started can be removed.
    assert_eq!(remove_with_retries(&cluster, 0, third.id).await.len(), 2);
    put(&cluster.members[0].client, "still two", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_member_away_nobody_is_added_and_only_that_one_may_go() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let away = cluster.follower().await;
    let id = cluster.id(away).await;
    let kept = cluster.id(3 - leader - away).await;
    let client = cluster.client(leader);
    // Add and remove a learner, which waits until all members have been connected for long enough.
    let fourth = cluster.add(leader, true).await;
    remove_with_retries(&cluster, leader, fourth.id).await;
    cluster.kill(away);
    let unhealthy = etcd_error(Code::Unavailable, "unhealthy cluster");
    // A duplicate peer URL is always refused, so this probe changes nothing.
    let taken = cluster.members[leader].peer_url();
    comes_true("the member to be missed", async || {
        (refusal(add(&client, &[&taken], false).await) == unhealthy).then_some(())
    })
    .await;
    assert_eq!(refusal(remove(&client, kept).await), unhealthy);
    for is_learner in [false, true] {
        let refused = add(&client, &["http://127.0.0.1:1"], is_learner).await;
        assert_eq!(refusal(refused), unhealthy);
    }
    assert_eq!(remove_with_retries(&cluster, leader, id).await.len(), 2);
    put(&client, "two of two", "1").await;
}

/// A fifth voter is added while one of four is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_strict_check_what_is_possible_is_done() {
    let mut cluster = Cluster::start(Plan::of(4).flags(&["--strict-reconfig-check=false"])).await;
    let away = cluster.follower().await;
    let leader = cluster.leader().await;
    let local = cluster.id(leader).await;
    let remote = cluster.id(away).await;
    cluster.kill(away);
    let connected =
        format!(r#"etcd_network_active_peers{{Local="{local:x}",Remote="{remote:x}"}}"#);
    comes_true("the leader to miss it", async || {
        cluster.metric(leader, &connected).filter(|connected| *connected == 0.0)
    })
    .await;
    let new = cluster.prepare();
    let client = cluster.client(leader);
    let url = cluster.members[new].peer_url();
    let added = add(&client, &[&url], false).await.unwrap();
    assert_eq!(added.members.len(), 5);
    cluster.joins(new, &added.members);
    cluster.restart(new).await;
    // The new member's vote counts: with it, three of five members serve without the old leader.
    cluster.kill(leader);
    cluster.leader().await;
    put(&cluster.members[new].client, "three of five", "1").await;
    cluster.same_everywhere().await;
}
