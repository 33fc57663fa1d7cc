//! `--experimental-leasing-prefix`, and the call log.

use etcd::client::Client;
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp,
    ResponseHeader, TxnRequest,
};
use futures::future::join_all;

use crate::cluster::renewals::distant;
use crate::support::cluster::{Plan, requests};
use crate::support::process::Process;
use crate::support::proxy::{Proxy, client};
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::put_request;
use crate::support::wait::{comes_true, within};

const FLAG: &str = "--experimental-leasing-prefix=owned/";

async fn value(client: &Client, key: &str) -> Option<String> {
    requests::value(&requests::rpc(client.kv().range(requests::one(key))).await.unwrap())
}

async fn revision(client: &Client) -> i64 {
    let header: Option<ResponseHeader> =
        client.kv().range(requests::one("nothing")).await.unwrap().into_inner().header;
    header.unwrap().revision
}

/// Reads a key until the proxy owns it.
async fn own(near: &Client, far: &Client, key: &str) {
    comes_true("an owned key", async || {
        value(near, key).await;
        value(far, &format!("owned/{key}")).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owned_key_is_read_without_the_cluster_and_given_up_to_writers() {
    for kind in Kind::available() {
        let mut server = Server::start(&kind);
        let far = client(server.address()).await;
        let proxies = [(); 2].map(|()| Proxy::start(server.address(), &[FLAG]));
        let [one, other] = [proxies[0].client().await, proxies[1].client().await];
        for number in 0..20 {
            let text = number.to_string();
            own(&one, &far, "k").await;
            other.kv().put(put_request("k", &text)).await.unwrap();
            assert_eq!(value(&one, "k").await, Some(text.clone()));
            let text = format!("again {text}");
            one.kv().put(put_request("k", &text)).await.unwrap();
            assert_eq!(value(&one, "k").await.as_ref(), Some(&text));
            assert_eq!(value(&other, "k").await.as_ref(), Some(&text));
        }
        own(&one, &far, "k").await;
        let deleted =
            DeleteRangeRequest { key: "a".into(), range_end: "z".into(), ..Default::default() };
        let delete = RequestOp { request: Some(Request::RequestDeleteRange(deleted)) };
        let txn = TxnRequest { success: vec![delete], ..TxnRequest::default() };
        assert!(within("a transaction", other.kv().txn(txn)).await.unwrap().into_inner().succeeded);
        assert_eq!(value(&one, "k").await, None);
        one.kv().put(put_request("k", "last")).await.unwrap();
        own(&one, &far, "k").await;
        assert_eq!(value(&one, "k").await.as_deref(), Some("last"));
        let before = revision(&far).await;
        for _ in 0..10 {
            assert_eq!(value(&one, "k").await.as_deref(), Some("last"));
        }
        assert_eq!(revision(&far).await, before);
        server.process.kill();
        assert_eq!(value(&one, "k").await.as_deref(), Some("last"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owned_key_goes_with_its_lease() {
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::start(server.address(), &[FLAG]);
    let near = proxy.client().await;
    let far = client(server.address()).await;
    // The first put precedes the proxy's ownership of the key; the second follows it.
    for id in [1, 2] {
        far.lease().lease_grant(LeaseGrantRequest { ttl: 600, id }).await.unwrap();
        near.kv().put(PutRequest { lease: id, ..put_request("k", "v") }).await.unwrap();
        own(&near, &far, "k").await;
        assert_eq!(value(&near, "k").await.as_deref(), Some("v"));
        far.lease().lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
        assert_eq!(value(&near, "k").await, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn keys_change_hands_between_our_proxy_and_etcds() {
    let dir = reference::folder();
    let server = Server::start(&Kind::Reference(dir.clone()));
    let own_address = crate::support::cluster::address::reserve().to_string();
    let mut command = std::process::Command::new(dir.join("etcd"));
    let home = tempfile::tempdir().unwrap();
    command.current_dir(home.path()).args(["grpc-proxy", "start", FLAG]);
    command.arg(format!("--listen-addr={own_address}"));
    command.arg(format!("--endpoints={}", server.address()));
    let mut process = Process::start(&mut command);
    process.wait_line("etcd's proxy", |line| line.contains("started gRPC proxy").then_some(()));
    let ours = Proxy::start(server.address(), &[FLAG]);
    let [one, other] = [ours.client().await, client(&own_address).await];
    for number in 0..5 {
        for (writer, reader) in [(&one, &other), (&other, &one)] {
            let text = number.to_string();
            value(reader, "k").await;
            within("a put", writer.kv().put(put_request("k", &text))).await.unwrap();
            assert_eq!(value(reader, "k").await, Some(text));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_logging_logs_every_call_without_values() {
    let server = Server::start(&Kind::Ours);
    let mut proxy = Proxy::start(
        server.address(),
        &["--experimental-enable-grpc-logging", "--experimental-serializable-ordering"],
    );
    let client = proxy.client().await;
    client.kv().put(put_request("k", "secret")).await.unwrap();
    let read = RangeRequest { serializable: true, ..requests::one("k") };
    assert_eq!(client.kv().range(read).await.unwrap().into_inner().count, 1);
    for (message, method) in [("gRPC request", "Put"), ("gRPC response", "Range")] {
        proxy.process.wait_line("a line", |line| {
            assert!(!line.contains("secret"), "{line}");
            let line: serde_json::Value = serde_json::from_str(line).ok()?;
            let is_meant = line["msg"] == message && line["method"].as_str()?.ends_with(method);
            is_meant.then_some(())
        });
    }
}

/// A member batches waiting requests into one Raft entry, so the number of entries counts round
/// trips.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_owned_keys_are_given_up_in_few_round_trips() {
    const KEYS: u64 = 200;
    let cluster = distant(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let url = cluster.members[leader].client_url();
    let far = cluster.client(leader);
    let proxies = [(); 2].map(|()| Proxy::start(&url, &[FLAG]));
    let [owner, other] = [proxies[0].client().await, proxies[1].client().await];
    for (prefix, writer) in [("a", &owner), ("b", &other)] {
        let keys: Vec<String> = (0..KEYS).map(|number| format!("{prefix}/{number}")).collect();
        join_all(keys.iter().map(|key| own(&owner, &far, key))).await;
        let before = cluster.log_index(leader).await;
        let key = format!("{prefix}/").into();
        let range_end = format!("{prefix}0").into();
        let delete = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        within("a delete", writer.kv().delete_range(delete)).await.unwrap();
        let entries = cluster.log_index(leader).await - before;
        assert!(entries < KEYS / 2, "{entries} entries for {KEYS} keys");
    }
}
