//! Repairs through a peer port that verifies nobody, and their audit lines.

use serde_json::{Value, json};

use super::{NO_RECONFIG_CHECK, logs};
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::http;
use crate::support::wait::eventually;

const FLAGS: [&str; 4] =
    ["--auto-rejoin", "--audit-log-output=audit.log", "--bcrypt-cost=4", NO_RECONFIG_CHECK];

fn standing(cluster: &Cluster, member: usize) -> etcd::lifecycle::Standing {
    let address = cluster.members[member].peer_url().replace("http://", "");
    serde_json::from_str(&http::request(&address, "GET", "/members/standing").body).unwrap()
}

fn repair(cluster: &Cluster, member: usize, step: &Value) -> String {
    let own = standing(cluster, member);
    let request =
        json!({"cluster": own.cluster, "history": own.lineage.history.id(), "step": step});
    let address = cluster.members[member].peer_url().replace("http://", "");
    http::post(&address, "/members/repair", &[], &request.to_string()).body
}

/// Waits until some member has recorded this method, action and result.
fn audited(cluster: &Cluster, wanted: [&str; 3]) -> Value {
    eventually(&format!("the audit line {wanted:?}"), || {
        cluster.members.iter().find_map(|member| {
            let text = std::fs::read_to_string(member.home().join("audit.log")).ok()?;
            let mut lines =
                text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.find(|line| {
                ["method", "action", "result"].map(|name| line[name].as_str()) == wanted.map(Some)
            })
        })
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_users_a_stranger_only_replaces_a_silent_voter_at_its_url() {
    let mut cluster = Cluster::start(Plan::of(3).flags(&FLAGS)).await;
    logs(&cluster, 0, "this peer port does not verify certificates");
    let leader = cluster.leader().await;
    let lost = (leader + 1) % 3;
    let id = cluster.id(lost).await;
    let learner = cluster.add(leader, true).await.id;
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        cluster.etcdctl(leader, &line.split(' ').collect::<Vec<_>>());
    }
    let listed = cluster.members[lost].peer_url();
    let in_place = json!({"replace": {"id": id, "peer_urls": [listed]}});
    assert!(repair(&cluster, leader, &in_place).contains("still responds"));
    cluster.kill(lost);
    let before = standing(&cluster, leader).members;
    let other = format!("http://{}", address::reserve());
    for (action, fields) in [
        ("add_learner", json!({"peer_urls": [other]})),
        ("replace", json!({"id": id, "peer_urls": [other]})),
        ("replace", json!({"id": id, "peer_urls": [listed, other]})),
        ("update", json!({"id": id, "peer_urls": [other]})),
        ("remove", json!({"id": id})),
        ("promote_later", json!({"id": learner})),
    ] {
        let response = repair(&cluster, leader, &json!({action: fields}));
        assert!(response.contains("verifies no certificates"), "{action}: {response}");
        audited(&cluster, ["Repair", action, "Refused"]);
    }
    assert_eq!(standing(&cluster, leader).members, before);
    cluster.etcdctl(leader, &["--user=root:pw", "member", "remove", &format!("{learner:x}")]);

    // The machine is interrupted after its first step, and goes on by itself.
    let new = eventually("the replacement", || {
        serde_json::from_str::<Value>(&repair(&cluster, leader, &in_place)).unwrap()["Ok"].as_u64()
    });
    assert_eq!(audited(&cluster, ["Repair", "replace", "OK"])["target_member"], format!("{id:x}"));
    assert!(repair(&cluster, leader, &json!({"promote_later": {"id": new}})).contains("Ok"));
    cluster.members[lost].wipe();
    cluster.launch(lost);
    eventually("the new voter", || {
        standing(&cluster, leader).members.into_iter().find(|it| it.id == new && !it.is_learner)
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_is_audited_where_it_arrives_and_at_the_leader() {
    let cluster = Cluster::start(Plan::of(2).steady().flags(&FLAGS)).await;
    let follower = cluster.follower().await;
    let url = format!("http://{}", address::reserve());
    let response = repair(&cluster, follower, &json!({"add_learner": {"peer_urls": [url]}}));
    assert!(response.contains("Ok"), "{response}");
    let arrived = audited(&cluster, ["Repair", "add_learner", "OK"]);
    assert!(arrived["api"] == "peer" && arrived["peer_urls"] == url, "{arrived}");
    assert!(arrived["address"].as_str().unwrap().starts_with("127."), "{arrived}");
    let forwarded = audited(&cluster, ["ChangeMembers", "add_learner", "OK"]);
    assert_eq!(forwarded["from_member"], format!("{:x}", cluster.id(follower).await));
}
