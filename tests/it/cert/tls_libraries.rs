//! NSS, GnuTLS and OpenSSL accept our server certificates, and those that they refuse are renewed.
//! The module `chains` tries every chain.

use std::path::{Path, PathBuf};
use std::process::Command;

use etcd::certs::{CertificateInfo, Layout, Lifetimes, Pki, write_certificate};
use etcd::types::clock::unix_time;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose};

use super::load::{point_at, url};
use super::{CertDir, enrol};
use crate::support::allowed::skip;
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

pub(super) const NSS: &str = "libcurl-nss.so.4";
pub(super) const GNUTLS: &str = "libcurl-gnutls.so.4";
pub(super) const OPENSSL: &str = "libcurl.so.4";

pub(super) fn libcurl(library: &str) -> Command {
    let mut command = Command::new("python3");
    command.args(["-c", include_str!("libcurl.py"), library]).env("no_proxy", "*");
    command
}

/// Gets `/version` through a build of libcurl; `None` if that is not installed. `files` are the CA,
/// and optionally a client's certificate and key.
pub(super) fn curl(library: &str, server: &str, files: &[PathBuf]) -> Option<CommandOutput> {
    const MISSING: i32 = 125;
    let output = libcurl(library).arg(format!("{server}/version")).args(files).output().ok();
    let output = output.filter(|output| output.status.code() != Some(MISSING));
    if output.is_none() {
        skip(
            "there is no Python, or no libcurl with GnuTLS, or with NSS and its module for PEM files",
        );
    }
    output.as_ref().map(CommandOutput::of)
}

/// Checks that each build of libcurl verifies the directory's server certificate.
#[track_caller]
fn all_connect(certs: &CertDir) {
    let certificate = format!("--cert-file={}", certs.path("server.crt").display());
    let key = format!("--key-file={}", certs.path("server.key").display());
    let server = Server::start_with(&Kind::Ours, "https", &[&certificate, &key]);
    for library in [NSS, GNUTLS, OPENSSL] {
        let output = curl(library, &server.url(), &[certs.path("ca.crt")]);
        assert_eq!(output.map_or(Some(0), |output| output.code), Some(0), "{library}");
    }
}

fn open(certs: &CertDir) -> Pki {
    Pki::open(Layout::of(&certs.path("")), unix_time()).unwrap()
}

fn leaf(path: &Path) -> CertificateInfo {
    CertificateInfo::from_pem("", &std::fs::read_to_string(path).unwrap()).unwrap().remove(0)
}

/// Certifies the key of `STEM.crt` again, with `digitalSignature` alone, as 1.0.2 did.
fn drop_key_encipherment(certs: &CertDir, stem: &str, ca: &str) {
    let path = certs.path(&format!("{stem}.crt"));
    let old = leaf(&path);
    let key = |name: String| KeyPair::from_pem(&certs.read(&name)).unwrap();
    let ca_certificate = certs.read(&format!("{ca}.crt"));
    let issuer = Issuer::from_ca_cert_pem(&ca_certificate, key(format!("ca/{ca}.key"))).unwrap();
    let mut params = CertificateParams::new(old.hosts).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, old.common_name);
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let moment = |seconds: i64| epoch + std::time::Duration::from_secs(seconds.cast_unsigned());
    params.not_before = moment(old.not_before);
    params.not_after = moment(old.not_after);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.extended_key_usages.extend(old.serves.then_some(ExtendedKeyUsagePurpose::ServerAuth));
    let signed = params.signed_by(&key(format!("{stem}.key")), &issuer).unwrap();
    write_certificate(&path, &(signed.pem() + &ca_certificate)).unwrap();
}

/// Runs `etcd cert renew`, and returns those of the `stems` that it has replaced.
fn renewed<'a>(certs: &CertDir, stems: &[&'a str]) -> Vec<&'a str> {
    let serial = |stem: &str| leaf(&certs.path(&format!("{stem}.crt"))).serial;
    let before: Vec<_> = stems.iter().map(|stem| (*stem, serial(stem))).collect();
    certs.run(&["renew"]).good();
    before.into_iter().filter(|(stem, old)| serial(stem) != *old).map(|(stem, _)| stem).collect()
}

#[test]
fn rsa_server_certificates_are_accepted_and_those_without_key_encipherment_are_renewed_once() {
    let certs = CertDir::new();
    certs.run(&["init", "--key-type=rsa"]).good();
    all_connect(&certs);
    let stems = ["server", "peer", "clients/admin"];
    for (stem, ca) in stems.into_iter().zip(["client-ca", "peer-ca", "client-ca"]) {
        drop_key_encipherment(&certs, stem, ca);
    }
    assert_eq!(renewed(&certs, &stems), ["server", "peer"]);
    assert_eq!(renewed(&certs, &stems), [""; 0]);
}

#[test]
fn a_running_member_replaces_a_chain_with_two_copies_of_the_client_ca() {
    let certs = CertDir::new();
    let addresses = (address::reserve(), address::reserve());
    let _member = enrol::found(&certs, addresses);
    let issuer = enrol::serve(&certs, &["--endpoints", &url(addresses.0)]);
    point_at(&certs, &issuer);
    let pki = open(&certs);
    pki.start_rotation(Lifetimes::default().ca).unwrap();
    drop(pki);
    // While `start` waited, 1.0.2 appended the client CA cross-signed by the new root.
    let path = certs.path("server.crt");
    let old = leaf(&path);
    let copy = certs.read("ca/rotation/old/ca/client-ca-cross.crt");
    write_certificate(&path, &(certs.read("server.crt") + &copy)).unwrap();
    eventually("a new server certificate", || (leaf(&path) != old).then_some(()));
    assert!(!certs.read("server.crt").contains(&copy));
    assert_eq!(renewed(&certs, &["server", "peer"]), [""; 0]);
}
