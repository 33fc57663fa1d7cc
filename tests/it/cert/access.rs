//! Which clients a server with the files of `etcd cert init` admits; uses the real etcdctl if
//! available.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use etcd::certs::{Ca, Key, Leaf, Purpose, Validity, write_certificate, write_key};
use etcd::config::{Tls, TlsLimits};
use etcd::transport::{Material, dial};
use etcd::types::clock::unix_time;
use etcd::types::url::Url;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cert::{CertDir, replace_server};
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::reference;
use crate::support::server::Kind;

const DAY: Duration = Duration::from_secs(86_400);

/// The real etcdctl, or ours where there is none.
fn real_or_our_etcdctl() -> PathBuf {
    reference::optional().map_or_else(|| Kind::Ours.program("etcdctl"), |dir| dir.join("etcdctl"))
}

pub(super) fn ctl(url: &str, ca: &Path, pair: Option<&Path>, words: &[&str]) -> CommandOutput {
    let mut command = Command::new(real_or_our_etcdctl());
    command.env_clear().args(["--dial-timeout=2s", "--command-timeout=4s", "--endpoints", url]);
    command.arg("--cacert").arg(ca);
    if let Some(pair) = pair {
        command.arg("--cert").arg(pair.with_extension("crt"));
        command.arg("--key").arg(pair.with_extension("key"));
    }
    CommandOutput::of(&command.args(words).output().unwrap())
}

/// Issues a certificate directly from one of the directory's CAs, with a purpose or dates that the
/// commands would not produce.
fn sign(certs: &CertDir, side: &str, name: &str, purpose: Purpose, validity: Validity) -> PathBuf {
    let key = Key::from_pem("key", &certs.read(&format!("ca/{side}-ca.key"))).unwrap();
    let ca = Ca::load("authority", &certs.read(&format!("{side}-ca.crt")), key).unwrap();
    let hosts = vec!["127.0.0.1".to_owned()];
    let issued =
        ca.issue(&Leaf { common_name: name.to_owned(), hosts, purpose, validity }).unwrap();
    let stem = certs.path(name);
    write_certificate(&stem.with_extension("crt"), &issued.certificate).unwrap();
    write_key(&stem.with_extension("key"), &issued.key).unwrap();
    stem
}

#[test]
fn init_yields_files_that_serve_the_real_etcdctl() {
    let certs = CertDir::ready();
    let server = certs.server();
    let ca = certs.path("ca.crt");
    let admin = certs.path("clients/admin");
    let put = ctl(&server.url(), &ca, Some(&admin), &["put", "foo", "bar"]).good();
    assert_eq!(put.stdout, "OK\n");
    let get = ctl(&server.url(), &ca, Some(&admin), &["get", "foo"]).good();
    assert_eq!(get.stdout, "foo\nbar\n");
}

#[test]
fn administrative_calls_are_logged_with_the_common_name() {
    let certs = CertDir::ready();
    let mut server = certs.server();
    let ca = certs.path("ca.crt");
    let admin = certs.path("clients/admin");
    ctl(&server.url(), &ca, Some(&admin), &["defrag"]).good();
    let refused = ctl(&server.url(), &ca, Some(&admin), &["member", "remove", "1"]);
    assert_ne!(refused.code, Some(0));
    let serial = certs.run(&["status", "pki/clients/admin.crt", "--output=json"]).good().json()
        ["certificates"][0]["serial"]
        .clone();
    for (method, code) in [("Defragment", "OK"), ("MemberRemove", "NotFound")] {
        let line = server.process.wait_line(method, |line| {
            let line: serde_json::Value = serde_json::from_str(line).ok()?;
            (line["msg"] == "administrative call" && line["method"] == method).then_some(line)
        });
        let printed = [&line["code"], &line["common-name"], &line["serial"]];
        assert_eq!(printed, [&code.into(), &"admin".into(), &serial], "{line}");
        assert!(line["remote-addr"].as_str().unwrap().starts_with("127.0.0.1:"), "{line}");
    }
}

