//! No proxy lends the identity of its certificate to a client.

use std::fs;

use etcd::certs::Purpose;
use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use rcgen::{CertificateParams, DnType, KeyPair, SanType};

use super::users::{enable_with, read, user, watch};
use crate::support::cluster::address;
use crate::support::pki::{Pki, valid};
use crate::support::process::Process;
use crate::support::proxy::{Proxy, client};
use crate::support::server::{Kind, Server};
use crate::support::{http, reference};

const URI: &str = "spiffe://example.test/proxy";
pub(super) const NO_LOGIN: &str = "user name is empty";

/// Certificates without a common name: `uri` has [`URI`], and `nameless` no name at all.
fn pki() -> Pki {
    let pki = Pki::new();
    let ca = pki.add_ca();
    for (name, uri) in [("uri", Some(URI)), ("nameless", None)] {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(DnType::OrganizationalUnitName, name);
        params.subject_alt_names.extend(uri.map(|uri| SanType::URI(uri.try_into().unwrap())));
        let certificate = params.signed_by(&key, &ca).unwrap();
        fs::write(pki.file(&format!("{name}.crt")), certificate.pem()).unwrap();
        fs::write(pki.file(&format!("{name}.key")), key.serialize_pem()).unwrap();
    }
    pki
}

fn direct(url: String, pki: &Pki, name: &str) -> Client {
    let tls = Some(pki.client("ca.crt", Some(name)));
    Client::lazy(&Options { endpoints: vec![url], tls, ..Options::default() }).unwrap()
}

fn start(kind: &Kind, pki: &Pki, more: &[String]) -> Server {
    let flags = [&pki.server_flags(), more, &["--bcrypt-cost=4".to_owned()]].concat();
    Server::start_with(kind, "https", &flags.iter().map(String::as_str).collect::<Vec<_>>())
}

async fn assert_needs_a_login(proxy: &str) {
    let root = user("root", proxy).await;
    let nobody = client(proxy).await;
    let grant = || LeaseGrantRequest { ttl: 3600, id: 0 };
    let id = root.lease().lease_grant(grant()).await.unwrap().into_inner().id;
    for refused in [
        nobody.kv().range(read()).await.unwrap_err(),
        nobody.lease().lease_grant(grant()).await.unwrap_err(),
        nobody.lease().lease_revoke(LeaseRevokeRequest { id }).await.unwrap_err(),
    ] {
        assert!(refused.message().contains(NO_LOGIN), "{refused}");
    }
    assert_ne!(watch(&nobody).await.1, "");
    root.kv().range(read()).await.unwrap();
}

async fn assert_lends_no_login(kind: &Kind) {
    let pki = pki();
    let server = start(kind, &pki, &[]);
    enable_with(&direct(server.url(), &pki, "client"), &[URI]).await;
    if *kind == Kind::Ours {
        direct(server.url(), &pki, "uri").kv().range(read()).await.unwrap();
    }
    for name in ["uri", "nameless"] {
        let flags = pki.client_flags(name);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let proxy = Proxy::start(&server.url(), &flags);
        assert_needs_a_login(&proxy.address).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_certificate_of_the_grpc_proxy_is_no_login() {
    assert_lends_no_login(&Kind::Ours).await;
}

/// Before 3.5.28, etcd lets anybody grant and revoke leases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn real_etcd_takes_no_user_from_the_certificate_of_the_proxy() {
    assert_lends_no_login(&Kind::Reference(reference::patched())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_certificate_of_a_server_in_proxy_mode_is_no_login() {
    let pki = Pki::new();
    let [member, peer, proxied] = [(); 3].map(|()| address::reserve());
    pki.issue("server", Purpose::Server, &[&member.ip().to_string()], valid());
    pki.issue("root", Purpose::Peer, &["localhost"], valid());
    let cluster = format!("--initial-cluster=default=http://{peer}");
    let urls = [
        format!("--listen-client-urls=https://{member}"),
        format!("--advertise-client-urls=https://{member}"),
        format!("--listen-peer-urls=http://{peer}"),
        format!("--initial-advertise-peer-urls=http://{peer}"),
        cluster.clone(),
    ];
    let server = start(&Kind::Ours, &pki, &urls);
    enable_with(&direct(server.url(), &pki, "client"), &[]).await;
    let home = tempfile::tempdir().unwrap();
    let mut command = Kind::Ours.command("etcd");
    command.current_dir(home.path()).args(["--proxy=on", &cluster]);
    command.arg(format!("--listen-client-urls=http://{proxied}"));
    for (flag, file) in [("cert", "root.crt"), ("key", "root.key"), ("trusted-ca", "ca.crt")] {
        command.arg(format!("--{flag}-file={}", pki.file(file).display()));
    }
    let mut proxy = Process::start(&mut command);
    proxy.wait_line("the proxy to serve", |line| line.contains("ready to serve").then_some(()));
    assert_needs_a_login(&proxied.to_string()).await;
    let response = http::post(&proxied.to_string(), "/v3/kv/range", &[], r#"{"key": "aw=="}"#);
    assert!(response.body.contains(NO_LOGIN), "{}", response.body);
}
