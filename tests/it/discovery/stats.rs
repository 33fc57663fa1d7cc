//! The v2 API's member list and statistics.

use serde_json::Value;

use crate::support::cluster::{Cluster, Plan};
use crate::support::http::{request, send_form};
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

fn get(address: &str, path: &str) -> Value {
    serde_json::from_str(&request(address, "GET", path).body).unwrap()
}

#[test]
#[ignore = "needs real etcd"]
fn members_and_statistics_have_the_fields_of_etcd() {
    let dir = reference::folder();
    let record = |kind: &Kind| {
        let server = Server::start_with(kind, "http", &["--enable-v2"]);
        let address = server.address();
        let fields = ["self", "leader", "store"].map(|name| {
            let response = get(address, &format!("/v2/stats/{name}"));
            response.as_object().unwrap().keys().cloned().collect::<Vec<_>>()
        });
        (fields, get(address, "/v2/members"), request(address, "GET", "/v2/machines").body)
    };
    assert_eq!(record(&Kind::Reference(dir)), record(&Kind::Ours));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_counts_its_followers_and_a_member_its_requests() {
    let mut cluster = Cluster::found(Plan::of(3).paced(100, 3_000));
    (0..3).for_each(|member| cluster.launch_with(member, &["--enable-v2"]));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    let leader = cluster.members[cluster.leader().await].client_address();
    let follower = cluster.members[cluster.follower().await].client_address();
    for status in [201, 412] {
        let created = send_form(&follower, "PUT", "/v2/keys/a?prevExist=false", "value=1&ttl=600");
        assert_eq!(created.status, status);
    }
    let store = get(&follower, "/v2/stats/store");
    assert!(store["createSuccess"] == 1 && store["createFail"] == 1 && store["setsSuccess"] == 0);
    send_form(&leader, "PUT", "/v2/keys/b", "value=1&ttl=1");
    eventually("the expiry", || {
        (get(&leader, "/v2/stats/store")["expireCount"] == 1).then_some(())
    });

    let own = get(&follower, "/v2/stats/self");
    let led = get(&leader, "/v2/stats/leader");
    assert_eq!(own["state"], "StateFollower");
    assert_eq!(own["leaderInfo"]["leader"], led["leader"]);
    assert!(own["recvAppendRequestCnt"].as_u64() > Some(0), "{own}");
    let counts = &led["followers"][own["id"].as_str().unwrap()]["counts"];
    assert!(counts["success"].as_u64() > Some(0), "{led}");
    assert_eq!(request(&follower, "GET", "/v2/stats/leader").status, 403);
}

#[test]
fn the_metrics_of_the_v2_store_always_exist_and_count() {
    const SERIES: [&str; 6] = [
        "reads_total{action=\"get\"}",
        "reads_total{action=\"getRecursive\"}",
        "writes_total{action=\"set\"}",
        "expires_total",
        "watch_requests_total",
        "watchers",
    ];
    let values =
        |server: &Server| SERIES.map(|name| server.metric(&format!("etcd_debugging_store_{name}")));
    assert_eq!(values(&Server::start(&Kind::Ours)), [0.0; 6]);
    let server = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    send_form(server.address(), "PUT", "/v2/keys/a", "value=1&ttl=1");
    for path in ["a", "missing", "?recursive=true", "a?wait=true&waitIndex=1"] {
        get(server.address(), &format!("/v2/keys/{path}"));
    }
    eventually("the expiry", || (values(&server) == [2.0, 1.0, 1.0, 1.0, 1.0, 0.0]).then_some(()));
}
