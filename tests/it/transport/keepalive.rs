//! The limit on the pings of gRPC clients, tested with a raw HTTP/2 client; also against real etcd
//! if it is available.

use crate::support::bare_http2::RawHttp2;
use crate::support::pki::Pki;
use crate::support::server::{Kind, Server};

const TOO_MANY: &str = "code 11 too_many_pings";

#[tokio::test]
async fn too_many_pings_cause_a_goaway() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let idle = RawHttp2::connect(&server.url(), None).await.ping_until_goaway(false).await;
        assert_eq!(idle, Some(format!("stream 0 {TOO_MANY}")), "{kind:?}");
        let mut watching = RawHttp2::connect(&server.url(), None).await;
        watching.call("/etcdserverpb.Watch/Watch").await;
        assert_eq!(
            watching.ping_until_goaway(false).await,
            Some(format!("stream 1 {TOO_MANY}")),
            "{kind:?}"
        );
        let reading = RawHttp2::connect(&server.url(), None).await.ping_until_goaway(true).await;
        assert_eq!(reading, None, "{kind:?}: answers between the pings forgive them");
        if kind == Kind::Ours {
            let closed = "etcd_rs_network_connections_closed_total{reason=\"pings\"}";
            assert_eq!(server.metric(closed), 2.0);
        }
    }
}

#[tokio::test]
async fn grpc_keepalive_min_time_sets_the_ping_interval() {
    for kind in Kind::available() {
        let server = Server::start_with(&kind, "http", &["--grpc-keepalive-min-time=1ns"]);
        let mut watching = RawHttp2::connect(&server.url(), None).await;
        watching.call("/etcdserverpb.Watch/Watch").await;
        assert_eq!(watching.ping_until_goaway(false).await, None, "{kind:?}");
        let idle = RawHttp2::connect(&server.url(), None).await.ping_until_goaway(false).await;
        assert!(idle.is_some(), "{kind:?}: without a request there is nothing to keep alive");
    }
}

#[tokio::test]
async fn encrypted_connections_may_ping_where_http_is_served_too() {
    let pki = Pki::new();
    for kind in Kind::available() {
        let mut flags = pki.server_flags();
        let flag = |flags: &[String]| -> Server {
            let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
            Server::start_with(&kind, "https", &flags)
        };
        let shared = flag(&flags);
        assert_eq!(
            RawHttp2::connect(&shared.url(), Some(&pki)).await.ping_until_goaway(false).await,
            None,
            "{kind:?}"
        );
        flags.push("--listen-client-http-urls=http://localhost:0".into());
        let alone = flag(&flags);
        let sent_away =
            RawHttp2::connect(&alone.url(), Some(&pki)).await.ping_until_goaway(false).await;
        assert_eq!(sent_away, Some(format!("stream 0 {TOO_MANY}")), "{kind:?}");
    }
}
