//! With mutual TLS, each side accepts only a valid certificate from a CA that it trusts.

use crate::client_of;
use crate::support::cluster::requests::{get, one, put, rpc};
use crate::support::pki::Pki;
use crate::support::server::{Kind, Server};

#[tokio::test]
async fn the_server_refuses_a_missing_expired_or_foreign_certificate() {
    let pki = Pki::new();
    let server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let presenting = |name| client_of(&server.url(), Some(pki.client("ca.crt", name)));
    put(&presenting(Some("client")), "colour", "blue").await;

    for name in [None, Some("expired"), Some("unknown")] {
        assert!(rpc(presenting(name).kv().range(one("colour"))).await.is_err(), "{name:?}");
    }
    assert_eq!(get(&presenting(Some("client")), "colour").await.as_deref(), Some("blue"));
}

#[tokio::test]
async fn a_client_refuses_a_server_from_another_ca() {
    let pki = Pki::new();
    let server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let trusting = |ca| client_of(&server.url(), Some(pki.client(ca, Some("client"))));
    assert!(rpc(trusting("ca.crt").kv().range(one("colour"))).await.is_ok());
    assert!(rpc(trusting("stranger.crt").kv().range(one("colour"))).await.is_err());
}
