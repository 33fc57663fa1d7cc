//! One test for each line of "Who can do what" in docs/reference/security.md, which tries what it rules out.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;

use etcd::certs::{Ca, CertificateInfo, Key, Leaf, Purpose, Request, write_certificate, write_key};
use etcd::config::{Tls, TlsLimits};
use etcd::proto::enrol::RenewRequest;
use etcd::proto::enrol::issuer_client::IssuerClient;
use etcd::transport::{Material, dial};
use etcd::types::url::Url;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::Endpoint;

use crate::cert::access::ctl;
use crate::cert::issuers::setup;
use crate::cert::load::url;
use crate::cert::machines::Machine;
use crate::cert::{CertDir, permissions};
use crate::support::allowed::skip;
use crate::support::command::CommandOutput;
use crate::support::pki::valid;
use crate::support::process::install;
use crate::support::server::{Kind, Server};
use crate::support::wait::within;

/// The first and the last column of each line, and its test.
const LINES: [(&str, &str, fn()); 11] = [
    (
        "No certificate, on a port that requires client certificates",
        "The attacker cannot get etcd to parse a request, or read metrics or health status.",
        no_certificate,
    ),
    (
        "A monitor's certificate",
        "The attacker cannot read or write keys, or change anything else.",
        permissions::with_authentication_only_an_application_is_a_user,
    ),
    (
        "An application's certificate, while authentication is disabled",
        "The attacker cannot change members, leadership, users or limits, or enable authentication.",
        permissions::without_authentication_the_role_decides,
    ),
    (
        "An administrator's certificate",
        "The attacker cannot act as a member, or sign certificates.",
        an_administrator,
    ),
    (
        "An application's certificate, while authentication is enabled",
        "The attacker cannot access keys without permission, read or change other users and roles, or change the membership.",
        a_client_with_authentication,
    ),
    ("A stolen client key", "The attacker cannot act as a server or a member.", a_client_key),
    (
        "A stolen server key",
        "The attacker cannot act as a client or a member, or decrypt recorded traffic.",
        a_server_key,
    ),
    (
        "A stolen peer key",
        "The attacker cannot use the key from an address that is not in the certificate.",
        a_member_key,
    ),
    (
        "The private key of the client CA",
        "The attacker cannot issue peer certificates.",
        the_clients_ca,
    ),
    (
        "The private key of the peer CA",
        "The attacker cannot impersonate servers to clients that trust only `client-ca.crt`.",
        the_members_ca,
    ),
    (
        "Control of the etcd process",
        "The attacker cannot read the CA keys or sign certificates, if you use the package.",
        the_daemon,
    ),
];
const HERE: [&str; 1] = ["127.0.0.1"];

#[test]
fn every_line_has_a_test() {
    let page = include_str!("../../../docs/reference/security.md").lines();
    let table = page.skip_while(|line| !line.starts_with("| An attacker with |")).skip(2);
    let claims = table.take_while(|line| line.starts_with('|')).map(|line| {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        (cells[1], cells[3])
    });
    assert_eq!(claims.collect::<Vec<_>>(), LINES.map(|(who, cannot, _)| (who, cannot)));
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(within("a response", work))
}

fn config(certs: &CertDir, pair: Option<&str>, protocol: &str) -> Arc<ClientConfig> {
    let tls = Tls {
        trusted_ca_file: Some(certs.path("ca.crt")),
        cert_file: pair.map(|pair| certs.path(&format!("{pair}.crt"))),
        key_file: pair.map(|pair| certs.path(&format!("{pair}.key"))),
        ..Tls::default()
    };
    let material = Material::load(&tls, &TlsLimits::default()).unwrap();
    let mut config = material.client_config(false).unwrap();
    config.alpn_protocols = vec![protocol.into()];
    Arc::new(config)
}

/// The response to a `GET` by a client that trusts the root; `None` if either end refuses the other.
pub(super) fn request(
    certs: &CertDir,
    url: &str,
    pair: Option<&str>,
    path: &str,
) -> Option<String> {
    let config = config(certs, pair, "http/1.1");
    block_on(async {
        let mut stream = dial(&Url::parse(url).unwrap(), Some(&config)).await.ok()?;
        let head = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(head.as_bytes()).await.ok()?;
        let mut response = Vec::new();
        // The server may close the connection without a TLS close_notify.
        let _ = stream.read_to_end(&mut response).await;
        (!response.is_empty()).then(|| String::from_utf8_lossy(&response).into_owned())
    })
}

fn is_client(machine: &Machine, pair: &str) -> bool {
    request(&machine.certs, &url(machine.at.0), Some(pair), "/version").is_some()
}

fn is_member(machine: &Machine, pair: &str) -> bool {
    request(&machine.certs, &url(machine.at.1), Some(pair), "/members").is_some()
}

