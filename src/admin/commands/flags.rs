//! The flags that several commands have.

use etcd_base::args::{Flag, Spec};
use etcd_command::go_flags::{OUTPUT, WRITE_OUT};

pub(crate) const PKI_DIR: Flag<String> = Flag::new(
    "pki-dir",
    "Directory of certificates and keys; ETCD_PKI_DIR or /etc/etcd/pki if not given.",
)
.placeholder("DIR");
pub(crate) const COMMON: &[Spec] = &[PKI_DIR.spec, WRITE_OUT.spec, OUTPUT.spec];

pub(crate) const FORCE: Flag<bool> = Flag::new("force", "Replace existing files.");
pub(crate) const SAN: Flag<Vec<String>> =
    Flag::new("san", "Additional host names and IP addresses to include in the certificate.")
        .placeholder("NAME,…");
pub(crate) const TTL: Flag<String> =
    Flag::new("ttl", "Validity, such as 12h, 1d12h, 2w or 10y.").placeholder("90d");
pub(crate) const KEY_TYPE: Flag<String> = Flag::new(
    "key-type",
    "Algorithm of new private keys. Defaults to the existing key's type, or to ecdsa if\n    \
     there is no key. curl on CentOS 7 needs rsa.",
)
.placeholder("ecdsa|rsa");
pub(crate) const ROLE: Flag<String> = Flag::new(
    "role",
    "What a client may do: application (keys and maintenance; the default), monitor (health and \
     metrics) or administrator (everything).",
)
.placeholder("ROLE");
pub(crate) const CACERT: Flag<String> =
    Flag::new("cacert", "Trusted CA bundle; ca.crt in --pki-dir if not given.").placeholder("FILE");
pub(crate) const TIMEOUT: Flag<String> =
    Flag::new("timeout", "Timeout for the TCP connection. The TLS handshake has the same timeout.")
        .placeholder("5s");
pub(crate) const ADDRESS: Flag<String> =
    Flag::new("address", "The address or host name at which other machines reach this machine.")
        .placeholder("HOST");
pub(crate) const NOW: Flag<bool> =
    Flag::new("now", "Enable and start etcd.service, and wait until the member is a voter.");
pub(crate) const VERBOSE: Flag<bool> =
    Flag::new("verbose", "List each file, and what was done to it.");
pub(crate) const ENDPOINTS: Flag<Vec<String>> =
    Flag::new("endpoints", "Client URLs of the cluster.")
        .default("https://127.0.0.1:2379")
        .placeholder("URL,…");
pub(crate) const CONFIG_FILE: Flag<String> = Flag::new(
    "config-file",
    "The member's configuration file. Default: that of etcd.service, or etcd.conf.yml beside --pki-dir.",
)
.placeholder("FILE");
pub(crate) const MEMBER_ENDPOINTS: Flag<Vec<String>> = Flag::new(
    "endpoints",
    "Client URLs of the cluster. Default: the URLs known to the local member.",
)
.placeholder("URL,…");
