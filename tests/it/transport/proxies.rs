//! Our client behind reverse proxies, which wait for the HTTP/2 preface and route by `:authority`.

use std::io::Cursor;
use std::sync::Arc;

use etcd::client::{Client, Options};
use etcd::config::TlsLimits;
use etcd::proto::etcdserverpb::StatusRequest;
use etcd::transport::Material;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::Fixture;
use crate::support::cluster::address::reserve;
use crate::support::wait::within;

/// The length of the HTTP/2 connection preface.
const PREFACE: usize = 24;

#[tokio::test]
async fn a_proxy_gets_the_preface_first_and_the_endpoint_as_authority() {
    let pki = Fixture::new();
    let material = Material::load(&pki.server(), &TlsLimits::default()).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(material.server_config().unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let proxy = async {
        let stream = listener.accept().await.unwrap().0;
        let mut stream = acceptor.accept(stream).await.unwrap();
        let mut begin = [0; PREFACE];
        stream.read_exact(&mut begin).await.unwrap();
        let (rest, responses) = tokio::io::split(stream);
        let stream = tokio::io::join(Cursor::new(begin).chain(rest), responses);
        let mut connection = h2::server::handshake(stream).await.unwrap();
        let (request, _) = connection.accept().await.unwrap().unwrap();
        request.uri().to_string()
    };
    let tls = Some(pki.client("client"));
    let options = Options { endpoints: vec![url.clone()], tls, ..Options::default() };
    let client = Client::lazy(&options).unwrap();
    let mut maintenance = client.maintenance();
    let (target, response) = within("a request at the proxy", async {
        tokio::join!(proxy, maintenance.status(StatusRequest {}))
    })
    .await;
    assert_eq!(target, format!("{url}/etcdserverpb.Maintenance/Status"));
    assert!(response.is_err(), "it only listens");
}

#[tokio::test]
async fn a_client_that_goes_to_the_next_server_calls_it_by_its_name() {
    let live = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gone = reserve();
    let address = live.local_addr().unwrap();
    let endpoints = vec![gone.to_string(), address.to_string()];
    let client = Client::lazy(&Options { endpoints, ..Options::default() }).unwrap();
    let server = async {
        loop {
            let stream = live.accept().await.unwrap().0;
            // The client first probes a plaintext server on a separate connection, which it closes.
            let Ok(mut connection) = h2::server::handshake(stream).await else { continue };
            while let Some(Ok((request, _))) = connection.accept().await {
                if request.uri().authority().unwrap().as_str() == address.to_string() {
                    return;
                }
            }
        }
    };
    let calling = async {
        loop {
            let _unanswered = client.maintenance().status(StatusRequest {}).await;
        }
    };
    within("a request with the right name", async {
        tokio::select! { () = server => {}, () = calling => {} }
    })
    .await;
}