fn is_server(certs: &CertDir, pair: &str) -> bool {
    let flags = [("cert", "crt"), ("key", "key")]
        .map(|(flag, end)| format!("--{flag}-file={}.{end}", certs.path(pair).display()));
    let server = Server::start_with(&Kind::Ours, "https", &flags.each_ref().map(String::as_str));
    request(certs, &server.url(), None, "/version").is_some()
}

fn leaf(purpose: Purpose, hosts: &[&str]) -> Leaf {
    let hosts = hosts.iter().map(ToString::to_string).collect();
    Leaf { common_name: "made".to_owned(), hosts, purpose, validity: valid() }
}

fn key(certs: &CertDir, pair: &str) -> Key {
    Key::from_pem(pair, &certs.read(&format!("{pair}.key"))).unwrap()
}

/// Whether the issuer signs an `admin` certificate for the holder of `pair`.
fn gets_admin(machine: &Machine, pair: &str) -> bool {
    let certs = &machine.certs;
    let pem = certs.read(&format!("{pair}.crt"));
    let der = CertificateInfo::from_pem(pair, &pem).unwrap().remove(0).der;
    let request = Request::make(&leaf(Purpose::Client, &[]), &Key::generate().unwrap()).unwrap();
    let mut text = b"etcd administrator 1\0".to_vec();
    for part in [&der[..], request.as_bytes()] {
        text.extend((part.len() as u64).to_be_bytes());
        text.extend(part);
    }
    let signature = key(certs, pair).sign(&text).unwrap().into();
    let config = config(certs, None, "h2");
    let issuer = Url::parse(&url(machine.issuer_at)).unwrap();
    let connector = tower::service_fn(move |_| {
        let config = Arc::clone(&config);
        let issuer = issuer.clone();
        async move { dial(&issuer, Some(&config)).await.map(TokioIo::new) }
    });
    let response = block_on(async {
        let endpoint = Endpoint::from_shared(format!("http://{}", machine.issuer_at)).unwrap();
        let mut client =
            IssuerClient::new(endpoint.connect_with_connector(connector).await.unwrap());
        client.administer(RenewRequest { certificate: der.into(), request, signature }).await
    });
    response.inspect_err(|status| assert_eq!(status.code(), tonic::Code::PermissionDenied)).is_ok()
}

/// Writes the pair `made`, signed with the key of the CA of `side`.
fn make(certs: &CertDir, side: &str, purpose: Purpose, hosts: &[&str]) {
    let chain = certs.read(&format!("{side}-ca.crt"));
    let ca = Ca::load(side, &chain, key(certs, &format!("ca/{side}-ca"))).unwrap();
    let issued = ca.issue(&leaf(purpose, hosts)).unwrap();
    write_certificate(&certs.path("made.crt"), &(issued.certificate + &chain)).unwrap();
    write_key(&certs.path("made.key"), &issued.key).unwrap();
}

#[test]
fn no_certificate() {
    let machine = Machine::first();
    for (at, pair) in [(machine.at.0, "clients/admin"), (machine.at.1, "peer")] {
        for path in ["/health", "/metrics", "/version", "/v3/kv/range", "not HTTP"] {
            assert!(request(&machine.certs, &url(at), Some(pair), path).is_some(), "{path}");
            assert_eq!(request(&machine.certs, &url(at), None, path), None);
        }
    }
}

#[test]
fn an_administrator() {
    let machine = Machine::first();
    let certs = &machine.certs;
    assert!(is_client(&machine, "clients/admin") && !is_member(&machine, "clients/admin"));
    assert!(!gets_admin(&machine, "clients/admin"));
    for (chain, signer, is_accepted) in
        [("client-ca", "ca/client-ca", true), ("clients/admin", "clients/admin", false)]
    {
        let chain = certs.read(&format!("{chain}.crt"));
        let signer = rcgen::KeyPair::from_pem(&certs.read(&format!("{signer}.key"))).unwrap();
        let signer = rcgen::Issuer::from_ca_cert_pem(&chain, signer).unwrap();
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let made = rcgen::CertificateParams::default().signed_by(&key, &signer).unwrap();
        fs::write(certs.path("made.crt"), made.pem() + &chain).unwrap();
        fs::write(certs.path("made.key"), key.serialize_pem()).unwrap();
        assert_eq!(is_client(&machine, "made"), is_accepted);
    }
}

