//! The issuer's limits on failed attempts, concurrent calls, handshakes and connections.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;

use etcd::config::{Tls, TlsLimits};
use etcd::proto::enrol::issuer_client::IssuerClient;
use etcd::proto::enrol::{Credential, EnrolRequest, FollowRequest};
use etcd::transport::Material;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::Code;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use crate::cert::CertDir;
use crate::cert::enrol::{IssuerProcess, join, serve, token};
use crate::support::wait::{LIMIT, within};

const HERE: Ipv4Addr = Ipv4Addr::LOCALHOST;
const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);

fn address(issuer: &IssuerProcess) -> SocketAddr {
    issuer.url.trim_start_matches("https://").parse().unwrap()
}

fn unverified_config() -> Arc<ClientConfig> {
    let material = Material::load(&Tls::default(), &TlsLimits::default()).unwrap();
    Arc::new(material.client_config(true).unwrap())
}

/// A TLS connection with `from` as its source address.
async fn connect(
    issuer: SocketAddr,
    from: Ipv4Addr,
    config: Arc<ClientConfig>,
) -> std::io::Result<TlsStream<tokio::net::TcpStream>> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((from, 0).into())?;
    let stream = socket.connect(issuer).await?;
    let name = ServerName::try_from("localhost").unwrap();
    TlsConnector::from(config).connect(name, stream).await
}

/// An issuer client with its own connection from the address `from`.
async fn caller(issuer: SocketAddr, from: Ipv4Addr) -> IssuerClient<Channel> {
    let config = unverified_config();
    let connector = service_fn(move |_: Uri| {
        let config = Arc::clone(&config);
        async move { connect(issuer, from, config).await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_static("http://issuer");
    let channel = within("a connection", endpoint.connect_with_connector(connector)).await;
    IssuerClient::new(channel.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_bad_tokens_rate_limit_only_their_address() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    let mut guesser = caller(address(&issuer), ELSEWHERE).await;
    let known = token(&certs, &issuer, "client", "app", &[]);
    let listed = certs.run(&["token", "list", "--output=json"]).good().json();
    let id = listed["tokens"][0]["id"].as_str().unwrap().to_owned();
    for number in 0..10 {
        // A known token ID gets the same error as an unknown one.
        let id = if number % 2 == 0 { id.clone() } else { "00".to_owned() };
        let credential = Some(Credential { id, secret: vec![number; 32].into() });
        let guess = EnrolRequest { credential, ..EnrolRequest::default() };
        let refused = guesser.enrol(guess).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied);
        assert_eq!(refused.message(), "the token is not known to this issuer, or was revoked");
    }
    let refused = guesser.follow(FollowRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert_eq!(refused.message(), "too many failed attempts; wait a minute");
    join(&certs.home.path("app"), &known, &[]).good();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_beyond_thirty_two_are_refused_as_busy() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    // Every call needs the CA directory's lock, so holding it keeps all calls in flight.
    let lock = File::open(certs.path("ca")).unwrap();
    lock.lock().unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..5 {
        let caller = caller(address(&issuer), HERE).await;
        for _ in 0..8 {
            let mut caller = caller.clone();
            let request = FollowRequest { generation: 1, ..FollowRequest::default() };
            calls.spawn(async move { caller.follow(request).await.map(drop) });
        }
    }
    for _ in 0..8 {
        let refused = within("a refusal", calls.join_next()).await.unwrap().unwrap();
        let refused = refused.unwrap_err();
        assert_eq!(refused.code(), Code::ResourceExhausted);
        assert_eq!(refused.message(), "the issuer is busy");
    }
    lock.unlock().unwrap();
    for _ in 0..32 {
        within("an answer", calls.join_next()).await.unwrap().unwrap().unwrap();
    }
    assert!(calls.is_empty());
}

#[test]
fn handshakes_that_never_end_keep_nobody_out() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    let text = token(&certs, &issuer, "client", "app", &[]);
    // More than the limit of 64 handshakes, so that the join waits behind some of them.
    let mut flood: Vec<TcpStream> = Vec::new();
    for _ in 0..100 {
        let mut stream = TcpStream::connect(address(&issuer)).unwrap();
        stream.write_all(&[0x16, 3, 1, 2, 0, 1]).unwrap();
        flood.push(stream);
    }
    join(&certs.home.path("app"), &text, &[]).good();
    for mut stream in flood {
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        // The issuer must close or reset each stalled connection.
        if let Err(error) = stream.read_to_end(&mut Vec::new()) {
            assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "still open");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_beyond_the_limit_are_closed_until_others_end() {
    const MAX_CONNECTIONS: usize = 1024;
    let certs = CertDir::ready();
    let mut issuer = serve(&certs, &[]);
    let text = token(&certs, &issuer, "client", "app", &[]);
    let at = address(&issuer);
    let config = unverified_config();
    let mut open = Vec::new();
    while open.len() < MAX_CONNECTIONS {
        let mut dialling = JoinSet::new();
        for _ in 0..16 {
            dialling.spawn(connect(at, HERE, Arc::clone(&config)));
        }
        while let Some(dialled) = within("a handshake", dialling.join_next()).await {
            // A connection without an HTTP/2 preface is closed after some seconds, which frees its place.
            let mut stream = dialled.unwrap().unwrap();
            stream
                .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
                .await
                .unwrap();
            stream.flush().await.unwrap();
            open.push(stream);
        }
    }
    assert!(connect(at, HERE, Arc::clone(&config)).await.is_err(), "one more is open");
    issuer.process.wait_line("why", |line| {
        line.contains("connection closed: too many connections are open").then_some(())
    });
    let mut first = open.swap_remove(0);
    // The connections within the limit are served: the server's SETTINGS frame arrives.
    within("the settings", first.read_u8()).await.unwrap();
    drop((first, open));
    let home = certs.home.path("app");
    crate::support::wait::eventually("a place", || {
        (join(&home, &text, &[]).code == Some(0)).then_some(())
    });
}
