//! The audit log of a cluster as it is deployed.

use etcd::client::Client;
use serde_json::{Value, json};

use super::{LOG, TO_FILE, keys, line, matching, verify};
use crate::support::cluster::{Cluster, Plan, requests};
use crate::support::session;
use crate::support::wait::comes_true;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_acknowledged_write_is_in_a_log_after_all_members_are_killed() {
    let plan = Plan::production().flags(&[TO_FILE, "--audit-log-mode=refuse"]);
    let mut cluster = Cluster::start(plan).await;
    let logs: Vec<_> = cluster.members.iter().map(|member| member.home().join(LOG)).collect();
    let root = cluster.client(0);
    comes_true("a put", async || requests::try_put(&root, session::put("r", "v")).await.ok()).await;
    let by_root =
        line(&logs[0], &json!({"keys": keys("put", "r"), "user": "root", "result": "OK"}));
    assert!(by_root["subject"].as_str().unwrap().contains("CN=root"), "{by_root}");
    assert!(by_root["serial"].as_str().unwrap().len() > 8, "{by_root}");

    let mut client = cluster.retrying_client(0);
    let mut acknowledged = Vec::new();
    for number in 0..9 {
        client.switch_to(number % 3);
        let key = format!("k{number}");
        let write = |client: Client| {
            let request = session::put(&key, "v");
            async move { client.kv().put(request).await }
        };
        let revision = client.call(write).await.unwrap().header.unwrap().revision;
        acknowledged.push(json!({"keys": keys("put", &key), "user": "app", "revision": revision}));
    }
    (0..3).for_each(|member| cluster.kill(member));
    for wanted in &acknowledged {
        let found: Vec<Value> = logs.iter().flat_map(|log| matching(log, wanted)).collect();
        assert_eq!(found.len(), 1, "{wanted}");
    }
    (0..3).for_each(|member| cluster.launch(member));
    for (member, log) in logs.iter().enumerate() {
        cluster.wait_ready(member).await;
        let report = verify(log);
        assert_eq!((&report["first_seq"], &report["new_chains"]), (&json!(1), &json!(0)));
    }
}
