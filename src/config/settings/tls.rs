//! TLS settings of the client and peer listeners.

use std::path::PathBuf;

use super::cipher_suites;
use crate::schema::settings;
use crate::value::{Bool, List, Text, Uint};
pub use etcd_base::types::tls_settings::{Tls, TlsLimits, TlsVersion};

settings! {
    pub(crate) struct ClientTls in Security {
        /// Path to the server's TLS certificate for clients, PEM.
        cert_file: Option<PathBuf> = Text("cert-file", "")
            .file_keys(&["client-transport-security.cert-file"]) as CERT_FILE;
        /// Path to the private key of --cert-file, PEM.
        key_file: Option<PathBuf> = Text("key-file", "")
            .file_keys(&["client-transport-security.key-file"]) as KEY_FILE;
        /// Enable client certificate authentication; a certificate's common name is then a user
        /// name.
        client_cert_auth: bool = Bool("client-cert-auth", "false")
            .file_keys(&["client-transport-security.client-cert-auth"]) as CERT_AUTH;
        /// Path to the trusted CAs of client certificates; setting it makes certificates mandatory.
        trusted_ca_file: Option<PathBuf> = Text("trusted-ca-file", "")
            .file_keys(&["client-transport-security.trusted-ca-file"]) as TRUSTED_CA_FILE;
        /// Path to the revocation list (CRL) of client certificates. The built-in CAs need no setting.
        crl_file: Option<PathBuf> = Text("client-crl-file", "")
            .file_keys(&["ClientTLSInfo.CRLFile"]) as CRL_FILE;
        /// Allowed common names (CN) of client certificates.
        allowed_cn: Vec<String> = List("client-cert-allowed-cn", "")
            .file_keys(&["client-transport-security.allowed-cn", "ClientTLSInfo.AllowedCN"])
            as ALLOWED_CN;
        /// Allowed SAN host names of client certificates.
        allowed_hostname: Vec<String> = List("client-cert-allowed-hostname", "")
            .file_keys(&[
                "client-transport-security.allowed-hostname",
                "ClientTLSInfo.AllowedHostname",
            ]) as ALLOWED_HOSTNAME;
        /// Path to a proxy's certificate for connections to members; --cert-file if empty.
        client_cert_file: Option<PathBuf> = Text("client-cert-file", "")
            .file_keys(&["client-transport-security.client-cert-file"]);
        /// Path to the private key of --client-cert-file.
        client_key_file: Option<PathBuf> = Text("client-key-file", "")
            .file_keys(&["client-transport-security.client-key-file"]);
        /// Serve clients with a generated, self-signed certificate if none is given. Such a
        /// certificate encrypts traffic but does not authenticate the server.
        auto: bool = Bool("auto-tls", "false")
            .file_keys(&["client-transport-security.auto-tls"]) as AUTO;
    }
}

settings! {
    pub(crate) struct PeerTls in Security {
        /// Path to the TLS certificate for peers, PEM.
        cert_file: Option<PathBuf> = Text("peer-cert-file", "")
            .file_keys(&["peer-transport-security.cert-file"]) as CERT_FILE;
        /// Path to the private key of --peer-cert-file, PEM.
        key_file: Option<PathBuf> = Text("peer-key-file", "")
            .file_keys(&["peer-transport-security.key-file"]) as KEY_FILE;
        /// Enable peer certificate authentication.
        client_cert_auth: bool = Bool("peer-client-cert-auth", "false")
            .file_keys(&["peer-transport-security.client-cert-auth"]) as CERT_AUTH;
        /// Path to the trusted CAs of peer certificates.
        trusted_ca_file: Option<PathBuf> = Text("peer-trusted-ca-file", "")
            .file_keys(&["peer-transport-security.trusted-ca-file"]) as TRUSTED_CA_FILE;
        /// Path to the revocation list (CRL) of peer certificates. The built-in CAs need no setting.
        crl_file: Option<PathBuf> = Text("peer-crl-file", "")
            .file_keys(&["PeerTLSInfo.CRLFile"]) as CRL_FILE;
        /// Allowed common names (CN) of peer certificates.
        allowed_cn: Vec<String> = List("peer-cert-allowed-cn", "")
            .file_keys(&["peer-transport-security.allowed-cn", "PeerTLSInfo.AllowedCN"])
            as ALLOWED_CN;
        /// Allowed SAN host names of peer certificates.
        allowed_hostname: Vec<String> = List("peer-cert-allowed-hostname", "")
            .file_keys(&["peer-transport-security.allowed-hostname", "PeerTLSInfo.AllowedHostname"])
            as ALLOWED_HOSTNAME;
        /// Path to the certificate for connections to peers; --peer-cert-file if empty.
        client_cert_file: Option<PathBuf> = Text("peer-client-cert-file", "")
            .file_keys(&["peer-transport-security.client-cert-file"]);
        /// Path to the private key of --peer-client-cert-file.
        client_key_file: Option<PathBuf> = Text("peer-client-key-file", "")
            .file_keys(&["peer-transport-security.client-key-file"]);
        /// Serve peers with a generated, self-signed certificate if none is given.
        auto: bool = Bool("peer-auto-tls", "false")
            .file_keys(&["peer-transport-security.auto-tls"]) as AUTO;
        /// Skip verification of the SAN field in the certificates of peers.
        skip_client_san_verify: bool = Bool("peer-skip-client-san-verification", "false")
            .file_keys(&[
                "peer-transport-security.skip-client-san-verification",
                "PeerTLSInfo.SkipClientSANVerify",
            ])
            .aliases(&["experimental-peer-skip-client-san-verification"]) as SKIP_SAN_VERIFICATION;
    }
}