#[test]
fn administrative_calls_are_logged_with_the_uri_san() {
    let certs = CertDir::ready();
    let mut server = certs.server();
    let key = rcgen::KeyPair::from_pem(&certs.read("ca/client-ca.key")).unwrap();
    let issuer = rcgen::Issuer::from_ca_cert_pem(&certs.read("client-ca.crt"), key).unwrap();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let uri = "spiffe://example.org/backup";
    let mut params = rcgen::CertificateParams::default();
    params.subject_alt_names.push(rcgen::SanType::URI(uri.try_into().unwrap()));
    params.extended_key_usages.push(rcgen::ExtendedKeyUsagePurpose::ClientAuth);
    let certificate = params.signed_by(&key, &issuer).unwrap().pem();
    let stem = certs.path("backup");
    write_certificate(&stem.with_extension("crt"), &certificate).unwrap();
    let key = Key::from_pem("key", &key.serialize_pem()).unwrap();
    write_key(&stem.with_extension("key"), &key.secret()).unwrap();
    ctl(&server.url(), &certs.path("ca.crt"), Some(&stem), &["defrag"]).good();
    let line = server.process.wait_line("the call", |line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        (line["msg"] == "administrative call").then_some(line)
    });
    assert_eq!((&line["uris"], &line["method"]), (&uri.into(), &"Defragment".into()), "{line}");
}

/// The JSON gateway's response to a range request by `admin`.
fn through_the_gateway(certs: &CertDir, url: &str) -> String {
    post(certs, url, "admin", "kv/range", "", "{\"key\":\"Zm9v\"}")
}

/// The whole response to a JSON request by this client; each of the `headers` ends with CRLF.
pub(super) fn post(
    certs: &CertDir,
    url: &str,
    client: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> String {
    let pair = certs.path(&format!("clients/{client}"));
    let tls = Tls {
        trusted_ca_file: Some(certs.path("ca.crt")),
        cert_file: Some(pair.with_extension("crt")),
        key_file: Some(pair.with_extension("key")),
        ..Tls::default()
    };
    let material = Material::load(&tls, &TlsLimits::default()).unwrap();
    let mut config = material.client_config(false).unwrap();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let url = Url::parse(url).unwrap();
        let mut stream = dial(&url, Some(&Arc::new(config))).await.unwrap();
        let head = format!(
            "POST /v3/{path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}"
        );
        let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut result = Vec::new();
        // The server may close the connection without a TLS close_notify.
        let _ = stream.read_to_end(&mut result).await;
        String::from_utf8_lossy(&result).into_owned()
    })
}

#[test]
#[ignore = "needs real etcd"]
fn real_etcd_serves_with_the_same_files() {
    let dir = reference::folder();
    let certs = CertDir::ready();
    let stranger = CertDir::ready();
    // etcd's gateway dials the configured address, so port 0 cannot be used.
    let addr = address::reserve();
    certs.run(&["renew", "server", "--san", &addr.ip().to_string()]).good();
    let urls = ["listen", "advertise"].map(|word| format!("--{word}-client-urls=https://{addr}"));
    let server = certs.server_of(&Kind::Reference(dir), &[&urls[0], &urls[1]]);
    let ca = certs.path("ca.crt");
    let admin = certs.path("clients/admin");
    let put = |pair: &Path| ctl(&server.url(), &ca, Some(pair), &["put", "foo", "bar"]);
    assert_eq!(put(&admin).good().stdout, "OK\n");
    // etcd's gateway presents the server certificate as its client certificate.
    let result = through_the_gateway(&certs, &server.url());
    assert!(result.contains("\"value\":\"YmFy\""), "{result}");
    assert_ne!(put(&stranger.path("clients/admin")).code, Some(0));
    assert_ne!(put(&certs.path("peer")).code, Some(0), "a member passed for a client");
    assert_eq!(certs.run(&["verify", &server.url()]).good().code, Some(0));
    certs.run(&["revoke", "admin", "--accept-loss=access"]).good();
    assert_ne!(put(&admin).code, Some(0), "a revoked client got in");
}

#[test]
fn invalid_client_certificates_are_refused_with_the_reason() {
    let certs = CertDir::ready();
    let stranger = CertDir::ready();
    let mut server = certs.server();
    let now = unix_time();
    let past = Validity { from: now - 10 * DAY, until: now - 9 * DAY };
    let expired = sign(&certs, "client", "expired", Purpose::Client, past);
    let serving = sign(&certs, "client", "serving", Purpose::Server, Validity::starting(now, DAY));
    let ca = certs.path("ca.crt");
    let unknown = "certificate signed by an unknown authority";
    let foreign = stranger.name_of("client-ca.crt");
    let trusted = certs.name_of("client-ca.crt");
    for (pair, reasons) in [
        (None, &["certificate required"][..]),
        // The log names both the client's CA and the trusted one.
        (Some(stranger.path("clients/admin")), &[unknown, &foreign, &trusted]),
        (Some(expired), &["expired"]),
        (Some(serving), &["issued for a server"]),
        // A peer certificate is not accepted as a client certificate: it has another CA.
        (Some(certs.path("peer")), &[unknown]),
    ] {
        let result = ctl(&server.url(), &ca, pair.as_deref(), &["put", "k", "v"]);
        assert_ne!(result.code, Some(0), "{pair:?} got in");
        for reason in reasons {
            server.wait_rejection(reason);
        }
    }
    // The client also refuses a server whose CA it does not trust.
    let admin = certs.path("clients/admin");
    let other = stranger.path("ca.crt");
    assert_ne!(ctl(&server.url(), &other, Some(&admin), &["put", "k", "v"]).code, Some(0));
    ctl(&server.url(), &ca, Some(&admin), &["put", "k", "v"]).good();
}

