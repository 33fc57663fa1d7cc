//! Settings of the cluster: how it begins, how members find each other, how it changes.

use super::{Kind, Setting};

const GOES_ON: &str =
    "a proxy goes to another member at once, and a call ends when its client wants it to";
const WITH_V2: &str = "the keys of API version 2 are always kept among those of version 3";

pub(super) const SETTINGS: &[Setting] = &[
    Setting::new(
        "advertise-client-urls",
        Kind::Urls,
        "http://localhost:2379",
        "Client URLs of this member to advertise to clients and members.",
    ),
    Setting::new(
        "initial-advertise-peer-urls",
        Kind::Urls,
        "http://localhost:2380",
        "Peer URLs of this member to advertise to other members; its member ID follows from them.",
    ),
    Setting::new(
        "initial-cluster",
        Kind::Text,
        "default=http://localhost:2380",
        "Initial cluster configuration, name=url,name=url; follows from --name when only that is given.",
    ),
    Setting::new(
        "initial-cluster-state",
        Kind::Choice(&["new", "existing"]),
        "new",
        "new to bootstrap a cluster, existing to join one. Ignored once the member has data.",
    ),
    Setting::new(
        "initial-cluster-token",
        Kind::Text,
        "etcd-cluster",
        "Initial cluster token; clusters with different tokens have different IDs and never mix.",
    ),
    Setting::new(
        "pre-vote",
        Kind::Bool,
        "true",
        "Run an additional election phase (pre-vote), so that a member that was away disturbs no leader.",
    ),
    Setting::new(
        "early-election",
        Kind::Bool,
        "true",
        "Elect a new leader before the election timeout when a quorum finds its connections to the leader closed and refused.",
    ),
    Setting::new(
        "auto-compaction-mode",
        Kind::Text,
        "periodic",
        "periodic for a retention by time, revision for one by number of revisions.",
    ),
    Setting::new(
        "auto-compaction-retention",
        Kind::Text,
        "0",
        "Auto compaction retention: a duration such as 30m, a number of hours, or of revisions; 0 turns it off.",
    ),
    Setting::new(
        "force-new-cluster",
        Kind::Bool,
        "false",
        "Force a new one-member cluster from this member's data; for when the quorum is lost for good.",
    ),
    Setting::new(
        "strict-reconfig-check",
        Kind::Bool,
        "true",
        "Reject membership changes that would cause quorum loss.",
    ),
    Setting::new("max-learners", Kind::Int, "1", "Maximum number of learners in the cluster.")
        .old(&["experimental-max-learners"]),
    Setting::new("discovery", Kind::Text, "", "Discovery URL used to bootstrap the cluster."),
    Setting::new(
        "discovery-fallback",
        Kind::Choice(&["proxy", "exit"]),
        "proxy",
        "When the discovered cluster is full: serve as its proxy, or exit.",
    ),
    Setting::new(
        "discovery-proxy",
        Kind::Text,
        "",
        "HTTP proxy for traffic to the discovery service.",
    ),
    Setting::new(
        "discovery-srv",
        Kind::Text,
        "",
        "DNS domain whose SRV records are used to bootstrap the cluster.",
    ),
    Setting::new(
        "discovery-srv-name",
        Kind::Text,
        "",
        "Suffix of the SRV service name that is queried.",
    ),
    Setting::new(
        "discovery-endpoints",
        Kind::List,
        "",
        "Endpoints of the etcd that is the discovery service.",
    )
    .at(&["discovery-config.client.endpoints"]),
    Setting::new("discovery-token", Kind::Text, "", "Discovery token of the cluster to bootstrap.")
        .at(&["discovery-config.token"]),
    Setting::new(
        "discovery-dial-timeout",
        Kind::Duration,
        "2s",
        "Timeout for dialing the discovery service.",
    )
    .at(&["discovery-config.client.dial-timeout"]),
    Setting::new(
        "discovery-request-timeout",
        Kind::Duration,
        "5s",
        "Timeout for a request to the discovery service.",
    )
    .at(&["discovery-config.client.request-timeout"]),
    Setting::new(
        "discovery-keepalive-time",
        Kind::Duration,
        "2s",
        "Keepalive: pause between pings to the discovery service.",
    )
    .at(&["discovery-config.client.keepalive-time"]),
    Setting::new(
        "discovery-keepalive-timeout",
        Kind::Duration,
        "6s",
        "Keepalive: time to answer such a ping.",
    )
    .at(&["discovery-config.client.keepalive-timeout"]),
    Setting::new(
        "discovery-insecure-transport",
        Kind::Bool,
        "true",
        "Disable TLS for the discovery service.",
    )
    .at(&["discovery-config.client.secure.insecure-transport"]),
    Setting::new(
        "discovery-insecure-skip-tls-verify",
        Kind::Bool,
        "false",
        "Skip verification of the discovery service's certificate.",
    )
    .at(&["discovery-config.client.secure.insecure-skip-tls-verify"]),
    Setting::new("discovery-cert", Kind::Text, "", "Client certificate for the discovery service.")
        .at(&["discovery-config.client.secure.cert"]),
    Setting::new("discovery-key", Kind::Text, "", "Private key of --discovery-cert.")
        .at(&["discovery-config.client.secure.key"]),
    Setting::new(
        "discovery-cacert",
        Kind::Text,
        "",
        "CA bundle that verifies the discovery service's certificate.",
    )
    .at(&["discovery-config.client.secure.cacert"]),
    Setting::new("discovery-user", Kind::Text, "", "User name for the discovery service.")
        .at(&["discovery-config.client.auth.username"]),
    Setting::new("discovery-password", Kind::Secret, "", "Password of --discovery-user.")
        .at(&["discovery-config.client.auth.password"]),
    Setting::new("enable-v2", Kind::Bool, "false", "Accept requests of API version 2."),
    Setting::new(
        "experimental-enable-v2v3",
        Kind::Text,
        "",
        "Key prefix under which API version 2 is emulated.",
    )
    .idle(WITH_V2),
    Setting::new(
        "v2-deprecation",
        Kind::Choice(&[
            "not-yet",
            "write-only",
            "write-only-skip-check",
            "write-only-drop-data",
            "gone",
        ]),
        "not-yet",
        "How far the removal of API version 2 has come.",
    )
    .idle(WITH_V2),
    Setting::new(
        "proxy",
        Kind::Choice(&["off", "readonly", "on"]),
        "off",
        "Serve clients as a proxy of the cluster that --initial-cluster or discovery names.",
    ),
    Setting::new(
        "proxy-failure-wait",
        Kind::Uint(64),
        "5000",
        "Milliseconds a failed endpoint is avoided.",
    )
    .idle(GOES_ON),
    Setting::new(
        "proxy-refresh-interval",
        Kind::Uint(64),
        "30000",
        "Interval in milliseconds at which a proxy refreshes its list of members.",
    ),
    Setting::new(
        "proxy-dial-timeout",
        Kind::Uint(64),
        "1000",
        "Timeout in milliseconds for a proxy to dial a member.",
    ),
    Setting::new("proxy-write-timeout", Kind::Uint(64), "5000", "Milliseconds to write.")
        .idle(GOES_ON),
    Setting::new("proxy-read-timeout", Kind::Uint(64), "0", "Milliseconds to read.").idle(GOES_ON),
];
