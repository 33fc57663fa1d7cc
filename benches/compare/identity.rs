//! Certificates for both sides, or none for plaintext.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use etcd::certs::{Ca, Leaf, Purpose, Validity, write_certificate, write_key};
use etcd::config::{Tls, TlsLimits};
use etcd::transport::Material;
use etcd::types::clock::unix_time;
use rustls::ClientConfig;
use rustls::client::Resumption;
use tempfile::TempDir;

use crate::Error;
use crate::client::wire::Wire;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The certificates of a run and the client's TLS configuration.
pub(crate) struct Identity {
    dir: TempDir,
    client: Option<Arc<ClientConfig>>,
}

impl Identity {
    /// Creates a CA and a certificate for each role. They are unused in plaintext runs.
    pub(crate) fn new(plain: bool) -> Result<Self, Error> {
        let dir = tempfile::tempdir()?;
        let validity = Validity::starting(unix_time(), DAY);
        let ca = Ca::create("benchmark", validity)?;
        write_certificate(&dir.path().join("ca.crt"), ca.certificate())?;
        for (name, purpose) in [
            ("server", Purpose::Server),
            ("client", Purpose::Client),
            ("peer", Purpose::Peer),
            ("proxy", Purpose::Client),
        ] {
            let hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
            // The proxy's certificate has no common name, which etcd would take as a user name.
            let common_name = if name == "proxy" { "" } else { name }.to_owned();
            let issued = ca.issue(&Leaf { common_name, hosts, purpose, validity })?;
            write_certificate(&dir.path().join(format!("{name}.crt")), &issued.certificate)?;
            write_key(&dir.path().join(format!("{name}.key")), &issued.key)?;
        }
        let mut identity = Self { dir, client: None };
        if !plain {
            let files = Tls {
                cert_file: Some(identity.file("client.crt")),
                key_file: Some(identity.file("client.key")),
                trusted_ca_file: Some(identity.file("ca.crt")),
                ..Tls::default()
            };
            let material = Material::load(&files, &TlsLimits::default())?;
            let mut config = material.client_config(false)?;
            // Go's clients resume no sessions either.
            config.resumption = Resumption::disabled();
            identity.client = Some(Arc::new(config));
        }
        Ok(identity)
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.client.is_none()
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.is_plain() { "http" } else { "https" }
    }

    /// The name of this transport in the report.
    pub(crate) fn name(&self) -> &'static str {
        if self.is_plain() { "plaintext" } else { "mutual TLS" }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn server_flags(&self) -> Vec<String> {
        if self.is_plain() {
            return Vec::new();
        }
        vec![
            format!("--cert-file={}", self.file("server.crt").display()),
            format!("--key-file={}", self.file("server.key").display()),
            format!("--trusted-ca-file={}", self.file("ca.crt").display()),
            "--client-cert-auth".to_owned(),
        ]
    }

    pub(crate) fn peer_flags(&self) -> Vec<String> {
        if self.is_plain() {
            return Vec::new();
        }
        vec![
            format!("--peer-cert-file={}", self.file("peer.crt").display()),
            format!("--peer-key-file={}", self.file("peer.key").display()),
            format!("--peer-trusted-ca-file={}", self.file("ca.crt").display()),
            "--peer-client-cert-auth".to_owned(),
        ]
    }

    pub(crate) fn proxy_flags(&self) -> Vec<String> {
        if self.is_plain() {
            return Vec::new();
        }
        vec![
            format!("--cert-file={}", self.file("server.crt").display()),
            format!("--key-file={}", self.file("server.key").display()),
            format!("--trusted-ca-file={}", self.file("ca.crt").display()),
            format!("--cert={}", self.file("proxy.crt").display()),
            format!("--key={}", self.file("proxy.key").display()),
            format!("--cacert={}", self.file("ca.crt").display()),
        ]
    }

    /// Flags for kube-apiserver to serve our client and to use the etcd at `address`.
    pub(crate) fn api_server_flags(&self, address: &str) -> Vec<String> {
        let files = [
            ("tls-cert-file", "server.crt"),
            ("tls-private-key-file", "server.key"),
            ("client-ca-file", "ca.crt"),
            ("service-account-key-file", "server.crt"),
            ("service-account-signing-key-file", "server.key"),
            ("etcd-cafile", "ca.crt"),
            ("etcd-certfile", "client.crt"),
            ("etcd-keyfile", "client.key"),
        ];
        let files = files.map(|(flag, name)| format!("--{flag}={}", self.file(name).display()));
        files.into_iter().chain([format!("--etcd-servers=https://{address}")]).collect()
    }

    pub(crate) fn tool_flags(&self, address: &str) -> Vec<String> {
        let mut flags = vec![format!("--endpoints={}://{address}", self.scheme())];
        flags.extend(self.client_flags());
        flags
    }

    pub(crate) fn client_flags(&self) -> Vec<String> {
        if self.is_plain() {
            return Vec::new();
        }
        vec![
            format!("--cacert={}", self.file("ca.crt").display()),
            format!("--cert={}", self.file("client.crt").display()),
            format!("--key={}", self.file("client.key").display()),
        ]
    }

    pub(crate) async fn connect(&self, address: &str, count: usize) -> Result<Vec<Wire>, Error> {
        let mut wires = Vec::new();
        for _ in 0..count {
            wires.push(Wire::connect(self.scheme(), address, self.client.as_ref()).await?);
        }
        Ok(wires)
    }
}
