//! The proxy before a cluster as it is deployed.

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{LeaseGrantRequest, WatchCreateRequest};
use serde_json::json;

use super::identity::NO_LOGIN;
use super::users::read;
use crate::audit;
use crate::support::cluster::production::{APPLICATION, Login};
use crate::support::cluster::{Cluster, Plan, requests};
use crate::support::http;
use crate::support::proxy::{Proxy, client};
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::comes_true;

async fn watch_as(Login { name, password }: Login, proxy: &Proxy) -> WatchSession {
    let endpoints = vec![proxy.address.clone()];
    let user = Some((name.into(), password.into()));
    let options = Options { endpoints, user, ..Options::default() };
    comes_true("a watcher", async || {
        let mut watch = WatchSession::over(&Client::connect(&options).await.ok()?);
        watch.send(opening(WatchCreateRequest { key: "k".into(), ..Default::default() })).await;
        let created = watch.receive().await.ok()?;
        (!created.canceled).then_some(watch)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_production_each_client_of_the_proxy_is_its_own_user_and_health_takes_a_quorum() {
    let plan = Plan::production().flags(&["--audit-log-output=audit/audit.log"]);
    let mut cluster = Cluster::start(plan).await;
    let flags = cluster.proxy_flags();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let proxy = Proxy::start(&cluster.members[0].client_url(), &flags);

    let nobody = client(&proxy.address).await;
    let refusals = async || {
        let grant = nobody.lease().lease_grant(LeaseGrantRequest { ttl: 60, id: 0 }).await;
        let all = [grant.unwrap_err(), nobody.kv().range(read()).await.unwrap_err()];
        all.iter().all(|refused| refused.message().contains(NO_LOGIN)).then_some(())
    };
    comes_true("two refusals for lack of a login", refusals).await;

    let log = cluster.members[0].home().join("audit/audit.log");
    let mut watches = Vec::new();
    for login in [APPLICATION, Login { name: "root", password: "root-password" }] {
        watches.push(watch_as(login, &proxy).await);
        audit::line(&log, &json!({"user": login.name, "keys": [{"op": "watch", "key": "k"}]}));
    }
    let root = cluster.client(1);
    comes_true("a put", async || requests::try_put(&root, put_request("k", "v")).await.ok()).await;
    for watch in &mut watches {
        assert_eq!(watch.next().await.events[0].kv.as_ref().unwrap().value, "v");
    }

    let health = |path| http::request(&proxy.address, "GET", path).status;
    comes_true("health", async || (health("/health") == 200).then_some(())).await;
    (1..3).for_each(|member| cluster.kill(member));
    assert_eq!(["/health", "/proxy/health"].map(health), [503; 2]);
}
