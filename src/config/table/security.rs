//! Settings of TLS and of who may ask.

use super::{Kind, Setting};

const NO_DIALLING: &str = "this server never dials itself";

pub(super) const SETTINGS: &[Setting] = &[
    Setting::new(
        "cert-file",
        Kind::Text,
        "",
        "Path to the server's TLS certificate for clients, PEM.",
    )
    .at(&["client-transport-security.cert-file"]),
    Setting::new("key-file", Kind::Text, "", "Path to the private key of --cert-file, PEM.")
        .at(&["client-transport-security.key-file"]),
    Setting::new(
        "client-cert-auth",
        Kind::Bool,
        "false",
        "Enable client certificate authentication.",
    )
    .at(&["client-transport-security.client-cert-auth"]),
    Setting::new(
        "trusted-ca-file",
        Kind::Text,
        "",
        "Path to the trusted CAs of client certificates; setting it enables --client-cert-auth.",
    )
    .at(&["client-transport-security.trusted-ca-file"]),
    Setting::new(
        "client-crl-file",
        Kind::Text,
        "",
        "Path to the revocation list (CRL) of client certificates.",
    )
    .at(&["ClientTLSInfo.CRLFile"]),
    Setting::new(
        "client-cert-allowed-cn",
        Kind::List,
        "",
        "Allowed common names (CN) of client certificates.",
    )
    .at(&["client-transport-security.allowed-cn", "ClientTLSInfo.AllowedCN"]),
    Setting::new(
        "client-cert-allowed-hostname",
        Kind::List,
        "",
        "Allowed SAN host names of client certificates.",
    )
    .at(&["client-transport-security.allowed-hostname", "ClientTLSInfo.AllowedHostname"]),
    Setting::new(
        "client-cert-file",
        Kind::Text,
        "",
        "Certificate this server shows when it dials itself.",
    )
    .at(&["client-transport-security.client-cert-file"])
    .idle(NO_DIALLING),
    Setting::new("client-key-file", Kind::Text, "", "Its private key.")
        .at(&["client-transport-security.client-key-file"])
        .idle(NO_DIALLING),
    Setting::new(
        "auto-tls",
        Kind::Bool,
        "false",
        "Serve clients with a generated, self-signed certificate if none is given.",
    )
    .at(&["client-transport-security.auto-tls"]),
    Setting::new("peer-cert-file", Kind::Text, "", "Path to the TLS certificate for peers, PEM.")
        .at(&["peer-transport-security.cert-file"]),
    Setting::new(
        "peer-key-file",
        Kind::Text,
        "",
        "Path to the private key of --peer-cert-file, PEM.",
    )
    .at(&["peer-transport-security.key-file"]),
    Setting::new(
        "peer-client-cert-auth",
        Kind::Bool,
        "false",
        "Enable peer certificate authentication.",
    )
    .at(&["peer-transport-security.client-cert-auth"]),
    Setting::new(
        "peer-trusted-ca-file",
        Kind::Text,
        "",
        "Path to the trusted CAs of peer certificates.",
    )
    .at(&["peer-transport-security.trusted-ca-file"]),
    Setting::new(
        "peer-crl-file",
        Kind::Text,
        "",
        "Path to the revocation list (CRL) of peer certificates.",
    )
    .at(&["PeerTLSInfo.CRLFile"]),
    Setting::new(
        "peer-cert-allowed-cn",
        Kind::List,
        "",
        "Allowed common names (CN) of peer certificates.",
    )
    .at(&["peer-transport-security.allowed-cn", "PeerTLSInfo.AllowedCN"]),
    Setting::new(
        "peer-cert-allowed-hostname",
        Kind::List,
        "",
        "Allowed SAN host names of peer certificates.",
    )
    .at(&["peer-transport-security.allowed-hostname", "PeerTLSInfo.AllowedHostname"]),
    Setting::new(
        "peer-client-cert-file",
        Kind::Text,
        "",
        "Path to the certificate for connections to peers; --peer-cert-file if empty.",
    )
    .at(&["peer-transport-security.client-cert-file"]),
    Setting::new(
        "peer-client-key-file",
        Kind::Text,
        "",
        "Path to the private key of --peer-client-cert-file.",
    )
    .at(&["peer-transport-security.client-key-file"]),
    Setting::new(
        "peer-auto-tls",
        Kind::Bool,
        "false",
        "Serve peers with a generated, self-signed certificate if none is given.",
    )
    .at(&["peer-transport-security.auto-tls"]),
    Setting::new(
        "peer-skip-client-san-verification",
        Kind::Bool,
        "false",
        "Skip verification of the SAN field in the certificates of peers.",
    )
    .at(&[
        "peer-transport-security.skip-client-san-verification",
        "PeerTLSInfo.SkipClientSANVerify",
    ])
    .old(&["experimental-peer-skip-client-san-verification"]),
    Setting::new(
        "self-signed-cert-validity",
        Kind::Uint(64),
        "1",
        "Validity of generated certificates in years.",
    ),
    Setting::new(
        "cipher-suites",
        Kind::List,
        "",
        "Supported TLS 1.2 cipher suites by their IANA names; empty is a good choice.",
    ),
    Setting::new("tls-min-version", Kind::Text, "TLS1.2", "Minimum TLS version: TLS1.2 or TLS1.3."),
    Setting::new(
        "tls-max-version",
        Kind::Text,
        "",
        "Maximum TLS version: TLS1.2 or TLS1.3; empty is the newest.",
    ),
    Setting::new(
        "pki-dir",
        Kind::Text,
        "",
        "Directory made by `etcd cert`; its certificates are used where no others are set.",
    ),
    Setting::new(
        "require-tls",
        Kind::Bool,
        "false",
        "Refuse to start if a URL to listen on or to advertise is plaintext http.",
    ),
    Setting::new(
        "harden-process",
        Kind::Bool,
        "true",
        "Give up core dumps, new privileges, and writing outside the server's directories.",
    ),
    Setting::new(
        "allow-loose-modes",
        Kind::Bool,
        "true",
        "Accept keys and data that other users can read; false refuses them, and the default closes the data directory.",
    ),
    Setting::new("cors", Kind::Origins, "*", "Allowed origins for CORS; * or empty allows all."),
    Setting::new(
        "host-whitelist",
        Kind::List,
        "*",
        "Acceptable host names of plaintext HTTP requests; * or empty allows all.",
    ),
    Setting::new(
        "auth-token",
        Kind::Text,
        "simple",
        "Type of the authentication tokens: simple, or jwt with its options.",
    ),
    Setting::new("auth-token-ttl", Kind::Uint(64), "300", "Lifetime of a simple token in seconds."),
    Setting::new(
        "bcrypt-cost",
        Kind::Uint(64),
        "10",
        "Cost of the bcrypt algorithm that hashes passwords, 4 to 31.",
    ),
];
