//! Writes that a follower forwards to the leader over connections that break.

use std::cell::Cell;

use crate::support::cluster::requests::{local, one, put, range};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::comes_true;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_whose_request_or_response_is_lost_between_members_is_applied_once() {
    let cluster = Cluster::start(Plan::production()).await;
    for (key, is_delivered) in [("request", false), ("response", true)] {
        let leader = cluster.leader().await;
        let follower = (leader + 1) % 3;
        let client = cluster.client(follower);
        // A cut would keep the follower from connecting.
        put(&client, "connected", "1").await;
        let (from, to) = if is_delivered { (leader, follower) } else { (follower, leader) };
        cluster.network().cut(from, to);
        let is_written = Cell::new(false);
        let write = async {
            let revision = put(&client, key, "1").await;
            is_written.set(true);
            revision
        };
        let fault = async {
            let is_held_back = async || {
                let has_come_far = if is_delivered {
                    local(&cluster.members[leader].client, one(key)).await.count > 0
                } else {
                    cluster.metric(follower, "etcd_server_proposals_pending") > Some(0.0)
                };
                // After a change of leader the cut holds nothing back, and the write may be done.
                (has_come_far || is_written.get()).then_some(())
            };
            comes_true("the write to reach the cut", is_held_back).await;
            cluster.network().break_connections();
            cluster.network().heal();
        };
        let (revision, ()) = tokio::join!(write, fault);
        let stored = &range(&client, one(key)).await.kvs[0];
        assert_eq!((stored.version, stored.mod_revision), (1, revision), "{key}");
    }
    cluster.same_everywhere().await;
}
