//! The certificates of one test: a CA, a server, and valid and invalid clients.

use std::path::PathBuf;
use std::time::Duration;

use etcd::certs::{Ca, Leaf, Purpose, Validity, write_certificate, write_key};
use etcd::config::Tls;
use etcd::types::clock::unix_time;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tempfile::TempDir;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Certificate files in a temporary directory.
pub(crate) struct Pki {
    dir: TempDir,
    ca: Ca,
}

impl Pki {
    /// Creates a CA in `ca.crt`, an untrusted CA in `stranger.crt`, and the key pairs `server`,
    /// `client`, `expired` and `unknown` (signed by the untrusted CA).
    pub(crate) fn new() -> Self {
        Self::with_ca_validity(valid())
    }

    /// Like [`Self::new`], with other dates in `ca.crt`.
    pub(crate) fn with_ca_validity(validity: Validity) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = Ca::create("test authority", validity).unwrap();
        let stranger = Ca::create("stranger", valid()).unwrap();
        let pki = Self { dir, ca };
        write_certificate(&pki.file("ca.crt"), pki.ca.certificate()).unwrap();
        write_certificate(&pki.file("stranger.crt"), stranger.certificate()).unwrap();
        pki.issue("server", Purpose::Server, &["localhost", "127.0.0.1"], valid());
        pki.issue("client", Purpose::Client, &[], valid());
        let past = unix_time() - 10 * DAY;
        let over = Validity { from: past, until: past + DAY };
        pki.issue("expired", Purpose::Client, &[], over);
        pki.write("unknown", &stranger, Purpose::Client, &[], valid());
        pki
    }

    /// Writes `name.crt` and `name.key`, signed by the test's CA, replacing existing files.
    pub(crate) fn issue(&self, name: &str, purpose: Purpose, hosts: &[&str], validity: Validity) {
        self.write(name, &self.ca, purpose, hosts, validity);
    }

    /// Writes a CRL that revokes `name.crt` to `list.crl`, and returns its path.
    pub(crate) fn revoke(&self, name: &str) -> PathBuf {
        let pem = std::fs::read(self.file(&format!("{name}.crt"))).unwrap();
        let (_, block) = x509_parser::pem::parse_x509_pem(&pem).unwrap();
        let serial = block.parse_x509().unwrap().raw_serial().to_vec();
        let list = self.ca.revoke(&[serial], 1, unix_time(), DAY).unwrap();
        write_certificate(&self.file("list.crl"), &list).unwrap();
        self.file("list.crl")
    }

    /// Writes a CRL that revokes nothing and lasts a day to `list.crl`, and returns its path.
    pub(crate) fn empty_list(&self, signed_at: Duration) -> PathBuf {
        let list = self.ca.revoke(&[], signed_at.as_secs(), signed_at, DAY).unwrap();
        write_certificate(&self.file("list.crl"), &list).unwrap();
        self.file("list.crl")
    }

    /// A CRL in DER that revokes `name.crt`, signed by the test's CA.
    pub(crate) fn list(&self, name: &str, number: u64) -> Vec<u8> {
        let pem = std::fs::read(self.file(&format!("{name}.crt"))).unwrap();
        let (_, block) = x509_parser::pem::parse_x509_pem(&pem).unwrap();
        let serial = block.parse_x509().unwrap().raw_serial().to_vec();
        let list = self.ca.revoke(&[serial], number, unix_time(), DAY).unwrap();
        x509_parser::pem::parse_x509_pem(list.as_bytes()).unwrap().1.contents
    }

    /// Adds a second CA to `ca.crt`, for certificates that [`Self::issue`] cannot make.
    pub(crate) fn add_ca(&self) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        )
        .unwrap();
        let trusted = std::fs::read_to_string(self.file("ca.crt")).unwrap() + &ca.pem();
        std::fs::write(self.file("ca.crt"), trusted).unwrap();
        ca
    }

    fn write(&self, name: &str, ca: &Ca, purpose: Purpose, hosts: &[&str], validity: Validity) {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        let leaf = Leaf { common_name: name.to_owned(), hosts, purpose, validity };
        let issued = ca.issue(&leaf).unwrap();
        write_certificate(&self.file(&format!("{name}.crt")), &issued.certificate).unwrap();
        write_key(&self.file(&format!("{name}.key")), &issued.key).unwrap();
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The flags of a server that presents `server.crt` and requires client certificates.
    pub(crate) fn server_flags(&self) -> Vec<String> {
        let flag = |name: &str, file: &str| format!("--{name}={}", self.file(file).display());
        vec![
            flag("cert-file", "server.crt"),
            flag("key-file", "server.key"),
            flag("trusted-ca-file", "ca.crt"),
            "--client-cert-auth".to_owned(),
        ]
    }

    /// The flags of a member that presents `peer.crt` and requires peer certificates.
    pub(crate) fn peer_flags(&self) -> Vec<String> {
        let flag = |name: &str, file: &str| format!("--peer-{name}={}", self.file(file).display());
        vec![
            flag("cert-file", "peer.crt"),
            flag("key-file", "peer.key"),
            flag("trusted-ca-file", "ca.crt"),
            "--peer-client-cert-auth".to_owned(),
        ]
    }

    /// The `etcdctl` flags that trust the test's CA and present `name.crt`.
    pub(crate) fn client_flags(&self, name: &str) -> Vec<String> {
        let file = |file: &str| self.file(file).display().to_string();
        [
            ("--cacert", "ca.crt"),
            ("--cert", &format!("{name}.crt")),
            ("--key", &format!("{name}.key")),
        ]
        .into_iter()
        .flat_map(|(flag, name)| [flag.to_owned(), file(name)])
        .collect()
    }

    /// The TLS settings of a client that trusts `ca` and presents `name.crt`, if given.
    pub(crate) fn client(&self, ca: &str, name: Option<&str>) -> Tls {
        Tls {
            trusted_ca_file: Some(self.file(ca)),
            cert_file: name.map(|name| self.file(&format!("{name}.crt"))),
            key_file: name.map(|name| self.file(&format!("{name}.key"))),
            ..Tls::default()
        }
    }
}

/// A validity of one day from now.
pub(crate) fn valid() -> Validity {
    Validity::starting(unix_time(), DAY)
}
