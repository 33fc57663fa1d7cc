//! The proxy's settings, filled in by `etcd grpc-proxy` or by the server's `--proxy` mode.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;

use etcd_config::{Tls, TlsLimits};
use etcd_net::client::Options;
use etcd_net::transport::{Bound, Limits};

#[derive(Clone, Debug)]
pub struct Settings {
    pub cluster: Options,
    /// How often the endpoints are replaced by the cluster's member list; zero disables this.
    pub sync_interval: Duration,
    /// The address that `MemberList` reports for this proxy. If it is empty, the cluster's members
    /// are reported.
    pub advertised: String,
    pub registration: Option<Registration>,
    /// The prefix added to all keys of clients.
    pub namespace: Bytes,
    /// Whether `/debug/pprof` is served.
    pub pprof: bool,
    /// Where the self-signed certificate of `--auto-tls` is stored.
    pub data_dir: PathBuf,
    pub max_request_bytes: usize,
    /// TLS towards clients; `None` for plaintext.
    pub tls: Option<Tls>,
    /// TLS versions and cipher suites towards clients.
    pub tls_limits: TlsLimits,
    /// The prefix of leasing keys; empty disables leasing.
    pub leasing_prefix: Bytes,
    /// Whether the proxy ensures that no response has a lower revision than an earlier one.
    pub ordering: bool,
    pub logs_calls: bool,
    pub limits: Limits,
    pub is_readonly: bool,
    /// Whether HTTP requests other than metrics and health are forwarded to members.
    pub forwards_http: bool,
}

#[derive(Debug, Default)]
pub struct Listening {
    /// Listeners for gRPC and HTTP.
    pub clients: Vec<Bound>,
    /// Listeners for HTTP only.
    pub http: Vec<Bound>,
    /// Listeners for metrics and health only.
    pub metrics: Vec<Bound>,
}

/// How the proxy registers in the cluster, so that clients find all proxies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The key prefix that all proxies of a cluster share.
    pub prefix: String,
    /// TTL of the registration's lease, in seconds.
    pub ttl: u64,
}