impl From<ClientTls> for Tls {
    fn from(flags: ClientTls) -> Self {
        Self {
            cert_file: flags.cert_file,
            key_file: flags.key_file,
            client_cert_file: flags.client_cert_file,
            client_key_file: flags.client_key_file,
            trusted_ca_file: flags.trusted_ca_file,
            crl_file: flags.crl_file,
            client_cert_auth: flags.client_cert_auth,
            auto: flags.auto,
            allowed_cn: flags.allowed_cn,
            allowed_hostname: flags.allowed_hostname,
            ..Self::default()
        }
    }
}

impl From<PeerTls> for Tls {
    fn from(flags: PeerTls) -> Self {
        Self {
            cert_file: flags.cert_file,
            key_file: flags.key_file,
            client_cert_file: flags.client_cert_file,
            client_key_file: flags.client_key_file,
            trusted_ca_file: flags.trusted_ca_file,
            crl_file: flags.crl_file,
            client_cert_auth: flags.client_cert_auth,
            auto: flags.auto,
            allowed_cn: flags.allowed_cn,
            allowed_hostname: flags.allowed_hostname,
            skip_client_san_verify: flags.skip_client_san_verify,
            ..Self::default()
        }
    }
}

fn parse_version(text: &str) -> Result<Option<TlsVersion>, String> {
    match text {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(TlsVersion::V12)),
        "TLS1.3" => Ok(Some(TlsVersion::V13)),
        _ => Err(format!("unexpected TLS version {text:?} (must be one of: TLS1.2, TLS1.3)")),
    }
}

settings! {
    pub(crate) struct TlsFlags in Security {
        /// Minimum TLS version: TLS1.2 or TLS1.3.
        min: TlsVersion = Text("tls-min-version", "TLS1.2") as MIN_VERSION
            => |text| parse_version(&text).map(Option::unwrap_or_default);
        /// Maximum TLS version: TLS1.2 or TLS1.3; defaults to the newest supported version.
        max: Option<TlsVersion> = Text("tls-max-version", "") => |text| parse_version(&text);
        /// Allowed TLS 1.2 cipher suites by their IANA names; empty allows all that are supported.
        cipher_suites: Vec<&'static str> = List("cipher-suites", "") as CIPHER_SUITES
            // `check::suites` reports the unknown names.
            => |names| Ok(names.iter().filter_map(|name| cipher_suites::supported(name)).collect());
        /// Validity of generated certificates in years.
        self_signed_cert_validity_years: u32 = Uint("self-signed-cert-validity", "1")
            => |years| Ok(u32::try_from(years).unwrap_or(u32::MAX).max(1));
        /// Refuse to start if a URL to listen on or to advertise is plaintext http. A metrics
        /// URL on loopback is exempt.
        required: bool = Bool("require-tls", "false") as REQUIRED;
        /// Whether to accept private keys and a data directory that other users can read. If unset,
        /// etcd warns about such keys and changes the data directory to mode 0700. If true, etcd
        /// leaves the directory unchanged. If false, as in the packaged service, etcd refuses to
        /// start with such permissions.
        loose_keys: bool = Bool("allow-loose-modes", "true").unset_is_distinct() as ALLOW_LOOSE_MODES;
    }
}

impl From<TlsFlags> for TlsLimits {
    fn from(flags: TlsFlags) -> Self {
        Self {
            min: flags.min,
            max: flags.max,
            cipher_suites: flags.cipher_suites,
            self_signed_cert_validity_years: flags.self_signed_cert_validity_years,
            required: flags.required,
            loose_keys: flags.loose_keys,
        }
    }
}
