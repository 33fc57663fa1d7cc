//! A proxy between members that speaks only HTTP/1.1 is named in the log.

use std::sync::Arc;

use etcd::config::{Tls, TlsLimits};
use etcd::transport::Material;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;

use crate::support::cluster::{Cluster, Plan};
use crate::support::http;
use crate::support::relay::Relay;
use crate::support::wait::eventually;

const CAUSE: &str = "HTTP/1.1, but members need HTTP/2";

/// Responds as nginx does to the preface of HTTP/2.
async fn respond_400(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let _request = stream.read(&mut [0; 1024]).await;
    let _sent = stream.write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n").await;
    let _ended = stream.shutdown().await;
    let _rest = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
}

/// Starts the cluster's member as a founder whose only peer is at `url`.
fn names_the_proxy(mut cluster: Cluster, url: &str) {
    let member = &mut cluster.members[0];
    member.bootstrap = vec![format!("--initial-cluster={},other={url}", member.entry())];
    cluster.launch(0);
    eventually("the cause in the log", || {
        let mut lines = cluster.members[0].output().into_iter();
        lines.find(|line| line.contains(CAUSE) && line.contains(url))
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_proxy_is_named() {
    let proxy = Relay::start(respond_400).await;
    names_the_proxy(Cluster::found(Plan::of(1)), &format!("http://{}", proxy.address));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_that_ends_tls_is_named_with_and_without_alpn() {
    for protocols in [vec![b"http/1.1".to_vec()], Vec::new()] {
        let cluster = Cluster::found(Plan::of(1).with_mutual_tls());
        let tls = Tls {
            cert_file: Some(cluster.pki().file("peer.crt")),
            key_file: Some(cluster.pki().file("peer.key")),
            ..Tls::default()
        };
        let material = Material::load(&tls, &TlsLimits::default()).unwrap();
        let mut config = material.server_config().unwrap();
        config.alpn_protocols = protocols;
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let proxy = Relay::start(move |stream| {
            let handshake = acceptor.accept(stream);
            async move {
                if let Ok(stream) = handshake.await {
                    respond_400(stream).await;
                }
            }
        })
        .await;
        names_the_proxy(cluster, &format!("https://{}", proxy.address));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_call_that_is_forwarded_as_http1_is_named() {
    let cluster = Cluster::start(Plan::of(2)).await;
    let member = &cluster.members[0];
    let address = member.peer_url().replace("http://", "");
    assert_eq!(http::request(&address, "GET", "/version").status, 200);
    assert!(!member.has_logged(CAUSE));
    http::request(&address, "POST", "/peer.Raft/Probe");
    eventually("the cause in the log", || member.has_logged(CAUSE).then_some(()));
}
