//! Broken TLS files, expiring certificates and stalled handshakes, which listeners must survive.

use etcd::certs::Validity;
use etcd::types::clock::unix_time;

use super::*;
use crate::support::files::chmod;

#[tokio::test]
async fn a_key_everybody_can_read_is_refused_and_never_replaces_a_good_one() {
    let pki = Fixture::new();
    let strict = TlsLimits { loose_keys: false, ..TlsLimits::default() };
    let setup = Setup { tls: Some(pki.server()), tls_limits: strict.clone(), ..Setup::default() };
    let server = Server::start_with(setup).await;
    let key = pki.path("server.key");
    pki.renew_server();
    chmod(&key, 0o644);
    let credentials = server.credentials.clone().unwrap();
    let error = credentials.reload().unwrap_err().to_string();
    assert!(error.contains("mode 0644") && error.contains("chmod 600"), "{error}");
    assert!(get(&server, &pki.client("client")).await.is_ok());
    assert_eq!(credentials.live().generation, 1);
    // A group-readable key is allowed, as Kubernetes mounts secrets that way.
    chmod(&key, 0o640);
    credentials.reload().unwrap();
    chmod(&key, 0o604);
    assert!(Material::load(&pki.server(), &strict).is_err());
    let allowed = Material::load(&pki.server(), &TlsLimits::default()).unwrap();
    assert!(allowed.warnings().iter().any(|warning| warning.contains("every user")));
}

#[tokio::test]
async fn a_deleted_crl_key_or_ca_file_leaves_the_last_good_credentials() {
    let pki = Fixture::new();
    let tls = Tls { crl_file: Some(pki.pki.revoke("bob")), ..pki.server() };
    let server = Server::start(tls).await;
    let credentials = server.credentials.clone().unwrap();
    for file in ["list.crl", "server.key", "ca.crt"] {
        let kept = std::fs::read(pki.path(file)).unwrap();
        // Load the client's files first, since it needs the CA file too.
        let client = pki.client("client");
        let material = Material::load(&client, &TlsLimits::default()).unwrap();
        std::fs::remove_file(pki.path(file)).unwrap();
        let error = credentials.reload().unwrap_err().to_string();
        assert!(error.contains(file) && error.contains("No such file"), "{error}");
        let config = Arc::new(material.client_config(false).unwrap());
        let stream = dial(&server.url, Some(&config)).await.unwrap();
        assert!(http2(stream).await.is_ok(), "{file}");
        std::fs::write(pki.path(file), kept).unwrap();
        chmod(&pki.path(file), 0o600);
        credentials.reload().unwrap();
        assert!(
            get(&server, &pki.client("bob")).await.is_err(),
            "{file}: the list is not enforced"
        );
    }
}

const SECOND: Duration = Duration::from_secs(1);

/// A validity that ends soon, but leaves a busy machine time for a handshake.
fn short_validity() -> Validity {
    let now = unix_time();
    Validity { from: now - SECOND, until: now + 5 * SECOND }
}

/// Certificates count whole seconds, and include their last one.
async fn wait_for_end(validity: Validity) {
    let has_ended = async || (unix_time() > validity.until + SECOND).then_some(());
    comes_true("the certificate to expire", has_ended).await;
}

#[tokio::test]
async fn a_certificate_that_ends_while_it_is_used_admits_nobody_afterwards() {
    let pki = Fixture::new();
    let short = short_validity();
    pki.pki.issue("short", Purpose::Client, &[], short);
    let server = Server::start(pki.server()).await;
    assert!(get(&server, &pki.client("short")).await.is_ok());
    wait_for_end(short).await;
    assert!(get(&server, &pki.client("short")).await.is_err());
    within("the reason", server.failed_for("expired")).await;
    // When the server's own certificate expires, clients refuse it until it is renewed.
    let short = short_validity();
    pki.pki.issue("server", Purpose::Server, &["127.0.0.1"], short);
    assert!(get(&server, &pki.client("client")).await.is_ok());
    wait_for_end(short).await;
    let error = get(&server, &pki.client("client")).await.unwrap_err();
    assert!(error.contains("xpired"), "{error}");
    let error = server.credentials.as_ref().unwrap().reload().unwrap_err().to_string();
    assert!(error.contains("it expired"), "{error}");
    pki.renew_server();
    assert!(get(&server, &pki.client("client")).await.is_ok());
}

#[tokio::test]
async fn a_flood_of_handshakes_locks_nobody_out() {
    let pki = Fixture::new();
    let handshake_deadline = Duration::from_millis(300);
    let limits = Limits { handshake_deadline, max_handshakes: 64, ..Limits::default() };
    let setup = Setup { tls: Some(pki.server()), limits, ..Setup::default() };
    let server = Server::start_with(setup).await;
    let mut established = open_h1(&server, &pki).await;
    let flood = async || {
        let mut flood = Vec::new();
        for _ in 0..500 {
            let mut stream = TcpStream::connect(&server.address).await.unwrap();
            // The start of a ClientHello that is never completed.
            stream.write_all(&[0x16, 3, 1, 2, 0, 1]).await.unwrap();
            flood.push(stream);
        }
        flood
    };
    let mut streams = flood().await;
    assert!(http1(&mut established).await.contains("client HTTP/1.1"), "a client that was there");
    let client = pki.client("client");
    within("a client that came later to be served", async {
        while !is_served_in_time(handshake_deadline, &server, &client).await {
            streams.clear();
            streams.extend(flood().await);
        }
    })
    .await;
    while server.failures("timeout") < 500 {
        tokio::task::yield_now().await;
    }
}

async fn open_h1(server: &Server, pki: &Fixture) -> etcd::transport::Connection {
    let material = Material::load(&pki.client("client"), &TlsLimits::default()).unwrap();
    let mut config = material.client_config(false).unwrap();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    dial(&server.url, Some(&Arc::new(config))).await.unwrap()
}

#[tokio::test]
async fn a_client_that_sends_its_hello_byte_by_byte_runs_out_of_time() {
    let pki = Fixture::new();
    let limits = Limits { handshake_deadline: Duration::from_millis(200), ..Limits::default() };
    let server =
        Server::start_with(Setup { tls: Some(pki.server()), limits, ..Setup::default() }).await;
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let hello = [&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3][..], &[0; 500]].concat();
    for byte in hello {
        if stream.write_all(&[byte]).await.is_err() || server.failures("timeout") > 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    server.failed_for("timeout").await;
}

#[tokio::test]
async fn an_oversized_hello_is_refused_before_it_is_held() {
    let pki = Fixture::new();
    let server = Server::start(pki.server()).await;
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    // A ClientHello that announces 16 MiB, sent in full records.
    let mut head = vec![1, 0xff, 0xff, 0xff];
    head.resize(16_384, 0);
    let mut sent = 0_usize;
    for at in 0..1024 {
        let mut record = vec![0x16, 3, 1, 0x40, 0];
        record.extend(if at == 0 { head.clone() } else { vec![0; 16_384] });
        if stream.write_all(&record).await.is_err() {
            break;
        }
        sent += record.len();
    }
    assert!(sent < 8 << 20, "{sent} bytes were read");
    let counts = comes_true("the failure to be counted", async || {
        let counts = ["malformed", "closed", "io", "other"].map(|reason| server.failures(reason));
        (counts != [0; 4]).then_some(counts)
    })
    .await;
    assert_eq!(counts.iter().sum::<u64>(), 1, "{counts:?}");
    assert!(get(&server, &pki.client("client")).await.is_ok());
}
