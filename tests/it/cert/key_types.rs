//! `--key-type`: RSA keys for clients that can use no others, and renewals that keep the type.

use std::path::Path;

use etcd::certs::{CertificateInfo, KeyType};

use super::CertDir;
use super::access::ctl;
use super::enrol::{join, serve, token};
use super::tls_libraries::{self, NSS};
use crate::support::command::CommandOutput;
use crate::support::server::Kind;

fn certificate(path: &Path) -> CertificateInfo {
    CertificateInfo::from_pem("", &std::fs::read_to_string(path).unwrap()).unwrap().remove(0)
}

fn key_type(path: &Path) -> &'static str {
    KeyType::choose(None, Some(&certificate(path))).name()
}

/// Runs `command`, and checks that it gives the certificate a new key of the `expected` type.
#[track_caller]
fn replaces_key(path: &Path, expected: &str, command: impl FnOnce() -> CommandOutput) {
    let before = certificate(path).spki;
    command().good();
    assert_ne!(certificate(path).spki, before);
    assert_eq!(key_type(path), expected);
}

#[test]
fn an_rsa_key_stays_one_until_another_type_is_requested() {
    let certs = CertDir::ready();
    let app = certs.path("clients/app.crt");
    certs.run(&["issue", "client", "app", "--key-type=rsa"]).good();
    assert_eq!(key_type(&app), "rsa");
    replaces_key(&app, "rsa", || certs.run(&["renew", "--force"]));
    assert_eq!(key_type(&certs.path("clients/admin.crt")), "ecdsa");
    replaces_key(&app, "rsa", || certs.run(&["issue", "client", "app", "--force"]));

    let before = certs.contents();
    certs.run(&["renew", "app", "--key-type=rsa"]).good();
    for (words, code, reason) in [
        (&["issue", "client", "app", "--key-type=ecdsa"][..], 1, "etcd cert renew"),
        (&["csr", "client", "app", "--key-type=ecdsa"], 1, "--out"),
        (&["issue", "client", "new", "--key-type=dsa"], 2, "ecdsa or rsa"),
    ] {
        let refused = certs.run(words);
        assert!(refused.code == Some(code) && refused.stderr.contains(reason), "{refused:?}");
    }
    assert!(certs.contents() == before, "a file has changed");
    replaces_key(&app, "ecdsa", || certs.run(&["renew", "app", "--key-type=ecdsa"]));
}

#[test]
fn a_machine_with_rsa_keys_serves_and_a_csr_has_one() {
    let certs = CertDir::new();
    certs.run(&["init", "--key-type=rsa"]).good();
    certs.run(&["csr", "client", "app", "--key-type=rsa"]).good();
    certs.run(&["sign", "client", "pki/clients/app.csr"]).good();
    for name in ["server", "peer", "clients/admin", "clients/app"] {
        assert_eq!(key_type(&certs.path(&format!("{name}.crt"))), "rsa", "{name}");
    }
    let server = certs.server();
    let app = certs.path("clients/app");
    ctl(&server.url(), &certs.path("ca.crt"), Some(&app), &["put", "k", "v"]).good();
}

#[test]
fn an_issuer_renews_the_key_type_that_a_client_has_joined_with() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    let home = certs.home.path("app");
    let app = home.join("pki/clients/app.crt");
    let new_token = || token(&certs, &issuer, "client", "app", &[]);
    let renew = |flag: &str| {
        let mut command = Kind::Ours.command("etcd");
        command.current_dir(&home).args(["cert", "renew", "--pki-dir=pki", flag]);
        CommandOutput::of(&command.output().unwrap())
    };
    join(&home, &new_token(), &["--key-type=rsa"]).good();
    assert_eq!(key_type(&app), "rsa");
    replaces_key(&app, "rsa", || renew("--force"));
    replaces_key(&app, "rsa", || join(&home, &new_token(), &["--force"]));
    replaces_key(&app, "ecdsa", || renew("--key-type=ecdsa"));
    replaces_key(&app, "rsa", || join(&home, &new_token(), &["--key-type=rsa"]));
}

#[test]
fn curl_with_nss_connects_after_the_command_of_the_manual() {
    let certs = CertDir::ready();
    let server = certs.server();
    let files = ["ca.crt", "clients/admin.crt", "clients/admin.key"].map(|name| certs.path(name));
    let curl = || tls_libraries::curl(NSS, &server.url(), &files);
    let Some(refused) = curl() else { return };
    assert_eq!(refused.code, Some(35), "NSS cannot use an ECDSA key");
    let manual = include_str!("../../../docs/runbooks/error-messages.md");
    assert!(manual.contains("`etcd cert renew admin --key-type rsa`"));
    certs.run(&["renew", "admin", "--key-type", "rsa"]).good();
    assert!(curl().unwrap().good().stdout.contains("etcdserver"));
}
