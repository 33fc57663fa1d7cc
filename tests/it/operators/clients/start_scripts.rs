//! Bitnami's image starts a member on its old data, and reads in the log whether it still belongs to the cluster.

use etcd::proto::etcdserverpb::MemberRemoveRequest;

use crate::support::cluster::requests::rpc;
use crate::support::cluster::{Cluster, Plan, accepted, add};
use crate::support::wait::{comes_true, eventually};

const ACCEPTED: &str = "established TCP streaming connection with remote peer";
const REMOVED: &str = "the member has been permanently removed from the cluster";
const OTHER_MEMBER: &str = "ignored streaming request; ID mismatch";
const OTHER_CLUSTER: &str = r#""error":"cluster ID mismatch""#;

/// The first of the lines that the script waits for.
fn verdict(cluster: &Cluster, member: usize) -> &'static str {
    let awaited = [ACCEPTED, REMOVED, OTHER_MEMBER, OTHER_CLUSTER];
    eventually("a line that the script waits for", || {
        let output = cluster.members[member].output();
        output.iter().find_map(|line| awaited.into_iter().find(|text| line.contains(text)))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_member_logs_whether_it_was_removed_meanwhile() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let client = cluster.client(leader);
    let id = cluster.id(follower).await;
    cluster.kill(follower);
    cluster.launch(follower);
    assert_eq!(verdict(&cluster, follower), ACCEPTED);

    cluster.kill(follower);
    let others = cluster.running();
    comes_true("both others to know of the removal", async || {
        let _refused_or_done =
            rpc(client.cluster().member_remove(MemberRemoveRequest { id })).await;
        let lists = (cluster.own_list(others[0]).await, cluster.own_list(others[1]).await);
        (lists.0.len() == 2 && lists.1.len() == 2).then_some(())
    })
    .await;
    cluster.launch(follower);
    assert_eq!(verdict(&cluster, follower), REMOVED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_logs_that_the_others_are_of_another_cluster() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let stranger = cluster.prepare();
    cluster.members[stranger].bootstrap = vec![
        format!("--initial-cluster={}", cluster.entries([0, stranger])),
        "--initial-cluster-token=another".to_owned(),
    ];
    cluster.launch(stranger);
    assert_eq!(verdict(&cluster, stranger), OTHER_CLUSTER);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_logs_that_another_one_is_expected_at_its_address() {
    let mut cluster = Cluster::start(Plan::of(1).flags(&["--max-learners=2"])).await;
    // Two learners are announced, and the first one's data then runs at the address of the second.
    let first = cluster.add(0, true).await;
    cluster.restart(first.node).await;
    cluster.kill(first.node);
    let moved = cluster.members[first.node].move_peer_listener();
    let client = cluster.client(0);
    comes_true("a second learner", async || accepted(add(&client, &[&moved], true).await)).await;
    cluster.launch(first.node);
    eventually("the member to say so", || {
        let output = cluster.members[first.node].output();
        output.iter().any(|line| line.contains(OTHER_MEMBER)).then_some(())
    });
}
