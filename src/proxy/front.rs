//! A proxy passes its own access on to its clients. So if its certificate is from the built-in CAs,
//! it requires theirs, as the members do.

use std::fs::File;
use std::path::{Path, PathBuf};

use etcd_base::files::parent;
use etcd_base::types::certificate::{BuiltInCa, CertificateInfo};
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_base::types::shell::{shell_path, shell_word};
use etcd_base::types::url::Url;
use etcd_config::Tls;
use etcd_installation::CertTask;
use etcd_pki::certs::{Files, Layout, Purpose, Side, certificates_in, host_name, named_host};

/// What keeps a proxy from verifying its clients.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("it has no server certificate whose key it can read")]
    NoServerCertificate,
    #[error("it has found no client-ca.crt to verify them with")]
    NoCa,
    #[error("it would listen in plaintext on {0}")]
    Plaintext(String),
}

/// The command that runs the proxy. Each has its own flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    GrpcProxy,
    Server,
}

/// The proxy would have served clients without a certificate.
#[derive(Debug, thiserror::Error)]
#[error(
    "the proxy's certificate {} is from the built-in CAs, so the proxy serves only clients that have \
     a certificate, but {obstacle}. {remedy}",
    certificate.display()
)]
pub struct Unprotected {
    certificate: PathBuf,
    obstacle: Obstacle,
    remedy: String,
}

/// The certificate of the built-in CAs with which a proxy connects to the members.
pub struct OwnCertificate {
    files: Files,
    chain: Vec<CertificateInfo>,
    /// The PKI directories of the certificate and of the trusted CAs.
    directories: Vec<Layout>,
    program: Program,
    /// The names that a server certificate of the proxy needs.
    hosts: Vec<String>,
}

impl OwnCertificate {
    /// `None` for another CA's certificate, and for a server's, which gives no access to a member.
    pub fn of(towards_members: &Tls, program: Program, listening: &[Url]) -> Option<Self> {
        let Tls { cert_file, key_file, client_cert_file, client_key_file, .. } = towards_members;
        let certificate = client_cert_file.as_ref().or(cert_file.as_ref())?.clone();
        let key = client_key_file.as_ref().or(key_file.as_ref())?.clone();
        let chain = certificates_in(&certificate);
        let gives_access = chain.first().is_some_and(|leaf| leaf.connects && leaf.role().is_some());
        let files = std::iter::once(&certificate).chain(&towards_members.trusted_ca_file);
        let directories = files.map(|file| Layout::around(file)).collect();
        let files = Files { certificate, key };
        let hosts =
            host_name().into_iter().chain(listening.iter().filter_map(named_host)).collect();
        gives_access.then_some(Self { files, chain, directories, program, hosts })
    }

    /// Takes what the settings towards clients lack for mutual TLS from the PKI directory.
    pub fn protect(&self, mut front: Tls) -> Result<Tls, Unprotected> {
        if front.cert_file.is_none() && front.key_file.is_none() && !front.auto {
            let server = self.server_certificate();
            let server = server.ok_or_else(|| self.refusal(Obstacle::NoServerCertificate))?;
            front.cert_file = Some(server.certificate);
            front.key_file = Some(server.key);
        }
        if !front.verifies_callers() {
            let trusted = self.client_cas(front.cert_file.as_deref());
            front.trusted_ca_file = Some(trusted.ok_or_else(|| self.refusal(Obstacle::NoCa))?);
        }
        Ok(front)
    }

    fn server_certificate(&self) -> Option<Files> {
        let mut pairs = self.directories.iter().map(|layout| layout.pair(Purpose::Server, ""));
        pairs.find(|pair| pair.certificate.is_file() && File::open(&pair.key).is_ok())
    }

    /// The file with the CAs of the members' clients, which are those of the proxy's own certificate.
    fn client_cas(&self, server_certificate: Option<&Path>) -> Option<PathBuf> {
        let of_server = server_certificate.map(Layout::around);
        let directories = || self.directories.iter().chain(&of_server);
        let has_signed = |file: &PathBuf| {
            let cas = certificates_in(file);
            cas.iter().any(|ca| self.chain.iter().any(|own| own.is_signed_by(ca)))
        };
        // The roots may include CAs that are trusted only for servers.
        let has_only_built_in = |file: &PathBuf| {
            certificates_in(file).iter().all(|ca| BuiltInCa::named(&ca.common_name).is_some())
        };
        let roots = directories().map(Layout::root).filter(has_only_built_in);
        directories().map(|layout| layout.ca(Side::Client)).chain(roots).find(has_signed)
    }

    pub fn refusal(&self, obstacle: Obstacle) -> Unprotected {
        let target = self.directory_for_server();
        let server = target.pair(Purpose::Server, "");
        let mut flags = vec![
            ("cert-file", server.certificate),
            ("key-file", server.key),
            ("trusted-ca-file", target.ca(Side::Client)),
        ];
        let (urls, waiver) = match self.program {
            Program::GrpcProxy => ("", "insecure-allow-any-client"),
            Program::Server => {
                flags.push(("client-cert-file", self.files.certificate.clone()));
                flags.push(("client-key-file", self.files.key.clone()));
                ("https:// in its client URLs, and with ", "proxy-insecure-allow-any-client")
            }
        };
        let flags = flags.iter().map(|(flag, path)| format!("--{flag} {}", shell_path(path)));
        let remedy = format!(
            "On a machine with the CA keys, run `{}`. If the cluster has certificate issuers, add \
             --issuer with their URLs, so that the proxy learns of revocations. Give the new directory \
             to the proxy's user on this machine, and start the proxy with {urls}`{}`. If everybody \
             who can reach the proxy may read and write keys, set --{waiver} instead",
            self.issue_command(&target),
            Vec::from_iter(flags).join(" "),
        );
        Unprotected { certificate: self.files.certificate.clone(), obstacle, remedy }
    }

    /// The directory of the proxy's certificate, unless that has the server certificate of a member.
    fn directory_for_server(&self) -> Layout {
        let certificate = &self.files.certificate;
        let own = Layout::around(&std::path::absolute(certificate).unwrap_or(certificate.clone()));
        if own.pair(Purpose::Server, "").certificate.exists() {
            return own.in_dir(&parent(own.dir()).join("proxy-pki"));
        }
        own
    }

    fn issue_command(&self, target: &Layout) -> String {
        let hosts = shell_word(&self.hosts.join(","));
        let out = shell_path(target.dir());
        let with_keys = self.directories.iter().find(|layout| layout.has_ca()).map(Layout::dir);
        let issue = CertTask::Issue { kind: "server", name: "proxy", force: false, role: None };
        let issue = issue.command(with_keys.unwrap_or(Path::new(DEFAULT_DIR)));
        format!("{issue} --san {hosts} --out {out}")
    }
}
