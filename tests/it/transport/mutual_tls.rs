//! Mutual TLS against the real program: which clients are accepted, what the log says, and
//! certificates that change while clients are connected.

use std::sync::Arc;

use etcd::certs::Purpose;
use etcd::client::{Client, Options};
use etcd::config::{Tls, TlsLimits};
use etcd::proto::etcdserverpb::RangeRequest;
use etcd::transport::Material;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::support::pki::{Pki, valid};
use crate::support::server::{Kind, Server};
use crate::support::session::put_request;
use crate::support::wait::within;

fn options(url: String, tls: Tls) -> Options {
    Options { endpoints: vec![url], tls: Some(tls), ..Options::default() }
}

/// Connects and puts a key; returns the error's `Debug` text.
async fn try_put(url: String, tls: Tls) -> Result<(), String> {
    let attempt = async {
        let client = Client::connect(&options(url, tls)).await.map_err(|e| format!("{e:?}"))?;
        client.kv().put(put_request("k", "v")).await.map_err(|e| format!("{e:?}"))?;
        Ok(())
    };
    within("a response or a refusal", attempt).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_clients_signed_by_the_ca_are_accepted() {
    let pki = Pki::new();
    let mut server = Server::start_tls(&Kind::Ours, &pki, &[]);
    assert_eq!(try_put(server.url(), pki.client("ca.crt", Some("client"))).await, Ok(()));
    for (name, reason) in [
        (None, "certificate required"),
        (Some("unknown"), "certificate signed by an unknown authority"),
        (Some("expired"), "expired"),
    ] {
        let refused = try_put(server.url(), pki.client("ca.crt", name)).await;
        assert!(refused.is_err(), "{name:?} got in");
        server.wait_rejection(reason);
    }
    // The refused clients have not affected a valid one.
    assert_eq!(try_put(server.url(), pki.client("ca.crt", Some("client"))).await, Ok(()));
}

#[tokio::test]
async fn a_client_rereads_a_key_pair_that_is_being_replaced() {
    let pki = Pki::new();
    let server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let certificate = std::fs::read(pki.file("client.crt")).unwrap();
    std::fs::copy(pki.file("expired.crt"), pki.file("client.crt")).unwrap();
    let connected = try_put(server.url(), pki.client("ca.crt", Some("client")));
    // `join!` runs this after the client has first seen the mismatch.
    let mended = async { std::fs::write(pki.file("client.crt"), certificate).unwrap() };
    assert_eq!(tokio::join!(connected, mended).0, Ok(()));
    std::fs::copy(pki.file("expired.crt"), pki.file("client.crt")).unwrap();
    let refused = try_put(server.url(), pki.client("ca.crt", Some("client"))).await;
    assert!(refused.unwrap_err().contains("KeyMismatch"), "a pair that does not fit was used");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_refuse_a_server_they_cannot_trust() {
    let pki = Pki::new();
    let server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let refused = try_put(server.url(), pki.client("stranger.crt", Some("client"))).await;
    assert!(refused.unwrap_err().contains("unknown authority"), "another CA was trusted");
    // Give the server a certificate for another host name.
    pki.issue("server", Purpose::Server, &["elsewhere.example"], valid());
    let mut server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let refused = try_put(server.url(), pki.client("ca.crt", Some("client"))).await;
    assert!(
        refused.unwrap_err().contains("valid for elsewhere.example, not"),
        "a wrong name was accepted"
    );
    server.wait_rejection("valid for [\\\"elsewhere.example\\\"] and []");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plaintext_on_a_tls_port_gets_no_response_but_a_log_line() {
    let pki = Pki::new();
    let mut server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let response = super::http1(TcpStream::connect(server.address()).await.unwrap()).await;
    assert_eq!(response, "");
    server.wait_rejection("first record does not look like a TLS handshake");
    assert_eq!(try_put(server.url(), pki.client("ca.crt", Some("client"))).await, Ok(()));
}

/// The certificate that the server presents to a new connection.
async fn certificate_shown(server: &Server, tls: &Tls) -> Vec<u8> {
    let material = Material::load(tls, &TlsLimits::default()).unwrap();
    let connector = TlsConnector::from(Arc::new(material.client_config(false).unwrap()));
    let socket = TcpStream::connect(server.address()).await.unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    let stream = within("a handshake", connector.connect(name, socket)).await.unwrap();
    let (_, connection) = stream.get_ref();
    connection.peer_certificates().unwrap().first().unwrap().to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_certificate_is_shown_without_a_restart() {
    let pki = Pki::new();
    let mut server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let tls = pki.client("ca.crt", Some("client"));
    let connected = within("a client", Client::connect(&options(server.url(), tls.clone()))).await;
    let mut kv = connected.unwrap().kv();
    kv.put(put_request("before", "1")).await.unwrap();
    let before = certificate_shown(&server, &tls).await;
    // A broken certificate file is refused, and the old certificate stays in use.
    std::fs::write(pki.file("server.crt"), "not a certificate").unwrap();
    server.process.signal("HUP");
    server.process.wait_line("the refusal of the broken file", |line| {
        line.contains("server.crt").then_some(())
    });
    assert_eq!(try_put(server.url(), tls.clone()).await, Ok(()));
    pki.issue("server", Purpose::Server, &["localhost", "127.0.0.1"], valid());
    server.process.signal("HUP");
    within("the new certificate", async {
        while certificate_shown(&server, &tls).await == before {
            tokio::task::yield_now().await;
        }
    })
    .await;
    // The old connection still works, and so do new ones.
    let range = RangeRequest { key: "before".into(), ..RangeRequest::default() };
    assert_eq!(kv.range(range).await.unwrap().into_inner().kvs.len(), 1);
    assert_eq!(try_put(server.url(), tls).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_tls_encrypts_without_any_files_given() {
    let server = Server::start_with(&Kind::Ours, "https", &["--auto-tls"]);
    let options = Options {
        endpoints: vec![server.url()],
        tls: Some(Tls::default()),
        insecure_skip_verify: true,
        ..Options::default()
    };
    let client = within("a client", Client::connect(&options)).await.unwrap();
    client.kv().put(put_request("k", "v")).await.unwrap();
    assert!(server.home().join("data/fixtures/client/cert.pem").is_file());
}
