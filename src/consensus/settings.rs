//! The settings and components with which a Raft node starts.

use std::time::Duration;

use super::members::Rules;
use super::membership::Member;
use super::peers::PeerIdentity;
use etcd_base::tasks::Supervisor;
use etcd_base::telemetry::metrics::Registry;
use etcd_config::Config;
use etcd_state::{Machine, Reader};
use etcd_storage::applied_mark::AppliedMark;
use etcd_storage::history_file::HistoryFile;
use etcd_storage::wal::{Recovered, Wal};

/// Timers and limits of consensus.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// The election timeout: how long a follower waits for the leader before it campaigns.
    pub election: Duration,
    /// Whether to run a pre-vote before an election (Raft thesis, section 9.6).
    pub pre_vote: bool,
    /// Whether to campaign before the election timeout when the leader refuses connections.
    pub early_election: bool,
    /// Timeout of a request, excluding the two election timeouts that are added for a leader
    /// change.
    pub request_timeout: Duration,
    /// Largest encoded request, in bytes.
    pub max_request_bytes: usize,
    /// Log entries between two snapshots.
    pub snapshot_count: u64,
    /// Log entries kept before a snapshot, for followers that lag.
    pub snapshot_catchup_entries: u64,
    /// Applying for longer than this logs a warning.
    pub slow_apply: Duration,
    /// Whether the lease revocations of clients have priority (feature gate `PriorityRequest`).
    pub priority_requests: bool,
    /// The first value of [`super::Node::leave_content_to_checks`].
    pub leaves_content_to_checks: bool,
    /// Limits on membership changes.
    pub rules: Rules,
}

impl Settings {
    /// Takes the settings of consensus from the server's configuration.
    pub fn new(config: &Config) -> Self {
        let Config { member, cluster, features, comparisons, .. } = config;
        Self {
            heartbeat: member.heartbeat_interval,
            election: member.election_timeout,
            pre_vote: cluster.pre_vote,
            early_election: cluster.early_election,
            request_timeout: Duration::from_secs(5),
            max_request_bytes: member.max_request_bytes,
            snapshot_count: member.snapshot_count,
            snapshot_catchup_entries: member.snapshot_catchup_entries,
            slow_apply: member.warning_apply_duration,
            priority_requests: !features.priority_request_disabled,
            leaves_content_to_checks: comparisons.initial || comparisons.is_periodic(),
            rules: Rules {
                max_learners: cluster.max_learners,
                strict: cluster.strict_reconfig_check,
            },
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl Default for Settings {
    fn default() -> Self {
        Self::new(&Config::default())
    }
}

/// How a member enters its cluster at this start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// Create a new cluster of these members; every one of them must be given the same list.
    Found(Vec<Member>),
    /// Join a running cluster, whose leader sends the log or a snapshot.
    Join,
    /// Restart from the existing log and state.
    Resume,
    /// Restart from the existing data as the only member (`--force-new-cluster`).
    Alone,
}

/// The components from which a [`super::Node`] is started.
pub struct Parts {
    pub identity: PeerIdentity,
    pub bootstrap: Bootstrap,
    pub history: HistoryFile,
    pub applied: AppliedMark,
    pub wal: Wal,
    pub recovered: Recovered,
    pub machine: Machine,
    pub reader: Reader,
    pub settings: Settings,
    pub supervisor: Supervisor,
    pub registry: Registry,
}
