//! Members that do not know each other's addresses meet at another etcd.

use crate::client_of;
use crate::support::cluster::Cluster;
use crate::support::cluster::requests::put;
use crate::support::server::{Kind, Server};
use crate::three_members;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_form_a_cluster_from_a_token() {
    let registry = Server::start(&Kind::Ours);
    put(&client_of(&registry.url(), None), "/_etcd/registry/token/_config/size", "3").await;

    let mut cluster = Cluster::found(three_members());
    for member in 0..3 {
        cluster.members[member].bootstrap = vec![
            "--discovery-token=token".to_owned(),
            format!("--discovery-endpoints={}", registry.url()),
        ];
        cluster.launch(member);
    }
    for member in 0..3 {
        cluster.wait_ready(member).await;
        assert_eq!(cluster.list(member).await.len(), 3);
    }
}
