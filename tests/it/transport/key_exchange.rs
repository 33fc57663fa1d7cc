//! The post-quantum key exchange `X25519MLKEM768` on client, peer and issuer connections.

use std::path::Path;

use etcd::certs::CertificateInfo;
use etcd::transport::{Pin, pinned};
use etcd::types::hash::sha256;
use rustls::client::{KeyShareSelection, KeyShareSelector};
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, HandshakeKind, NamedGroup, RootCertStore,
    SupportedProtocolVersion,
};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::*;
use crate::support::cluster::{Cluster, Plan};
use crate::support::http;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::wait::{comes_true, within};

const HYBRID: NamedGroup = NamedGroup::X25519MLKEM768;
/// The name in the issuer's own certificate.
const ISSUER_NAME: &str = "issuer.etcd.invalid";

#[derive(Debug)]
struct FirstGroup;

impl KeyShareSelector for FirstGroup {
    fn select_key_shares(
        &self,
        _: Option<usize>,
        _: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        KeyShareSelection::new().with(0)
    }
}

/// A plain rustls client that offers `groups` in this order, with a key share for the first, and
/// presents the certificate of `tls`.
fn client(
    tls: &Tls,
    version: &'static SupportedProtocolVersion,
    groups: &[&'static dyn SupportedKxGroup],
) -> ClientConfig {
    let certificates = |path: &Path| -> Vec<_> {
        CertificateDer::pem_file_iter(path).unwrap().map(Result::unwrap).collect()
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(tls.trusted_ca_file.as_ref().unwrap()));
    let provider = CryptoProvider { kx_groups: groups.to_vec(), ..default_provider() };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
    let mut config = match tls.cert_file.as_ref().zip(tls.key_file.as_ref()) {
        Some((certificate, key)) => {
            let key = PrivateKeyDer::from_pem_file(key).unwrap();
            builder.with_client_auth_cert(certificates(certificate), key).unwrap()
        }
        None => builder.with_no_client_auth(),
    };
    config.kx_selector = &FirstGroup;
    config
}

async fn connect(url: &str, name: &str, config: ClientConfig) -> TlsStream<TcpStream> {
    let socket = TcpStream::connect(url.trim_start_matches("https://")).await.unwrap();
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let handshake = TlsConnector::from(Arc::new(config)).connect(name, socket);
    within("a TLS handshake", handshake).await.unwrap()
}

fn group(stream: &TlsStream<TcpStream>) -> NamedGroup {
    stream.get_ref().1.negotiated_key_exchange_group().unwrap().name()
}

/// Checks that a listener serves both a client with only the hybrid group and one without it.
async fn assert_either_group_works(url: &str, name: &str, tls: &Tls) {
    for only in [kx_group::X25519MLKEM768, kx_group::X25519] {
        let stream = connect(url, name, client(tls, &TLS13, &[only])).await;
        assert_eq!(group(&stream), only.name(), "{url}");
    }
}

#[tokio::test]
async fn the_hybrid_group_wins_wherever_it_is_offered_and_older_clients_still_connect() {
    use HandshakeKind::{Full, FullWithHelloRetryRequest as Retried};
    use kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
    let pki = Fixture::new();
    let server = Server::start(pki.server()).await;
    for (version, groups, expected, kind) in [
        (&TLS13, &[X25519MLKEM768][..], HYBRID, Full),
        (&TLS13, &[X25519MLKEM768, X25519], HYBRID, Full),
        (&TLS13, &[X25519, X25519MLKEM768], HYBRID, Retried),
        (&TLS13, &[X25519], NamedGroup::X25519, Full),
        (&TLS13, &[SECP384R1], NamedGroup::secp384r1, Full),
        (&TLS13, &[X25519, SECP256R1, SECP384R1], NamedGroup::X25519, Full),
        (&TLS13, &[SECP256R1, SECP384R1], NamedGroup::secp256r1, Full),
        (&TLS13, &[SECP384R1, X25519], NamedGroup::secp384r1, Full),
        (&TLS12, &[X25519MLKEM768, SECP256R1], NamedGroup::secp256r1, Full),
    ] {
        // The small size spreads the ClientHello over many TLS records.
        for max_fragment_size in [None, Some(100)] {
            let mut config = client(&pki.client("client"), version, groups);
            config.max_fragment_size = max_fragment_size;
            let stream = connect(&server.address, "localhost", config).await;
            let negotiated = (group(&stream), stream.get_ref().1.handshake_kind());
            assert_eq!(negotiated, (expected, Some(kind)), "{groups:?}");
            assert!(http1(stream).await.ends_with("client HTTP/1.1 tls=true"), "{groups:?}");
        }
    }
    let name = "etcd_rs_tls_handshakes_total";
    let counters = server.registry.counter_vec(name, "", &["listener", "group"]);
    let counts = ["X25519MLKEM768", "X25519", "secp384r1", "secp256r1"]
        .map(|group| counters.with_label_values(&["client", group]).get());
    assert_eq!(counts, [6, 4, 4, 4]);
}

#[tokio::test]
async fn our_client_reaches_a_server_without_the_hybrid_group_in_one_round_trip() {
    let pki = Fixture::new();
    let provider = CryptoProvider { kx_groups: vec![kx_group::X25519], ..default_provider() };
    let chain = vec![CertificateDer::from_pem_file(pki.path("server.crt")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(pki.path("server.key")).unwrap();
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(builder.with_single_cert(chain, key).unwrap());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accepting = async {
        tokio_rustls::TlsAcceptor::from(config).accept(listener.accept().await.unwrap().0).await
    };
    let material = Material::load(&pki.anonymous(), &TlsLimits::default()).unwrap();
    let connecting = connect(&address, "localhost", material.client_config(false).unwrap());
    let (stream, _accepted) = tokio::join!(connecting, accepting);
    assert_eq!(group(&stream), NamedGroup::X25519);
    assert_eq!(stream.get_ref().1.handshake_kind(), Some(HandshakeKind::Full));
}

/// rustls would refuse the SNI of a second ClientHello, so the server must not request one.
#[tokio::test]
async fn an_sni_that_rustls_rejects_gets_the_group_of_its_key_share() {
    let pki = Fixture::new();
    let server = Server::start(pki.server()).await;
    let hybrid = kx_group::X25519MLKEM768;
    let classical = kx_group::X25519;
    for (groups, share_length) in [
        ([hybrid, classical], 1120_u16),
        ([classical, hybrid], 32),
        ([classical, kx_group::SECP384R1], 32),
    ] {
        let config = Arc::new(client(&pki.anonymous(), &TLS13, &groups));
        let mut connection = ClientConnection::new(config, "etcd0.x".try_into().unwrap()).unwrap();
        let mut hello = Vec::new();
        connection.write_tls(&mut hello).unwrap();
        let name = hello.windows(7).position(|bytes| bytes == b"etcd0.x").unwrap();
        hello[name + 4] = b'-';
        let mut socket = TcpStream::connect(&server.address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        for segment in hello.chunks(100) {
            socket.write_all(segment).await.unwrap();
            tokio::task::yield_now().await;
        }
        let mut header = [0; 5];
        within("the ServerHello", socket.read_exact(&mut header)).await.unwrap();
        let mut record = vec![0; u16::from_be_bytes([header[3], header[4]]).into()];
        socket.read_exact(&mut record).await.unwrap();
        // A HelloRetryRequest would name a group without a share.
        let key_share = [51, share_length + 4, groups[0].name().into(), share_length];
        let key_share = key_share.map(u16::to_be_bytes).concat();
        assert!(record.windows(8).any(|bytes| bytes == key_share), "{groups:?}: {record:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_and_our_clients_use_only_the_hybrid_group_in_production() {
    let cluster = Cluster::start(Plan::production()).await;
    for (index, member) in cluster.members.iter().enumerate() {
        cluster.etcdctl(index, &["member", "list"]);
        let series = comes_true("client and peer handshakes", async || {
            let metrics = http::request(&member.http_address(), "GET", "/metrics").body;
            let lines = metrics.lines().filter(|it| it.starts_with("etcd_rs_tls_handshakes_total"));
            let series: Vec<String> = lines.map(str::to_owned).collect();
            let has = |listener: &&str| series.iter().any(|line| line.contains(listener));
            ["\"client\"", "\"peer\""].iter().all(has).then_some(series)
        })
        .await;
        assert!(series.iter().all(|line| line.contains("group=\"X25519MLKEM768\"")), "{series:?}");
    }
    let member = &cluster.members[0];
    // Only members can cross the test network, so dial the peer listener directly.
    let peer_listener = member.output().iter().find_map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        line["address"].as_str().filter(|_| line["msg"] == "serving peer traffic").map(String::from)
    });
    for url in [member.client_url(), peer_listener.unwrap()] {
        assert_either_group_works(&url, "localhost", &cluster.options().tls.unwrap()).await;
    }
}

#[tokio::test]
async fn the_issuer_and_its_pinned_client_use_the_hybrid_group() {
    let dir = tempfile::tempdir().unwrap();
    let cert = |words: &[&str]| {
        let mut command = Kind::Ours.command("etcd");
        command.current_dir(dir.path()).arg("cert").args(words).arg("--pki-dir=pki");
        Process::start(&mut command)
    };
    assert!(cert(&["init"]).wait_end().success());
    let mut issuer = cert(&["serve", "--listen=https://127.0.0.1:0"]);
    let url = issuer.wait_line("the issuer's address", |line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        line["address"].as_str().filter(|_| line["msg"] == "serving certificates").map(String::from)
    });
    let root_file = dir.path().join("pki/ca.crt");
    let root = CertificateInfo::parse(&CertificateDer::from_pem_file(&root_file).unwrap()).unwrap();
    let config = pinned(&Pin { root: sha256(&root.spki), name: ISSUER_NAME }).unwrap();
    assert_eq!(group(&connect(&url, ISSUER_NAME, ClientConfig::clone(&config)).await), HYBRID);
    let tls = Tls { trusted_ca_file: Some(root_file), ..Tls::default() };
    assert_either_group_works(&url, ISSUER_NAME, &tls).await;
}
