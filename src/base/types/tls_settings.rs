//! The TLS settings of a listener or a client, as `config` reads them and `transport` uses them.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The certificates and verification rules of one end of a TLS connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Tls {
    /// The certificate chain to present, in PEM.
    pub cert_file: Option<PathBuf>,
    /// The private key of `cert_file`, in PEM.
    pub key_file: Option<PathBuf>,
    /// The certificate chain that a server presents on outgoing connections.
    pub client_cert_file: Option<PathBuf>,
    /// The private key of `client_cert_file`.
    pub client_key_file: Option<PathBuf>,
    /// The trusted CAs. On a listener, setting them makes client certificates mandatory.
    pub trusted_ca_file: Option<PathBuf>,
    /// The certificate revocation list (CRL).
    pub crl_file: Option<PathBuf>,
    /// The file that stores CRLs received from other members; it need not exist.
    pub passed_crl_file: Option<PathBuf>,
    /// Whether client certificates are required and verified.
    pub client_cert_auth: bool,
    /// Whether to generate a self-signed certificate if none is configured.
    pub auto: bool,
    /// The common names that the remote certificate may have; empty allows any.
    pub allowed_cn: Vec<String>,
    /// The subject alternative names (SAN) that the remote certificate may have; empty allows any.
    pub allowed_hostname: Vec<String>,
    /// Whether to skip the check that a peer's address is among its certificate's SANs.
    pub skip_client_san_verify: bool,
    /// During a transition to the built-in CAs: the port's earlier settings, which hold beside these.
    /// They name a certificate only if that is still to be presented.
    #[doc(hidden)]
    #[serde(skip)]
    pub old: Option<Box<Tls>>,
}

impl Tls {
    /// The paths of all configured files.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let files = [
            &self.cert_file,
            &self.key_file,
            &self.client_cert_file,
            &self.client_key_file,
            &self.trusted_ca_file,
            &self.crl_file,
            &self.passed_crl_file,
        ];
        files.into_iter().flatten()
    }

    /// The files that hold certificates: those to present, and those of the trusted CAs.
    #[doc(hidden)]
    pub fn certificate_files(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.cert_file, &self.client_cert_file, &self.trusted_ca_file].into_iter().flatten()
    }

    /// Whether a TLS listener demands and verifies its callers' certificates.
    #[doc(hidden)]
    pub fn verifies_callers(&self) -> bool {
        self.client_cert_auth || self.trusted_ca_file.is_some()
    }

    /// Whether no TLS setting is configured.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A TLS protocol version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    #[default]
    V12,
    /// TLS 1.3.
    V13,
}

/// TLS settings that apply to every listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsLimits {
    /// The minimum TLS version.
    pub min: TlsVersion,
    /// The maximum TLS version; `None` is the newest.
    pub max: Option<TlsVersion>,
    /// The allowed TLS 1.2 cipher suites by their IANA names; empty allows all that are supported.
    pub cipher_suites: Vec<&'static str>,
    /// The validity of generated certificates in years.
    pub self_signed_cert_validity_years: u32,
    /// Whether a plaintext URL to listen on or to advertise is refused.
    pub required: bool,
    /// Whether private keys that other users can read are accepted.
    pub loose_keys: bool,
}

/// The defaults of the server's flags.
impl Default for TlsLimits {
    fn default() -> Self {
        Self {
            min: TlsVersion::V12,
            max: None,
            cipher_suites: Vec::new(),
            self_signed_cert_validity_years: 1,
            required: false,
            loose_keys: true,
        }
    }
}

/// The supported cipher suites. `--cipher-suites` restricts only TLS 1.2, but etcd accepts TLS 1.3
/// names too.
pub const SUPPORTED_SUITES: [&str; 9] = [
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];
