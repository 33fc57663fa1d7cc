//! Nothing that the proxy shares takes one user past the audit log or a limit, or stalls another.

use etcd::client::Client;
use etcd::proto::etcdserverpb::WatchCreateRequest;
use etcd::proto::load::subject::Kind as Named;
use etcd::proto::load::{Limit, LimitDeleteRequest, LimitSetRequest, Subject};
use serde_json::json;

use super::users::{enable_with, read, user, watch};
use crate::audit;
use crate::support::proxy::{Proxy, client};
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::{comes_true, within};

const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total";

/// A member with an audit log and the users alice and bob, a proxy before it, and a client as root.
async fn start() -> (Server, Proxy, Client) {
    let flags = ["--bcrypt-cost=4", "--audit-log-output=audit/audit.log"];
    let server = Server::start_with(&Kind::Ours, "http", &flags);
    enable_with(&client(server.address()).await, &["alice", "bob"]).await;
    let proxy = Proxy::before(&server);
    let root = user("root", server.address()).await;
    (server, proxy, root)
}

fn alice() -> Option<Subject> {
    Some(Subject { kind: Some(Named::User("alice".to_owned())) })
}

/// Gives alice a rate at which one large value puts her in debt for hours.
async fn limit_alice(root: &Client) {
    let limit = Limit { subject: alice(), bytes_per_second: 100, ..Limit::default() };
    root.load().limit_set(LimitSetRequest { limit: Some(limit) }).await.unwrap();
}

async fn free_alice(root: &Client) {
    root.load().limit_delete(LimitDeleteRequest { subject: alice() }).await.unwrap();
}

async fn put_large(root: &Client) {
    root.kv().put(put_request("k", &"v".repeat(900_000))).await.unwrap();
}

async fn next_length(watch: &mut WatchSession) -> usize {
    watch.next().await.events[0].kv.as_ref().unwrap().value.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_are_shared_within_one_user_only() {
    for order in [["alice", "bob"], ["bob", "alice"]] {
        let (server, proxy, root) = start().await;
        let mut watches = Vec::new();
        // Each watcher has a login, and so a token, of its own.
        for name in [order, order].concat() {
            watches.push((name, watch(&user(name, &proxy.address).await).await.0));
            let line = json!({"user": name, "keys": [{"op": "watch", "key": "k"}]});
            audit::line(&server.home().join("audit/audit.log"), &line);
        }
        limit_alice(&root).await;
        put_large(&root).await;
        for (_, watch) in &mut watches {
            assert_eq!(next_length(watch).await, 900_000);
        }
        assert_eq!(server.metric(WATCHERS), 2.0);
        root.kv().put(put_request("k", "v")).await.unwrap();
        let (mut of_alice, mut of_bob): (Vec<_>, Vec<_>) =
            watches.into_iter().partition(|(name, _)| *name == "alice");
        for (_, watch) in &mut of_bob {
            assert_eq!(next_length(watch).await, 1);
        }
        assert!(of_alice[0].1.silent_for(std::time::Duration::from_millis(200)).await);
        free_alice(&root).await;
        for (_, watch) in &mut of_alice {
            assert_eq!(next_length(watch).await, 1);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_over_the_limit_gets_no_stale_read_and_delays_no_watch_of_another() {
    let (server, proxy, root) = start().await;
    let alice = user("alice", &proxy.address).await;
    let bob = user("bob", &proxy.address).await;
    put_large(&root).await;
    limit_alice(&root).await;
    alice.kv().range(read()).await.unwrap();

    let mut waiting = WatchSession::over(&alice);
    for number in 0..40 {
        let key = format!("k{number}").into();
        waiting.send(opening(WatchCreateRequest { key, ..WatchCreateRequest::default() })).await;
    }
    let refusals = "etcd_rs_limit_rate_exceeded_total{action=\"refused\"";
    let is_refused = async || {
        // The requests are sent only while the session is polled.
        assert!(waiting.silent_for(std::time::Duration::from_millis(10)).await);
        (server.metric(refusals) >= 40.0).then_some(())
    };
    comes_true("refused permission checks", is_refused).await;
    assert_eq!(watch(&bob).await.1, "");

    let refused = comes_true("a refusal", async || alice.kv().range(read()).await.err()).await;
    assert!(refused.message().contains("rate limit exceeded for user alice"), "{refused}");
    free_alice(&root).await;
    for _ in 0..40 {
        let created = within("a watcher", waiting.receive()).await.unwrap();
        assert!(created.created && !created.canceled, "{created:?}");
    }
}