#[test]
fn a_server_name_mismatch_is_not_logged_as_an_unknown_ca() {
    let certs = CertDir::ready();
    replace_server(&certs, &["db9.example"], Purpose::Server, Validity::starting(unix_time(), DAY));
    let mut server = certs.server();
    let port = server.address().rsplit(':').next().unwrap();
    let url = format!("https://localhost:{port}");
    let ca = certs.path("ca.crt");
    let admin = certs.path("clients/admin");
    assert_ne!(ctl(&url, &ca, Some(&admin), &["put", "k", "v"]).code, Some(0));
    let line = server.process.wait_line("the refusal", |line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        (line["reason"] == "client_distrusts_us").then_some(line)
    });
    let printed = line["error"].as_str().unwrap();
    let lists =
        "asked for \"localhost\", but this server's certificate is valid for [\"db9.example\"]";
    assert!(printed.contains(lists) && !printed.contains("--cacert"), "{printed}");
}

#[test]
fn a_revoked_client_is_refused_without_a_restart() {
    let certs = CertDir::ready();
    certs.run(&["issue", "client", "app"]).good();
    let mut server = certs.server();
    let ca = certs.path("ca.crt");
    let app = certs.path("clients/app");
    ctl(&server.url(), &ca, Some(&app), &["put", "k", "v"]).good();
    let result = certs.run(&["revoke", "app", "--output=json"]).good().json();
    let serial = result["revoked"][0]["serial"].as_str().unwrap().to_owned();
    // The server checks the CRL file at most once a second.
    crate::support::wait::eventually("the refusal", || {
        (ctl(&server.url(), &ca, Some(&app), &["put", "k", "v"]).code != Some(0)).then_some(())
    });
    server.wait_rejection(&format!("certificate serial {serial} revoked"));
    ctl(&server.url(), &ca, Some(&certs.path("clients/admin")), &["put", "k", "v"]).good();
    let status = certs.run(&["status"]);
    assert_eq!(status.code, Some(1));
    let row = status.stdout.lines().find(|line| line.starts_with("clients/app.crt")).unwrap();
    assert!(row.ends_with("revoked"), "{row}");
    let renewed = certs.run(&["renew", "app"]);
    assert_eq!(renewed.code, Some(1), "{}", renewed.stdout);
    assert!(renewed.stderr.contains("was revoked; --force"), "{}", renewed.stderr);
    let again = certs.run(&["revoke", &serial]).good();
    assert!(again.stdout.contains("was already revoked"), "{}", again.stdout);
    let nobody = certs.run(&["revoke", "nobody"]);
    assert_eq!(nobody.code, Some(1), "{}", nobody.stdout);
}

#[test]
fn another_ca_is_trusted_without_a_restart() {
    let certs = CertDir::ready();
    let other = CertDir::ready();
    let server = certs.server();
    let pair = other.path("clients/admin");
    let put = || ctl(&server.url(), &certs.path("ca.crt"), Some(&pair), &["put", "k", "v"]).code;
    assert_ne!(put(), Some(0));
    let both = format!("{}{}", certs.read("client-ca.crt"), other.read("client-ca.crt"));
    write_certificate(&certs.path("client-ca.crt"), &both).unwrap();
    crate::support::wait::eventually("the other authority", || (put() == Some(0)).then_some(()));
}

#[test]
fn a_renewed_server_certificate_is_shown_without_a_restart() {
    let certs = CertDir::ready();
    let server = certs.server();
    let ca = certs.path("ca.crt");
    let admin = certs.path("clients/admin");
    let serial = |result: &CommandOutput| result.json()["certificates"][0]["serial"].clone();
    let presented = || certs.run(&["status", "--endpoints", &server.url(), "--output=json"]).good();
    let before = serial(&presented());
    certs.run(&["renew", "--force"]).good();
    crate::support::wait::eventually("the new certificate", || {
        (serial(&presented()) != before).then_some(())
    });
    ctl(&server.url(), &ca, Some(&admin), &["put", "k", "v"]).good();
}
