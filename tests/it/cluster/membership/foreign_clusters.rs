//! Members with another cluster token, and so another cluster ID.

use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::eventually;

/// Prepares a member that lists two of the cluster's members as its peers, under another token.
fn stranger(cluster: &mut Cluster, token: &str) -> usize {
    let node = cluster.prepare();
    let everybody = cluster.entries([0, 1, node]);
    cluster.members[node].bootstrap = vec![
        format!("--initial-cluster={everybody}"),
        format!("--initial-cluster-token={token}"),
        "--initial-cluster-state=new".to_owned(),
    ];
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_another_cluster_is_refused_and_causes_no_election() {
    let mut cluster = Cluster::start(Plan::of(3).steady().on_a_network()).await;
    put(&cluster.members[0].client, "ours", "1").await;
    let term = cluster.term().await;
    let listed = cluster.list(0).await;
    let stranger = stranger(&mut cluster, "another-token");
    cluster.launch(stranger);
    for (node, words) in [(0, "request cluster id mismatch"), (stranger, "cluster id mismatch")] {
        eventually("both sides to say why", || {
            let matches_line = |line: &String| line.to_lowercase().contains(words);
            cluster.members[node].output().iter().any(matches_line).then_some(())
        });
    }
    for member in &cluster.members[..3] {
        for round in 0..20 {
            put(&member.client, "ours", &round.to_string()).await;
        }
    }
    cluster.kill(stranger);
    assert_eq!(cluster.term().await, term);
    assert_eq!(cluster.list(0).await, listed);
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_token_makes_the_ids() {
    let mut seen = Vec::new();
    for token in ["first", "second"] {
        let cluster = Cluster::start(Plan::of(3).token(token)).await;
        let listed = cluster.list(0).await;
        for (node, member) in cluster.members.iter().enumerate() {
            let urls = [member.peer_url()];
            let id = etcd::types::ids::MemberId::derive(&urls, token, None);
            assert_eq!(cluster.id(node).await, id.0);
        }
        seen.push((listed, cluster.status(0).await.header.unwrap().cluster_id));
    }
    assert_ne!(seen[0].1, seen[1].1);
}
