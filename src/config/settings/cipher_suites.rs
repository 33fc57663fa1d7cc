//! The cipher suite names that `--cipher-suites` accepts.
//!
//! They are listed here rather than taken from rustls, so that an unknown name is reported with all
//! other configuration errors, even if no listener uses TLS.

pub use etcd_base::types::tls_settings::SUPPORTED_SUITES as SUPPORTED;

/// Go's older names of two suites, each with its IANA name.
const OLDER: [(&str, &str); 2] = [
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"),
];

/// Suites that etcd accepts and rustls does not implement: CBC, RC4, 3DES and static RSA.
const RETIRED: [&str; 16] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

/// The IANA name of the suite, if it is supported.
pub fn supported(name: &str) -> Option<&'static str> {
    let older = OLDER.iter().find(|(older, _)| *older == name);
    let name = older.map_or(name, |(_, registered)| registered);
    SUPPORTED.iter().find(|suite| **suite == name).copied()
}

pub(crate) fn is_retired(name: &str) -> bool {
    RETIRED.contains(&name)
}
