//! Keys and CAs in the forms that OpenSSL and other tools write, and the refusals of the others.

use std::path::Path;

use etcd::certs::{Key, OldCa, certificates_in};
use etcd::types::clock::unix_time;

use super::algorithms::shell;
use crate::support::command::CommandOutput;
use crate::support::reference;
use crate::support::server::{Kind, Server};

/// Creates a version 1 CA, and certificates and keys below it. `label` changes only the PEM label.
const FILES: &str = r#"
umask 077
label() { sed -E "s/(BEGIN|END) [A-Z0-9 ]+-/\1 $1-/"; }
sign() { # KEY NAME EXTENSIONS
  printf '%s\n' $3 > extensions
  openssl req -new -key $1.key -subj /CN=$2 |
    openssl x509 -req -days 2 -extfile extensions -set_serial 7 -CA ca.crt -CAkey ca.key -out $2.crt
}
openssl ecparam -name prime256v1 -genkey -noout -out ca.key
openssl req -new -key ca.key -subj /CN=ca | openssl x509 -req -days 2 -signkey ca.key -out ca.crt
label 'TRUSTED CERTIFICATE' < ca.crt > trusted.crt
label 'X509 CERTIFICATE' < ca.crt > x509.crt
openssl x509 -in ca.crt -addreject serverAuth -out rejected.crt

openssl ecparam -name prime256v1 -genkey -out ec.key
openssl genpkey -algorithm RSA -out rsa.key
openssl genpkey -algorithm ed25519 -out ed.key
address=subjectAltName=IP:127.0.0.1
for key in ec rsa ed; do sign $key $key $address; done
sign ec microsoft "$address 1.3.6.1.4.1.311.21.10=critical,DER:3000"
sign ec name subjectAltName=DNS:127.0.0.1
sign ec server-only "$address extendedKeyUsage=serverAuth"

label 'RSA PRIVATE KEY' < rsa.key > rsa-pkcs8.key
openssl pkey -in rsa.key -traditional | label 'PRIVATE KEY' > rsa-pkcs1.key
openssl pkey -in ec.key | label 'ECDSA PRIVATE KEY' | cat ec.crt - > ec-both.key
label 'ED25519 PRIVATE KEY' < ed.key > ed-talos.key
openssl pkey -in ca.key -pubout | label 'EC PUBLIC KEY' > ca.pub
label 'RSA PRIVATE KEY' < ca.key > ca-as-rsa.key
openssl pkey -in ec.key -aes128 -passout pass:secret -out encrypted-pkcs8.key
openssl pkey -in ec.key -aes128 -passout pass:secret -traditional -out encrypted-sec1.key
"#;

fn start(kind: &Kind, home: &Path, certificate: &str, key: &str) -> Server {
    let home = home.display();
    let flags = [
        format!("--cert-file={home}/{certificate}"),
        format!("--key-file={home}/{key}"),
        format!("--trusted-ca-file={home}/trusted.crt"),
        format!(
            "--auth-token=jwt,sign-method=ES256,priv-key={home}/ca-as-rsa.key,pub-key={home}/ca.pub"
        ),
    ];
    Server::start_with(kind, "https", &flags.each_ref().map(String::as_str))
}

/// Reads a key; `files` are the CA, the certificate and its key.
fn get(kind: &Kind, server: &Server, home: &Path, files: [&str; 3]) -> CommandOutput {
    let [ca, certificate, key] = files;
    let mut command = kind.etcdctl(&server.url());
    command.current_dir(home).args(["--cacert", ca, "--cert", certificate, "--key", key]);
    CommandOutput::run(command.args(["get", "key"]))
}

fn compare(kind: &Kind, home: &Path) {
    let server = start(kind, home, "rsa.crt", "rsa-pkcs8.key");
    for files in [
        ["ca.crt", "ec.crt", "ec.key"],
        ["trusted.crt", "ec-both.key", "ec-both.key"],
        ["x509.crt", "rsa.crt", "rsa-pkcs1.key"],
        ["ca.crt", "ed.crt", "ed-talos.key"],
    ] {
        get(kind, &server, home, files).good();
    }
    for (files, cause) in [
        (["ca.crt", "ec.crt", "encrypted-pkcs8.key"], "encrypted with a passphrase"),
        (["ca.crt", "ec.crt", "encrypted-sec1.key"], "encrypted with a passphrase"),
        (["rejected.crt", "ec.crt", "ec.key"], "trust settings"),
    ] {
        let refused = get(kind, &server, home, files);
        let is_explained = !matches!(kind, Kind::Ours) || refused.stderr.contains(cause);
        assert!(refused.code != Some(0) && is_explained, "{files:?}: {refused:?}");
    }
}

fn files() -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    shell(home.path(), FILES);
    home
}

#[test]
fn keys_and_cas_are_read_whatever_their_label() {
    compare(&Kind::Ours, files().path());
}

#[test]
#[ignore = "needs real etcd"]
fn real_etcd_accepts_and_refuses_the_same() {
    compare(&Kind::Reference(reference::folder()), files().path());
}

#[test]
fn a_version_1_ca_can_sign_the_new_root_of_a_takeover() {
    let home = files();
    let key = Key::read(&home.path().join("ca-as-rsa.key")).unwrap().unwrap();
    let served = certificates_in(&home.path().join("ec.crt"));
    let known = certificates_in(&home.path().join("trusted.crt"));
    let old = OldCa::new(key, &served, &known, vec!["127.0.0.1".to_owned()], unix_time());
    assert_eq!(old.err(), None);
}

fn run(home: &Path, arguments: &[&str]) -> CommandOutput {
    CommandOutput::run(Kind::Ours.command("etcd").current_dir(home).args(arguments))
}

#[test]
fn a_server_starts_with_a_certificate_that_clients_refuse_and_both_name_the_cause() {
    let home = files();
    let home = home.path();
    for (certificate, cause) in [
        ("microsoft.crt", "critical extension 1.3.6.1.4.1.311.21.10 of Microsoft"),
        ("name.crt", "lists the address 127.0.0.1 as a DNS name"),
    ] {
        let mut server = start(&Kind::Ours, home, certificate, "ec.key");
        server.process.wait_line(cause, |line| line.contains(cause).then_some(()));
        let files = ["--cacert=ca.crt", "--cert=ec.crt", "--key=ec.key"];
        let verified = run(home, &[&["cert", "verify", &server.url()], &files[..]].concat());
        assert!(verified.code == Some(1) && verified.stdout.contains(cause), "{verified:?}");
    }
}

#[test]
fn config_check_fails_for_a_peer_certificate_with_which_no_cluster_forms() {
    let home = files();
    let check = |certificate: &str, others: &str| {
        let settings = format!(
            "name: a\n\
             listen-peer-urls: https://127.0.0.1:2380\n\
             initial-advertise-peer-urls: https://127.0.0.1:2380\n\
             initial-cluster: a=https://127.0.0.1:2380{others}\n\
             peer-transport-security:\n  \
               cert-file: {certificate}\n  key-file: ec.key\n  trusted-ca-file: ca.crt\n"
        );
        std::fs::write(home.path().join("etcd.yml"), settings).unwrap();
        run(home.path(), &["config", "check", "etcd.yml"])
    };
    let others = ",b=https://127.0.0.2:2380";
    check("ec.crt", others).good();
    for (others, code) in [(others, 1), ("", 0)] {
        let checked = check("server-only.crt", others);
        let is_explained = checked.stderr.contains("lacks clientAuth");
        assert!(checked.code == Some(code) && is_explained, "{checked:?}");
    }
}
