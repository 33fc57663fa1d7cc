//! Settings of one member: its name, directories, URLs, limits and timers.

use std::path::PathBuf;
use std::time::Duration;

use crate::schema::{Topic, settings};
use crate::value::{
    Bool, Int, List, Millis, Origins, PositiveTime, Text, Time, Uint, Uint32, Urls, duration,
};
use etcd_base::memory;
use etcd_base::types::url::Url;
use etcd_base::types::version::Level;

/// grpc-go's minimum interval between client pings, which etcd leaves in force for zero.
const GRPC_MIN_PING_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The level of detail of the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MetricsMode {
    /// The basic metrics: counters, gauges and the cheap histograms.
    #[default]
    Basic,
    /// The basic metrics, plus a latency histogram for every gRPC method.
    Extensive,
}

settings! {
    /// Settings of this member alone.
    pub struct Member in Member {
        /// Human-readable name of this member, as in --initial-cluster.
        pub name: String = Text("name", "default") as NAME;
        /// Path to the data directory, which only its owner should be able to access. Defaults to
        /// NAME.etcd in the working directory.
        pub data_dir: PathBuf = Text("data-dir", "") as DATA_DIR;
        /// Data directory to use if --data-dir is not set; the container image sets this flag. If
        /// this directory is empty, but its parent directory or NAME.etcd contains etcd data, etcd
        /// uses that data instead.
        pub default_data_dir: Option<PathBuf> = Text("default-data-dir", "") as DEFAULT_DATA_DIR;
        /// Dedicated directory for the write-ahead log (WAL). Every write waits for the WAL, so a
        /// separate disk is best.
        pub wal_dir: Option<PathBuf> = Text("wal-dir", "") as WAL_DIR;
        /// Interval between background checks of the member's files for corruption; 0 disables the
        /// checks.
        pub scrub_interval: Duration = Time("scrub-interval", "24h0m0s");
        /// At startup, convert a data directory that the Go etcd wrote, and keep the original
        /// files. If false, refuse to start on such a directory.
        pub convert_data_dir: bool = Bool("convert-data-dir", "true");
        /// File outside the data directory that records which cluster this member belongs to. If
        /// the data directory is lost, this file stops etcd from bootstrapping an empty cluster.
        pub member_file: Option<PathBuf> = Text("member-file", "") as MEMBER_FILE;
        /// URLs to listen on for clients: http, https, unix or unixs, with an IP address or
        /// localhost; 0.0.0.0 is every interface. Needs --advertise-client-urls as well.
        pub listen_client_urls: Vec<Url> =
            Urls("listen-client-urls", "http://localhost:2379") as LISTEN_CLIENT_URLS;
        /// URLs to listen on for HTTP clients only; --listen-client-urls then serve gRPC only.
        pub listen_client_http_urls: Vec<Url> =
            Urls("listen-client-http-urls", "") as LISTEN_CLIENT_HTTP_URLS;
        /// URLs to listen on for other members (peers).
        pub listen_peer_urls: Vec<Url> =
            Urls("listen-peer-urls", "http://localhost:2380") as LISTEN_PEER_URLS;
        /// Additional URLs that serve /metrics and the health endpoints.
        pub listen_metrics_urls: Vec<Url> = Urls("listen-metrics-urls", "") as LISTEN_METRICS_URLS;
        /// Client URLs of this member to advertise to clients and members; host names are allowed.
        pub advertise_client_urls: Vec<Url> = Urls("advertise-client-urls", "http://localhost:2379")
            .under(Topic::Clustering) as ADVERTISE_CLIENT_URLS;
        /// Peer URLs of this member to advertise to other members; the member ID is derived from
        /// these URLs.
        pub initial_advertise_peer_urls: Vec<Url> =
            Urls("initial-advertise-peer-urls", "http://localhost:2380")
            .under(Topic::Clustering) as ADVERTISE_PEER_URLS;
        /// Space quota in bytes. Above the quota, etcd raises an alarm and accepts only reads and
        /// deletes. 0 means 2 GiB; a negative value disables the quota.
        pub quota_backend_bytes: i64 = Int("quota-backend-bytes", "0");
        /// Amount of memory from which etcd derives the sizes of its caches and client buffers,
        /// such as 512MiB. Defaults to the cgroup's memory limit, or else to the machine's memory.
        pub memory_limit: Option<u64> = Text("memory-limit", "")
            => |text: String| memory::parse_setting(&text);
        /// Maximum number of operations in one transaction.
        pub max_txn_ops: usize = Uint("max-txn-ops", "128");
        /// Maximum size of a client's request in bytes.
        pub max_request_bytes: usize = Uint("max-request-bytes", "1572864");
        /// Maximum number of concurrent streams on one client connection; 0 is no limit.
        pub max_concurrent_streams: u32 = Uint32("max-concurrent-streams", "4294967295")
            => |max| Ok(if max == 0 { u32::MAX } else { max });
        /// Minimum interval between a gRPC client's pings. Clients that ping more often are
        /// disconnected. With TLS, the limit applies only to ports that serve gRPC alone.
        pub grpc_keepalive_min_time: Duration = Time("grpc-keepalive-min-time", "5s")
            => |nanos| Ok(if nanos > 0 { duration(nanos) } else { GRPC_MIN_PING_INTERVAL });
        /// Interval between the server's pings to an idle client. 0 selects the defaults for both
        /// this flag and --grpc-keepalive-timeout.
        pub grpc_keepalive_interval: Duration = Time("grpc-keepalive-interval", "2h0m0s");
        /// Time to wait for the response to a ping before disconnecting the client. 0 selects the
        /// defaults for both this flag and --grpc-keepalive-interval.
        pub grpc_keepalive_timeout: Duration = Time("grpc-keepalive-timeout", "20s");
        /// Set SO_REUSEPORT on listeners, so that etcd can bind a port that is already in use.
        pub socket_reuse_port: bool = Bool("socket-reuse-port", "false")
            .file_keys(&["socket-options.reuse-port", "SocketOpts.ReusePort"]);
        /// Set SO_REUSEADDR on listeners, so that etcd can bind an address in TIME_WAIT.
        pub socket_reuse_address: bool = Bool("socket-reuse-address", "false")
            .file_keys(&["socket-options.reuse-address", "SocketOpts.ReuseAddress"]);
        /// Number of committed entries that triggers a snapshot. etcd also takes a snapshot after
        /// 64 MiB of entries.
        pub snapshot_count: u64 = Uint("snapshot-count", "100000");
        /// Log entries kept after a snapshot for slow followers to catch up, limited to 32 MiB in
        /// total.
        pub snapshot_catchup_entries: u64 = Uint("snapshot-catchup-entries", "5000")
            .file_keys(&[
                "snapshot-catchup-entries",
                "experimental-snapshot-catch-up-entries",
                "SnapshotCatchUpEntries",
            ])
            .aliases(&["experimental-snapshot-catchup-entries"]);
        /// Heartbeat interval in milliseconds.
        pub heartbeat_interval: Duration = Millis("heartbeat-interval", "100");
        /// Time in milliseconds that a follower waits for a heartbeat before starting an election.
        /// Must be at least five heartbeat intervals.
        pub election_timeout: Duration = Millis("election-timeout", "1000");
        /// The etcd version that the server reports to clients, in metrics and in --version. This
        /// setting does not affect the API, the stored data or the peer protocol.
        pub emulated_version: Level = Text("emulated-version", "3.7")
            .one_of(&["3.5", "3.7"]).under(Topic::Other)
            => |minor| Ok(Level::parse(&minor).unwrap_or_default());
        /// Serve the v2 API, for old clients and for discovery. Enabled by default on a member that
        /// was converted from etcd 3.3.
        pub enable_v2: bool = Bool("enable-v2", "false").under(Topic::Other) as ENABLE_V2;
        /// Prefix under which the Go etcd stored v2 keys. Used only to import the v2 keys when the
        /// Go etcd's data directory is converted.
        pub v2_prefix: String = Text("experimental-enable-v2v3", "").under(Topic::Other);
        /// Enable the gRPC gateway, which serves JSON under /v3/.
        pub enable_grpc_gateway: bool = Bool("enable-grpc-gateway", "true").under(Topic::Other);
        /// Interval of progress notifications to an idle watch.
        pub watch_progress_notify_interval: Duration =
            PositiveTime("watch-progress-notify-interval", "10m0s")
            .aliases(&["experimental-watch-progress-notify-interval"]).under(Topic::Other);
        /// Origins that browsers may call from (CORS); * allows all. If unset, a member that was
        /// converted from etcd 3.3 allows no origins.
        pub cors: Vec<String> = Origins("cors", "*").under(Topic::Security) as CORS;
        /// Acceptable host names of plaintext HTTP requests; * or empty allows all.
        pub host_whitelist: Vec<String> =
            List("host-whitelist", "*").under(Topic::Security) as HOST_WHITELIST;
        /// Level of detail of the metrics: basic, or extensive with histograms of all gRPC methods.
        pub metrics: MetricsMode = Text("metrics", "basic").under(Topic::Logging)
            // As in etcd, every other word means basic.
            => |mode| Ok(match mode.as_str() {
                "extensive" => MetricsMode::Extensive,
                _ => MetricsMode::Basic,
            });
        /// Serve profiles under /debug/pprof/ to every client that may connect.
        pub enable_pprof: bool = Bool("enable-pprof", "false").under(Topic::Logging);
        /// Log a warning if applying a request takes longer than this.
        pub warning_apply_duration: Duration = PositiveTime("warning-apply-duration", "100ms")
            .aliases(&["experimental-warning-apply-duration"]).under(Topic::Logging);
        /// Log a warning if a unary request takes longer than this.
        pub warning_unary_request_duration: Duration =
            PositiveTime("warning-unary-request-duration", "300ms")
            .aliases(&["experimental-warning-unary-request-duration"])
            .under(Topic::Logging) as WARNING_UNARY_REQUEST_DURATION;
    }
    derived {
        /// Whether `data_dir` was derived from the name instead of being configured.
        pub data_dir_follows: bool,
        /// Whether this is `etcd discovery serve`, which serves only the discovery protocol.
        pub discovery_only: bool,
        /// Whether a setting turns API version 2 on or off.
        pub enable_v2_is_set: bool,
        /// Whether `cors` was configured.
        pub cors_is_set: bool,
        /// Whether the member has the defaults of etcd 3.3, from which its cluster was converted.
        pub has_defaults_3_3: bool,
    }
}

impl Member {
    /// These settings for a member that came from the Go etcd, whose release 3.3 has other defaults.
    #[doc(hidden)]
    pub fn after_conversion(&self, is_of_3_3: bool) -> Self {
        let mut member = self.clone();
        member.has_defaults_3_3 = is_of_3_3;
        member.enable_v2 |= is_of_3_3 && !self.enable_v2_is_set;
        if is_of_3_3 && !self.cors_is_set {
            member.cors.clear();
        }
        member
    }
}
