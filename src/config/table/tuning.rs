//! Settings of pace and thresholds, the file itself, feature gates, and what is left of old times.

use super::{Kind, Setting, Stage};

const NO_BLOCKING: &str = "defragmentation never blocks here";

pub(super) const SETTINGS: &[Setting] = &[
    Setting::new(
        "config-file",
        Kind::Text,
        "",
        "Path to the configuration file; variables and flags override it.",
    )
    .at(&[]),
    Setting::new("version", Kind::Bool, "false", "Print the version and exit.").at(&[]),
    Setting::new(
        "enable-grpc-gateway",
        Kind::Bool,
        "true",
        "Enable the gRPC gateway, which serves JSON under /v3/.",
    ),
    Setting::new(
        "unsafe-no-fsync",
        Kind::Bool,
        "false",
        "Disable fsync. Unsafe: a power failure loses acknowledged writes.",
    ),
    Setting::new(
        "watch-progress-notify-interval",
        Kind::Duration,
        "10m0s",
        "Interval of progress notifications to an idle watch.",
    )
    .old(&["experimental-watch-progress-notify-interval"]),
    Setting::new(
        "warning-apply-duration",
        Kind::Duration,
        "100ms",
        "Log a warning if applying a request takes longer.",
    )
    .old(&["experimental-warning-apply-duration"]),
    Setting::new(
        "warning-unary-request-duration",
        Kind::Duration,
        "300ms",
        "Log a warning if a unary request takes longer.",
    )
    .old(&["experimental-warning-unary-request-duration"]),
    Setting::new(
        "compaction-batch-limit",
        Kind::Int,
        "0",
        "Maximum revisions deleted in one batch of a compaction: 0 is 1000, negative no limit.",
    )
    .old(&["experimental-compaction-batch-limit"]),
    Setting::new(
        "compaction-sleep-interval",
        Kind::Duration,
        "0s",
        "Pause between the batches of a compaction; writes go first even without one.",
    )
    .old(&["experimental-compaction-sleep-interval"]),
    Setting::new(
        "feature-gates",
        Kind::Gates,
        "",
        "Feature gates as Name=true,Other=false; see the list below.",
    ),
    Setting::new(
        "corrupt-check-time",
        Kind::Duration,
        "0s",
        "Interval of corruption checks that read all data of all members; 0 is never.",
    )
    .old(&["experimental-corrupt-check-time"]),
    Setting::new(
        "compact-hash-check-time",
        Kind::Duration,
        "1m0s",
        "Interval at which members compare their hashes; see CompactHashCheck.",
    )
    .old(&["experimental-compact-hash-check-time"]),
    Setting::new(
        "downgrade-check-time",
        Kind::Duration,
        "5s",
        "Pause between looks at a running downgrade.",
    )
    .old(&["experimental-downgrade-check-time"])
    .idle("a downgrade takes effect at once here"),
    Setting::new("memory-mlock", Kind::Bool, "false", "Lock the process in memory.")
        .old(&["experimental-memory-mlock"])
        .later("locking memory"),
    Setting::new(
        "bootstrap-defrag-threshold-megabytes",
        Kind::Uint(64),
        "0",
        "Defragment at a start that frees so many megabytes.",
    )
    .old(&["experimental-bootstrap-defrag-threshold-megabytes"])
    .idle("Skipping defragmentation, as the store here gives space back by itself"),
];

/// Feature gates; their order is that of `--help`.
pub(super) const GATES: &[Setting] = &[
    gate("LeaseCheckpoint", Stage::Alpha, "Replicate the remaining TTL of leases, so that a new leader does not renew them in full.")
        .old(&["experimental-enable-lease-checkpoint"]),
    gate(
        "LeaseCheckpointPersist",
        Stage::Alpha,
        "Keep that remaining life across restarts; needs LeaseCheckpoint.",
    )
    .old(&["experimental-enable-lease-checkpoint-persist"])
    .idle("what is replicated of a lease always survives a restart here"),
    gate("StopGRPCServiceOnDefrag", Stage::Alpha, "Report not serving during defragmentation.")
        .old(&["experimental-stop-grpc-service-on-defrag"])
        .idle(NO_BLOCKING),
    gate(
        "TxnModeWriteWithSharedBuffer",
        Stage::Beta,
        "Share the read buffer inside write transactions.",
    )
    .old(&["experimental-txn-mode-write-with-shared-buffer"])
    .idle("reads never copy a buffer here"),
    gate("FastLeaseKeepAlive", Stage::Beta, "Answer lease renewals without waiting for the log.")
        .idle("renewals never wait for the log here"),
    gate("InitialCorruptCheck", Stage::Alpha, "Check for data corruption before serving clients and peers.")
        .old(&["experimental-initial-corrupt-check"]),
    gate(
        "CompactHashCheck",
        Stage::Alpha,
        "Compare the hashes that members keep of all they apply, and their stored records after each compaction.",
    )
    .old(&["experimental-compact-hash-check-enabled"]),
    gate("SetMemberLocalAddr", Stage::Alpha, "Dial members from the advertised address.")
        .later("connections to other members"),
    gate("PriorityRequest", Stage::Alpha, "Let some requests pass others.")
        .later("priorities of requests"),
];

/// Flags etcd itself has ignored for years.
pub(super) const RELICS: &[Setting] = &[
    relic("cluster-active-size"),
    relic("cluster-remove-delay"),
    relic("cluster-sync-interval"),
    relic("config"),
    relic("force"),
    relic("max-result-buffer"),
    relic("max-retry-attempts"),
    relic("peer-heartbeat-interval"),
    relic("peer-election-timeout"),
    relic("retry-interval"),
    relic("snapshot"),
    relic("v"),
    relic("vv"),
    relic("test.coverprofile"),
    relic("test.outputdir"),
];

/// Keys of configuration files of etcd 3.4 and older, each with the one that took its place.
pub(super) const FORMER_KEYS: &[(&str, &str)] = &[
    ("debug", "log-level"),
    ("log-package-levels", "log-level"),
    ("log-output", "log-outputs"),
    ("client-transport-security.ca-file", "client-transport-security.trusted-ca-file"),
    ("peer-transport-security.ca-file", "peer-transport-security.trusted-ca-file"),
    ("experimental-backend-bbolt-freelist-type", "backend-bbolt-freelist-type"),
];

const fn gate(name: &'static str, stage: Stage, help: &'static str) -> Setting {
    let default = match stage {
        Stage::Alpha => "false",
        Stage::Beta => "true",
    };
    Setting::new(name, Kind::Gate(stage), default, help)
}

const fn relic(name: &'static str) -> Setting {
    Setting::new(name, Kind::Relic, "", "Nothing.")
        .idle("etcd removed it long ago and it means nothing any more")
}