#[test]
fn a_client_with_authentication() {
    let machine = Machine::first();
    let certs = &machine.certs;
    let id = machine.id_in(&machine.wait_for_voters(1));
    machine.etcd("cert issue client app").good();
    for line in [
        "user add root --no-password",
        "user grant-role root root",
        "user add admin --no-password",
        "user add app --no-password",
        "role add app",
        "role grant-permission app readwrite app/ --prefix",
        "user grant-role app app",
        "auth enable",
    ] {
        machine.as_admin(line).good();
    }
    let run = |line: &str| {
        let words: Vec<_> = line.split(' ').chain(["--command-timeout=30s"]).collect();
        ctl(&url(machine.at.0), &certs.path("ca.crt"), Some(&certs.path("clients/app")), &words)
    };
    for line in ["put app/k v", "member list", "alarm list", "lease grant 60", "endpoint status"] {
        run(line).good();
    }
    let lines = format!(
        "get k;get app/ --from-key;put k v;del k;watch k;snapshot save {};user list;user get admin;\
         user add x --no-password;user delete admin;user grant-role app root;role list;role get root;\
         role add x;role delete app;role grant-permission app read k;auth disable;\
         member add x --learner --peer-urls=https://127.0.0.1:0;member remove {id};\
         member update {id} --peer-urls=https://127.0.0.1:0;member promote {id}",
        certs.path("s.db").display()
    );
    for line in lines.split(';') {
        let said = run(line).stderr;
        assert!(said.contains("permission denied"), "{line}: {said}");
    }
}

#[test]
fn a_client_key() {
    let machine = Machine::first();
    // Not even with the address among its names.
    make(&machine.certs, "client", Purpose::Client, &HERE);
    for pair in ["clients/admin", "made"] {
        assert!(is_client(&machine, pair));
        assert!(!is_member(&machine, pair) && !is_server(&machine.certs, pair));
    }
}

#[test]
fn a_server_key() {
    let machine = Machine::first();
    assert!(is_server(&machine.certs, "server"));
    assert!(!is_client(&machine, "server") && !is_member(&machine, "server"));
    assert!(!gets_admin(&machine, "server"));
    // The key decrypts a recording only if it took part in the key exchange.
    let material = Material::load(
        &Tls {
            cert_file: Some(machine.certs.path("server.crt")),
            key_file: Some(machine.certs.path("server.key")),
            ..Tls::default()
        },
        &TlsLimits::default(),
    );
    for suite in &material.unwrap().server_config().unwrap().crypto_provider().cipher_suites {
        let name = format!("{:?}", suite.suite());
        assert!(name.starts_with("TLS13_") || name.starts_with("TLS_ECDHE_"), "{name}");
    }
}

#[test]
fn a_member_key() {
    let machine = Machine::first();
    assert!(is_member(&machine, "peer") && gets_admin(&machine, "peer"));
    // The test calls from 127.0.0.1. Nothing connects to the address that this certificate names.
    make(&machine.certs, "peer", Purpose::Peer, &["192.0.2.1"]);
    assert!(!is_member(&machine, "made") && !is_client(&machine, "made"));
    assert!(!gets_admin(&machine, "made"));
}

#[test]
fn the_clients_ca() {
    let machine = Machine::first();
    make(&machine.certs, "client", Purpose::Peer, &HERE);
    assert!(is_client(&machine, "made") && is_server(&machine.certs, "made"));
    assert!(!is_member(&machine, "made"));
    assert!(!gets_admin(&machine, "made"));
}

#[test]
fn the_members_ca() {
    let machine = Machine::first();
    make(&machine.certs, "peer", Purpose::Peer, &HERE);
    assert!(is_member(&machine, "made"));
    assert!(is_server(&machine.certs, "made"));

    let certs = CertDir::ready();
    make(&certs, "peer", Purpose::Peer, &HERE);
    fs::copy(certs.path("client-ca.crt"), certs.path("ca.crt")).unwrap();
    assert!(is_server(&certs, "server") && !is_server(&certs, "made"));
}

/// `keeps_the_ca_from_the_member` in tests/packages/guest_units.sh tries the same under systemd, and
/// `planted.rs` by way of root.
#[test]
fn the_daemon() {
    const DAEMON: u32 = 12345;
    if !rustix::process::geteuid().is_root() {
        return skip("only root gives files away");
    }
    let machine = Machine::new("m1");
    let home = machine.certs.home.dir();
    fs::set_permissions(home, fs::Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(home.join("pki")).unwrap();
    chown(home.join("pki"), Some(DAEMON), Some(DAEMON)).unwrap();
    setup(&machine).good();
    install(&Kind::Ours.program("etcd"), &home.join("etcd"));
    let run = |line: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.current_dir(home).env_clear().uid(DAEMON).gid(DAEMON).args(["-c", line]);
        CommandOutput::of(&shell.output().unwrap())
    };
    run("cat pki/server.key && ./etcd --version").good();
    for name in ["root", "client-ca", "peer-ca"] {
        assert!(run(&format!("cat pki/ca/{name}.key")).stderr.contains("Permission denied"));
    }
    let issue = "cert issue client intruder";
    assert_eq!(run(&format!("./etcd {issue} --pki-dir=pki")).code, Some(1));
    assert!(!machine.certs.path("clients/intruder.crt").exists());
    machine.etcd(issue).good();
}
