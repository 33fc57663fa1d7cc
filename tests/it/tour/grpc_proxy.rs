//! The gRPC proxy serves etcd's API in front of a cluster.

use etcd::proto::etcdserverpb::WatchCreateRequest;

use crate::client_of;
use crate::support::cluster::requests::{get, put};
use crate::support::proxy::Proxy;
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening};

#[tokio::test]
async fn a_write_through_the_proxy_reaches_the_member_and_every_watcher() {
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::before(&server);
    let client = client_of(&proxy.address, None);
    let mut watches = [WatchSession::over(&client), WatchSession::over(&client)];
    for watch in &mut watches {
        watch
            .send(opening(WatchCreateRequest { key: "colour".into(), ..Default::default() }))
            .await;
        assert!(watch.next().await.created);
    }

    put(&client, "colour", "blue").await;
    assert_eq!(get(&client_of(&server.url(), None), "colour").await.as_deref(), Some("blue"));
    for watch in &mut watches {
        assert_eq!(watch.next().await.events.remove(0).kv.unwrap().value, "blue");
    }
}
