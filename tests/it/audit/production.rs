//! The audit log of a cluster as it is deployed.

use std::fs;

use etcd::client::Client;
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use serde_json::{Value, json};

use super::rotation::rotate;
use super::{LOG, TO_FILE, anchor, keys, line, matching, verdict, verify};
use crate::support::cluster::{Cluster, Plan, requests};
use crate::support::session;
use crate::support::wait::comes_true;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_acknowledged_write_is_in_a_log_after_all_members_are_killed() {
    let plan = Plan::production().flags(&[TO_FILE, "--audit-log-mode=refuse"]);
    let mut cluster = Cluster::start(plan).await;
    let logs: Vec<_> = cluster.members.iter().map(|member| member.home().join(LOG)).collect();
    let root = cluster.client(0);
    comes_true("a put", async || {
        requests::try_put(&root, session::put_request("r", "v")).await.ok()
    })
    .await;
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
            let request = session::put_request(&key, "v");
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_is_traced_across_logrotate_and_an_edit_after_a_kill_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let policy = dir.path().join("policy.yml");
    fs::write(&policy, r#"rules: [{record: True, users: ["*"], prefixes: ["/secrets/*"]}]"#)
        .unwrap();
    let policy = format!("--audit-log-policy-file={}", policy.display());
    let mut cluster = Cluster::start(Plan::production().flags(&[TO_FILE, &policy])).await;
    let member = cluster.follower().await;
    let log = cluster.members[member].home().join(LOG);
    let root = cluster.client(member);
    let granted = cluster.etcdctl(member, &["lease", "grant", "3600"]);
    let id = granted.split(' ').nth(1).unwrap();
    let lease = i64::from_str_radix(id, 16).unwrap();
    let put = Request::RequestPut(PutRequest { lease, ..session::put_request("/secrets/a", "v") });
    let txn = TxnRequest { success: vec![RequestOp { request: Some(put) }], ..Default::default() };
    comes_true("a transaction", async || root.kv().txn(txn.clone()).await.ok()).await;
    assert_eq!(line(&log, &json!({"method": "Txn", "result": "OK"}))["keys"][0]["lease"], id);
    cluster.etcdctl(member, &["lease", "revoke", id]);
    let deleted = line(&log, &json!({"keys": keys("delete", "/secrets/a"), "lease": id}));
    assert_eq!((&deleted["user"], &deleted["certificate"]), (&json!("root"), &json!("root")));

    cluster.stop(member);
    let yesterday = anchor(&verify(&log));
    rotate(&log, "audit.log.1.gz");
    cluster.launch(member);
    cluster.wait_ready(member).await;
    cluster.etcdctl(member, &["put", "/secrets/last", "v"]);
    line(&log, &json!({"keys": keys("put", "/secrets/last"), "result": "OK"}));
    cluster.kill(member);
    let (code, text) = verdict(&log, &[&yesterday]);
    assert!(code == 0 && text.contains("the chain is intact"), "{text}");

    fs::write(&log, fs::read_to_string(&log).unwrap().replace("/last", "/else")).unwrap();
    cluster.launch(member);
    cluster.wait_ready(member).await;
    cluster.stop(member);
    let (code, text) = verdict(&log, &[]);
    assert!(code == 1 && text.contains("was changed"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_whose_audit_output_fails_refuses_requests_and_is_healthy() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("socket");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    let receiver = socket.try_clone().unwrap();
    let reading = std::thread::spawn(move || while receiver.recv(&mut [0; 1024]).unwrap() > 0 {});
    let output = format!("--audit-log-output=syslog:{}", path.display());
    let plan = Plan::production().flags(&[&output, "--audit-log-mode=refuse"]);
    let cluster = Cluster::start(plan).await;
    socket.shutdown(std::net::Shutdown::Read).unwrap();
    reading.join().unwrap();
    cluster.etcdctl(0, &["endpoint", "health", "--cluster"]);
    let refused = cluster.client(0).kv().put(session::put_request("k", "v")).await.unwrap_err();
    assert!(refused.message().contains("audit log cannot be written"), "{refused}");
}
