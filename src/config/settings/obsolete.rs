//! Settings of etcd that have no effect on this server. They are parsed and accepted with a
//! warning, so that existing configurations start.

use crate::schema::Setting;
use crate::value::{Kind, Stage};

pub(super) const V2_IN_V3: &str = "v2 keys are always stored in the v3 keyspace";
const OWN_SPACE: &str = "the storage engine manages its own space and files";
const PINGS: &str = "dead peer connections are detected by pings";
const NO_PROXY_TIMEOUTS: &str =
    "a proxy fails over to another member immediately, and applies no request timeout of its own";
const UINT: Kind = Kind::Uint(64);

pub(super) const SETTINGS: &[Setting] = &[
    Setting::new("initial-election-tick-advance", Kind::Bool, "true")
        .no_effect("a single-member cluster always elects its leader immediately"),
    Setting::new("max-snapshots", UINT, "5").no_effect(OWN_SPACE),
    Setting::new("max-wals", UINT, "5").no_effect(OWN_SPACE),
    Setting::new("backend-bbolt-freelist-type", Kind::Text, "")
        .aliases(&["experimental-backend-bbolt-freelist-type"])
        .no_effect(OWN_SPACE),
    Setting::new("backend-batch-interval", Kind::Duration, "0s").no_effect(OWN_SPACE),
    Setting::new("backend-batch-limit", Kind::Int, "0").no_effect(OWN_SPACE),
    Setting::new("raft-read-timeout", Kind::Duration, "5s").file_keys(&[]).no_effect(PINGS),
    Setting::new("raft-write-timeout", Kind::Duration, "5s").file_keys(&[]).no_effect(PINGS),
    Setting::new("proxy-failure-wait", UINT, "5000").no_effect(NO_PROXY_TIMEOUTS),
    Setting::new("proxy-write-timeout", UINT, "5000").no_effect(NO_PROXY_TIMEOUTS),
    Setting::new("proxy-read-timeout", UINT, "0").no_effect(NO_PROXY_TIMEOUTS),
    Setting::new("downgrade-check-time", Kind::Duration, "5s")
        .aliases(&["experimental-downgrade-check-time"])
        .no_effect("a downgrade takes effect immediately"),
    Setting::new("bootstrap-defrag-threshold-megabytes", UINT, "0")
        .aliases(&["experimental-bootstrap-defrag-threshold-megabytes"])
        .no_effect("Skipping defragmentation, as the storage engine reclaims space automatically"),
    Setting::new("StopGRPCServiceOnDefrag", Kind::Gate(Stage::Alpha), "false")
        .aliases(&["experimental-stop-grpc-service-on-defrag"])
        .no_effect("defragmentation never blocks requests"),
    Setting::new("TxnModeWriteWithSharedBuffer", Kind::Gate(Stage::Beta), "true")
        .aliases(&["experimental-txn-mode-write-with-shared-buffer"])
        .no_effect("reads never copy a transaction buffer"),
    Setting::new("FastLeaseKeepAlive", Kind::Gate(Stage::Beta), "true")
        .no_effect("lease renewals never wait for the Raft log"),
    Setting::new("NonBlockingDefrag", Kind::Gate(Stage::Beta), "true")
        .no_effect("defragmentation never blocks requests"),
    removed("cluster-active-size"),
    removed("cluster-remove-delay"),
    removed("cluster-sync-interval"),
    removed("config"),
    removed("force"),
    removed("max-result-buffer"),
    removed("max-retry-attempts"),
    removed("peer-heartbeat-interval"),
    removed("peer-election-timeout"),
    removed("retry-interval"),
    removed("snapshot"),
    removed("v"),
    removed("vv"),
    removed("test.coverprofile"),
    removed("test.outputdir"),
];

/// A flag that etcd itself accepts and ignores.
const fn removed(name: &'static str) -> Setting {
    Setting::new(name, Kind::Removed, "").no_effect("the Go etcd removed this setting long ago")
}

/// Keys in the configuration files of etcd 3.3 that guard access, each with its replacement.
const FORMER_KEYS: &[(&str, &str)] = &[
    ("client-transport-security.ca-file", "client-transport-security.trusted-ca-file"),
    ("peer-transport-security.ca-file", "peer-transport-security.trusted-ca-file"),
];

/// The key that replaced `path`, if `path` is such a key. Ignores case.
pub(crate) fn replacement(path: &str) -> Option<&'static str> {
    FORMER_KEYS.iter().find(|(key, _)| key.eq_ignore_ascii_case(path)).map(|(_, new)| *new)
}
