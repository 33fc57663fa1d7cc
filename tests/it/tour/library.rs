//! A Rust program can run a member inside its own process.

use etcd::config;
use etcd::server::Embedded;

use crate::client_of;
use crate::support::cluster::requests::{get, put};
use crate::support::cluster::{Cluster, Plan};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_embedded_member_takes_the_flags_of_the_server() {
    let cluster = Cluster::found(Plan::of(1).steady());
    let flags = cluster.members[0].arguments(&[]);
    let loaded = config::load(&flags, []).unwrap_or_else(|exit| panic!("{}", exit.stderr));
    let member = Embedded::start(&loaded).await.unwrap();

    let client = client_of(&cluster.members[0].client_url(), None);
    put(&client, "colour", "blue").await;
    assert_eq!(get(&client, "colour").await.as_deref(), Some("blue"));
    member.stop().await;
}
