//! The global flags of `etcdctl`, which settings files and `ETCDCTL_*` variables can set too.

use std::time::Duration;

use etcd_base::args::{Values, flags};
use etcd_base::types::version::Level;

flags! { pub(crate) GLOBAL;
    AUTH_JWT_TOKEN: String = "auth-jwt-token", "JWT token to authenticate with, instead of --user";
    CACERT: String = "cacert", "verify certificates of servers with this CA bundle";
    CERT: String = "cert", "TLS certificate of this client";
    COMMAND_TIMEOUT: Duration = "command-timeout",
        "timeout of short commands, excluding the dial timeout", default("5s");
    DEBUG: bool = "debug", "print the settings in effect";
    DIAL_TIMEOUT: Duration = "dial-timeout", "timeout for dialing a server", default("2s");
    DISCOVERY_SRV: String = "discovery-srv",
        "domain name to query for SRV records of the endpoints", short('d');
    DISCOVERY_SRV_NAME: String = "discovery-srv-name", "service name to query with --discovery-srv";
    EMULATED_VERSION: String = "emulated-version",
        "etcd release whose output layout to use: 3.5 or 3.7", default("3.5");
    ENDPOINTS: Vec<String> = "endpoints",
        "gRPC endpoints, separated by commas", default("127.0.0.1:2379");
    HEX: bool = "hex", "print byte strings as hex encoded strings";
    INSECURE_DISCOVERY: bool = "insecure-discovery",
        "accept SRV records of endpoints without TLS", default("true");
    INSECURE_SKIP_TLS_VERIFY: bool = "insecure-skip-tls-verify",
        "skip verification of the server certificate (for tests only)";
    INSECURE_TRANSPORT: bool = "insecure-transport",
        "allow connections without TLS", default("true");
    KEEPALIVE_TIME: Duration = "keepalive-time",
        "idle time after which the server is pinged", default("2s");
    KEEPALIVE_TIMEOUT: Duration = "keepalive-timeout",
        "timeout for the reply to a keepalive ping", default("6s");
    KEY: String = "key", "private key of --cert";
    MAX_RECV_BYTES: i64 = "max-recv-bytes", "maximum size of a response in bytes; 0 means 2 GiB";
    MAX_REQUEST_BYTES: i64 = "max-request-bytes", "maximum size of a request in bytes; 0 means 2 MiB";
    PASSWORD: String = "password", "password for --user; if set, --user is not split at a colon";
    USER: String = "user", "username[:password]; prompts for a password that is left out";
    WRITE_OUT: String = "write-out",
        "output format: fields, json, protobuf, simple or table", default("simple"), short('w');
}

/// The etcd version that `--emulated-version` selects; it is validated before any command runs.
pub(crate) fn level(values: &Values) -> Level {
    Level::parse(values.text(&EMULATED_VERSION)).unwrap_or(Level::V3_5)
}
