//! What a member reports while no write can commit.

use super::faults::others;
use crate::support::cluster::requests::try_get;
use crate::support::cluster::{Cluster, Plan};
use crate::support::http;
use crate::support::wait::comes_true;

async fn probe(cluster: &Cluster, member: usize, path: &'static str) -> http::HttpResponse {
    let address = cluster.members[member].http_address();
    tokio::task::spawn_blocking(move || http::request(&address, "GET", path)).await.unwrap()
}

/// The followers still confirm their leader, so reads succeed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_is_false_while_the_disks_of_a_quorum_hang() {
    let cluster = Cluster::start(Plan::production()).await;
    let leader = cluster.leader().await;
    let rules = |member: usize| cluster.members[member].home().join("rules");
    for follower in others(&cluster, leader) {
        std::fs::write(rules(follower), "sync .wal slow 10000").unwrap();
    }
    comes_true("a read", async || try_get(&cluster.members[leader].client, "x").await.ok()).await;
    let (health, ready) =
        tokio::join!(probe(&cluster, leader, "/health"), probe(&cluster, leader, "/readyz"));
    assert_eq!((health.status, ready.status), (503, 503), "{}{}", health.body, ready.body);
    for path in ["/livez", "/health?serializable=true", "/readyz?exclude=linearizable_read"] {
        assert_eq!(probe(&cluster, leader, path).await.status, 200, "{path}");
    }

    for follower in others(&cluster, leader) {
        std::fs::remove_file(rules(follower)).unwrap();
    }
    for member in 0..3 {
        let is_healthy = async || probe(&cluster, member, "/health").await.status == 200;
        comes_true("health", async || is_healthy().await.then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_quorum_keeps_warning_and_names_the_unreachable() {
    let mut cluster = Cluster::start(Plan::of(5)).await;
    let mut gone = Vec::new();
    let leader = cluster.leader().await;
    let followers = others(&cluster, leader);
    for member in &followers[1..] {
        gone.push(format!("{:x} (m{member} at ", cluster.id(*member).await));
    }
    let is_warning = |line: &String| {
        line.contains("\"warn\"")
            && line.contains("this member has no quorum")
            && gone.iter().all(|member| line.contains(member))
    };
    cluster.kill(followers[1]);
    cluster.kill(followers[2]);
    cluster.pause(followers[3]);
    for member in [leader, followers[0]] {
        let warnings = comes_true("a second warning", async || {
            let output = cluster.members[member].output();
            let warnings: Vec<String> = output.into_iter().filter(is_warning).collect();
            (warnings.len() >= 2).then_some(warnings)
        })
        .await;
        for alive in [leader, followers[0]] {
            assert!(!warnings[1].contains(&format!("(m{alive} at ")), "{}", warnings[1]);
        }
    }
}
