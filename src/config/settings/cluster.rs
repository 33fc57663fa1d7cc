//! Settings of cluster bootstrap, elections and membership changes.

use super::discovery::Discovery;
use super::initial_cluster::{self, InitialMember};
use super::member::Member;
use crate::invisible;
use crate::schema::settings;
use crate::stack::Stack;
use crate::value::{Bool, Int, Text};

/// The value of `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterState {
    /// Bootstrap a new cluster.
    #[default]
    New,
    /// Join a running cluster.
    Existing,
}

settings! {
    /// How a cluster is bootstrapped and reconfigured.
    pub struct Cluster in Clustering {
        /// Initial members of the cluster, as name=url,name=url. If you set only --name, the
        /// default uses that name. Ignored once the member has data.
        pub initial_cluster: String =
            Text("initial-cluster", "default=http://localhost:2380") as INITIAL_CLUSTER;
        /// Use new to bootstrap a cluster, or existing to join a cluster to which this member has
        /// been added. Ignored once the member has data.
        pub initial_cluster_state: ClusterState = Text("initial-cluster-state", "new")
            .one_of(&["new", "existing"])
            => |state| Ok(match state.as_str() {
                "existing" => ClusterState::Existing,
                _ => ClusterState::New,
            });
        /// Token that distinguishes this cluster during bootstrap. Clusters with different tokens
        /// have different IDs, and reject each other's members.
        pub token: String = Text("initial-cluster-token", "etcd-cluster");
        /// Run an additional election phase (pre-vote), so that a returning member does not disrupt
        /// the leader.
        pub pre_vote: bool = Bool("pre-vote", "true");
        /// Elect a new leader without waiting for the election timeout when a quorum of members see
        /// that the leader has closed its connections and refuses new connections. Disable this
        /// setting if members connect through a proxy that may restart.
        pub early_election: bool = Bool("early-election", "true");
        /// Force a new one-member cluster from this member's data. Use this only when the quorum is
        /// permanently lost.
        pub force_new: bool = Bool("force-new-cluster", "false");
        /// At startup, rejoin the cluster automatically if this member has lost its data, was
        /// removed or has new peer URLs. The member waits until the other members are available.
        pub auto_rejoin: bool = Bool("auto-rejoin", "false");
        /// If this member's data is corrupted, move the data aside and rejoin the cluster, once the
        /// other members have a healthy quorum. Implied by --auto-rejoin.
        pub rejoin_on_damage: bool = Bool("rejoin-on-damage", "false");
        /// Run as a standby: a learner that is never promoted and keeps a copy of the data at a
        /// second site.
        pub standby: bool = Bool("standby", "false");
        /// Reject membership changes that would cause quorum loss.
        pub strict_reconfig_check: bool = Bool("strict-reconfig-check", "true");
        /// Maximum number of learners in the cluster.
        pub max_learners: usize = Int("max-learners", "1").aliases(&["experimental-max-learners"])
            => |max| Ok(usize::try_from(max).unwrap_or(0));
    }
    derived {
        /// `initial_cluster` parsed: names with their peer URLs, sorted.
        pub initial_members: Vec<InitialMember>,
        /// How the initial members find each other.
        pub discovery: Discovery,
    }
}

impl Cluster {
    /// Whether the user set `--initial-cluster`.
    pub(crate) fn is_explicit(stack: &Stack) -> bool {
        Self::INITIAL_CLUSTER.is_set(stack) && !Self::INITIAL_CLUSTER.is_derived(stack)
    }

    /// Parses `--initial-cluster`. As in etcd, a member with data starts whatever it says.
    pub(super) fn with_members(
        mut self,
        discovery: Discovery,
        has_data: impl Fn() -> bool,
        stack: &Stack,
        errors: &mut Vec<String>,
    ) -> Self {
        // The default `--initial-cluster` is only this member; it must not replace discovery.
        if discovery != Discovery::Static && !Self::is_explicit(stack) {
            self.initial_cluster.clear();
        }
        self.discovery = discovery;
        match initial_cluster::members(&self.initial_cluster) {
            Ok(members) => self.initial_members = members,
            Err(_) if has_data() => {}
            Err(error) => {
                let name = Member::NAME.get(stack);
                errors.push(match name.chars().find(|letter| [',', '='].contains(letter)) {
                    Some(letter) => format!(
                        "{error}; the name {name:?} ({}) contains {letter:?}, which is a separator \
                         in initial-cluster: choose another name",
                        stack.describe(Member::NAME.name)
                    ),
                    None => error + &invisible::hint(&self.initial_cluster),
                });
            }
        }
        self
    }
}
