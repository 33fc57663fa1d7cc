//! Pings of gRPC clients, sent by a bare HTTP/2 client: who is sent away, and in which words. Played on
//! real etcd as well where there is one.

use crate::support::bare_http2::Bare;
use crate::support::pki::Pki;
use crate::support::reference;
use crate::support::server::{Kind, Server};

/// Ours, and real etcd where there is one.
fn both() -> Vec<Kind> {
    std::iter::once(Kind::Ours).chain(reference::optional().map(Kind::Reference)).collect()
}

const TOO_MANY: &str = "code 11 too_many_pings";

#[tokio::test]
async fn whoever_pings_too_often_is_sent_away() {
    for kind in both() {
        let server = Server::start(&kind);
        let idle = Bare::connect(&server.url(), None).await.ping_on(false).await;
        assert_eq!(idle, Some(format!("stream 0 {TOO_MANY}")), "{kind:?}");
        let mut watching = Bare::connect(&server.url(), None).await;
        watching.call("/etcdserverpb.Watch/Watch").await;
        assert_eq!(watching.ping_on(false).await, Some(format!("stream 1 {TOO_MANY}")), "{kind:?}");
        let reading = Bare::connect(&server.url(), None).await.ping_on(true).await;
        assert_eq!(reading, None, "{kind:?}: answers between the pings forgive them");
    }
}

#[tokio::test]
async fn the_interval_is_the_flags() {
    for kind in both() {
        let server = Server::start_with(&kind, "http", &["--grpc-keepalive-min-time=1ns"]);
        let mut watching = Bare::connect(&server.url(), None).await;
        watching.call("/etcdserverpb.Watch/Watch").await;
        assert_eq!(watching.ping_on(false).await, None, "{kind:?}");
        let idle = Bare::connect(&server.url(), None).await.ping_on(false).await;
        assert!(idle.is_some(), "{kind:?}: without a request there is nothing to keep alive");
    }
}

#[tokio::test]
async fn encrypted_connections_may_ping_where_http_is_served_too() {
    let pki = Pki::new();
    for kind in both() {
        let mut flags = pki.server_flags();
        let flag = |flags: &[String]| -> Server {
            let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
            Server::start_with(&kind, "https", &flags)
        };
        let shared = flag(&flags);
        assert_eq!(
            Bare::connect(&shared.url(), Some(&pki)).await.ping_on(false).await,
            None,
            "{kind:?}"
        );
        flags.push("--listen-client-http-urls=http://localhost:0".into());
        let alone = flag(&flags);
        let sent_away = Bare::connect(&alone.url(), Some(&pki)).await.ping_on(false).await;
        assert_eq!(sent_away, Some(format!("stream 0 {TOO_MANY}")), "{kind:?}");
    }
}
