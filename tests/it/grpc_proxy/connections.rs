//! Which client connections the proxy accepts, and which it closes.

use std::sync::Arc;

use etcd::certs::Purpose;
use etcd::client::{Client, Options};
use etcd::config::{TlsLimits, TlsVersion};
use etcd::transport::{Material, dial};
use etcd::types::url::Url;

use crate::support::bare_http2::{PING, RawHttp2};
use crate::support::cluster::address;
use crate::support::pki::{Pki, valid};
use crate::support::proxy::Proxy;
use crate::support::wait::within;

const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// A proxy whose endpoint is unreachable, and its URL.
fn alone(scheme: &str, flags: &[&str]) -> (Proxy, String) {
    let proxy = Proxy::start(&address::reserve().to_string(), flags);
    let url = format!("{scheme}://{}", proxy.address);
    (proxy, url)
}

fn with_tls(pki: &Pki, more: &str) -> (Proxy, String) {
    let flags = pki.server_flags();
    let files = flags.iter().map(String::as_str).filter(|flag| flag.contains("-file="));
    alone("https", &files.chain([more]).collect::<Vec<_>>())
}

#[tokio::test]
async fn a_revoked_client_is_refused() {
    let pki = Pki::new();
    pki.issue("thief", Purpose::Client, &[], valid());
    let (_proxy, url) =
        with_tls(&pki, &format!("--client-crl-file={}", pki.revoke("thief").display()));
    for (name, is_taken) in [("client", true), ("thief", false)] {
        let tls = Some(pki.client("ca.crt", Some(name)));
        let options = Options { endpoints: vec![url.clone()], tls, ..Options::default() };
        let connected = within("a handshake", Client::connect(&options)).await;
        assert_eq!(connected.is_ok(), is_taken, "{name}");
    }
}

#[tokio::test]
async fn only_the_listed_cipher_suites_are_negotiated() {
    const LISTED: &str = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
    const OTHER: &str = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256";
    let pki = Pki::new();
    let (_proxy, url) = with_tls(&pki, &format!("--listen-cipher-suites={LISTED}"));
    for suite in [LISTED, OTHER] {
        let max = Some(TlsVersion::V12);
        let cipher_suites = vec![suite];
        let limits = TlsLimits { max, cipher_suites, ..TlsLimits::default() };
        let material = Material::load(&pki.client("ca.crt", Some("client")), &limits).unwrap();
        let config = Arc::new(material.client_config(false).unwrap());
        let dialled = within("a handshake", dial(&Url::parse(&url).unwrap(), Some(&config))).await;
        assert_eq!(dialled.is_ok(), suite == LISTED, "{suite}");
    }
}

#[tokio::test]
async fn a_client_that_pings_too_often_is_sent_away() {
    for (least, parting) in [("1h", Some("stream 1 code 11 too_many_pings")), ("1ns", None)] {
        let (_proxy, url) = alone("http", &[&format!("--grpc-keepalive-min-time={least}")]);
        let mut watching = RawHttp2::connect(&url, None).await;
        watching.call(WATCH).await;
        assert_eq!(watching.ping_until_goaway(false).await.as_deref(), parting, "{least}");
    }
}

#[tokio::test]
async fn a_client_that_acknowledges_no_ping_is_disconnected() {
    let flags = ["--grpc-keepalive-interval=50ms", "--grpc-keepalive-timeout=50ms"];
    let (_proxy, url) = alone("http", &flags);
    let mut silent = RawHttp2::connect(&url, None).await;
    silent.call(WATCH).await;
    let mut was_pinged = false;
    while let Some(frame) = silent.receive().await {
        was_pinged |= frame.kind == PING;
    }
    assert!(was_pinged);
}
