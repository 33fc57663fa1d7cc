//! The flags and the help of `etcd grpc-proxy start`.

use std::time::Duration;

use etcd_base::args::help::sorted_flag_table;
use etcd_base::args::{HELP, flags};

flags! { pub FLAGS + [HELP];
    ADVERTISE_CLIENT_URL: String = "advertise-client-url",
        "address of this proxy, as shown to clients in the member list", default("127.0.0.1:23790");
    AUTO_TLS: bool = "auto-tls", "serve TLS with a generated, self-signed certificate";
    CACERT: String = "cacert", "CA bundle that verifies the certificates of the members";
    CERT: String = "cert",
        "client certificate for connections to the members; it must not have a common name";
    CERT_FILE: String = "cert-file",
        "server certificate for clients; with the built-in CAs, the default is server.crt in the \
         directory of --cert or --cacert";
    CLIENT_CRL_FILE: String = "client-crl-file",
        "revocation list for client certificates; that of the built-in CAs is found beside the \
         trusted CAs";
    DATA_DIR: String = "data-dir",
        "directory for certificates of --auto-tls", default("default.proxy");
    DEBUG: bool = "debug", "log at debug level";
    DIAL_KEEPALIVE_TIME: Duration = "dial-keepalive-time",
        "idle time after which the proxy pings a member; default: 30s, and only while calls are \
         in progress";
    DIAL_KEEPALIVE_TIMEOUT: Duration = "dial-keepalive-timeout",
        "time a member has to acknowledge a ping", default("20s");
    DISCOVERY_SRV: String = "discovery-srv", "domain whose SRV records list the endpoints";
    DISCOVERY_SRV_NAME: String = "discovery-srv-name", "suffix of the service name in SRV records";
    ENABLE_PPROF: bool = "enable-pprof", "serve CPU profiles under /debug/pprof/";
    ENDPOINTS: Vec<String> = "endpoints",
        "client addresses of the members", default("127.0.0.1:2379");
    ENDPOINTS_AUTO_SYNC_INTERVAL: Duration = "endpoints-auto-sync-interval",
        "interval at which the proxy refreshes its endpoints from the cluster's member list; 0 \
         disables this";
    ENABLE_GRPC_LOGGING: bool = "experimental-enable-grpc-logging",
        "log each call, its request and its outcome";
    LEASING_PREFIX: String = "experimental-leasing-prefix",
        "enable the leasing cache, which serves reads from the proxy, and store its metadata \
         under this key prefix";
    SERIALIZABLE_ORDERING: bool = "experimental-serializable-ordering",
        "ensure that a serializable read never returns an older revision than an earlier read \
         did";
    GRPC_KEEPALIVE_INTERVAL: Duration = "grpc-keepalive-interval",
        "idle time after which a client is pinged", default("2h0m0s");
    GRPC_KEEPALIVE_MIN_TIME: Duration = "grpc-keepalive-min-time",
        "shortest interval at which clients may ping", default("5s");
    GRPC_KEEPALIVE_TIMEOUT: Duration = "grpc-keepalive-timeout",
        "time a client has to acknowledge a ping", default("20s");
    INSECURE_ALLOW_ANY_CLIENT: bool = "insecure-allow-any-client",
        "serve clients without a certificate although --cert is from the built-in CAs; everybody \
         who can reach the proxy then has the proxy's access";
    INSECURE_DISCOVERY: bool = "insecure-discovery", "accept SRV records of servers without TLS";
    INSECURE_SKIP_TLS_VERIFY: bool = "insecure-skip-tls-verify",
        "do not verify the certificates of the members; for tests only";
    KEY: String = "key", "private key of --cert";
    KEY_FILE: String = "key-file", "private key of --cert-file";
    LISTEN_ADDR: String = "listen-addr", "address to listen on for clients", default("127.0.0.1:23790");
    LISTEN_CIPHER_SUITES: Vec<String> = "listen-cipher-suites",
        "TLS 1.2 cipher suites for clients; all secure suites if empty";
    MAX_CONCURRENT_STREAMS: u64 = "max-concurrent-streams",
        "maximum number of concurrent calls on one connection", default("4294967295"), placeholder("uint32");
    MAX_RECV_BYTES: i64 = "max-recv-bytes",
        "maximum size of a response from a member", default("2147483647");
    MAX_SEND_BYTES: i64 = "max-send-bytes",
        "maximum size of a request from a client", default("1572864");
    MEMORY_LIMIT: String = "memory-limit",
        "memory limit from which cache sizes are derived, such as 512MiB; default: the cgroup \
         limit or total RAM";
    METRICS_ADDR: String = "metrics-addr", "URL of another listener for /metrics and /health";
    NAMESPACE: String = "namespace", "prefix added to every key that clients use";
    PERMIT_WITHOUT_STREAM: bool = "permit-without-stream",
        "ping members even when no call is in progress";
    RESOLVER_PREFIX: String = "resolver-prefix",
        "prefix under which proxies register; use the same prefix for all proxies of one cluster";
    RESOLVER_TTL: i64 = "resolver-ttl", "seconds a proxy stays registered after it has died";
    SELF_SIGNED_CERT_VALIDITY: u64 = "self-signed-cert-validity",
        "years for which the certificate of --auto-tls is valid", default("1");
    TLS_MAX_VERSION: String = "tls-max-version", "highest TLS version: TLS1.2 or TLS1.3";
    TLS_MIN_VERSION: String = "tls-min-version",
        "lowest TLS version: TLS1.2 or TLS1.3", default("TLS1.2");
    TRUSTED_CA_FILE: String = "trusted-ca-file",
        "CA bundle that verifies client certificates; if set, every client must present a \
         certificate; with the built-in CAs, the default is client-ca.crt";
}

pub fn help() -> String {
    format!("Starts the gRPC proxy\n\n{}", usage())
}

pub fn usage() -> String {
    format!(
        "Usage:\n  etcd grpc-proxy start [flags]\n\nFlags:\n{}",
        sorted_flag_table(FLAGS, "start")
    )
}
