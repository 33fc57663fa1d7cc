//! The names of the files in a PKI directory that the server's settings refer to.

/// The directory of the packaged service.
pub const DEFAULT_DIR: &str = "/etc/etcd/pki";

/// The root CA, which clients trust.
pub const ROOT: &str = "ca.crt";

/// The files of the client port or of the peer port.
pub struct PortFiles {
    pub certificate: &'static str,
    pub key: &'static str,
    pub ca: &'static str,
    pub revocations: &'static str,
}

pub const CLIENT_PORT: PortFiles = PortFiles {
    certificate: "server.crt",
    key: "server.key",
    ca: "client-ca.crt",
    revocations: "client.crl",
};
pub const PEER_PORT: PortFiles = PortFiles {
    certificate: "peer.crt",
    key: "peer.key",
    ca: "peer-ca.crt",
    revocations: "peer.crl",
};

/// Until a join has finished, a new key is in a file named: final name, this infix, token ID.
pub const JOINING: &str = ".joining-";
