//! What Helm charts and operators pass to etcd.

use super::Host;
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::CommandOutput;
use crate::support::server::{Kind, Server};

fn bracketed(url: &str) -> String {
    let (start, port) = url.rsplit_once(':').unwrap();
    format!("{}]:{port}", start.replace("://", "://["))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ipv4_address_may_be_in_brackets_in_every_url() {
    let mut cluster = Cluster::found(Plan::of(3).with_mutual_tls());
    let entries: Vec<_> = cluster.members.iter().map(|member| bracketed(&member.entry())).collect();
    for index in 0..3 {
        let member = &mut cluster.members[index];
        let client = bracketed(&member.client_url());
        let peer = bracketed(&member.peer_url());
        // Both spellings of an address match.
        let advertised = if index == 0 { member.peer_url() } else { peer.clone() };
        member.bootstrap.extend([
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={advertised}"),
            format!("--initial-cluster={}", entries.join(",")),
        ]);
        cluster.launch(index);
    }
    for index in 0..3 {
        cluster.wait_ready(index).await;
    }
    let listed = cluster.etcdctl(0, &["member", "list"]);
    assert!(listed.contains(&bracketed(&cluster.members[1].peer_url())), "{listed}");
    cluster.etcdctl(0, &["endpoint", "status", "--cluster"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_data_starts_with_a_malformed_initial_cluster() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let member = cluster.follower().await;
    let id = cluster.id(member).await;
    cluster.kill(member);
    cluster.launch_with(member, &["--initial-cluster=m0"]);
    cluster.wait_ready(member).await;
    assert_eq!(cluster.id(member).await, id);
    let log = cluster.members[member].output().join("\n");
    assert!(log.contains("startup would fail if the data directory"), "{log}");
}

#[test]
fn a_member_without_data_refuses_a_malformed_initial_cluster() {
    let host = Host::new();
    for dir in ["data", "data/member"] {
        std::fs::create_dir(host.0.dir().join(dir)).unwrap();
        let mut command = host.0.daemon();
        let ended = CommandOutput::run(command.arg("--initial-cluster=default"));
        ended.assert(1, &["error setting up initial cluster"]);
        assert!(!ended.stderr.contains("couldn't find local name"), "{ended:?}");
    }
}

#[test]
fn the_gate_of_etcd_3_8_is_accepted() {
    let server =
        Server::start_with(&Kind::Ours, "http", &["--feature-gates=NonBlockingDefrag=true"]);
    assert_eq!(server.metric("etcd_server_feature_enabled{name=\"NonBlockingDefrag\""), 1.0);
}
