//! Decides how a member starts: found a cluster, join one, or restart. It reads the configuration
//! and the stored identity and, where etcd does, queries the other members. `server` carries the
//! plan out. `rejoin` mends a member that cannot start as it is.

mod discovery;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod join;
mod lost_data;
mod member_file;
mod peer_urls;
mod plan;
mod probe;
mod programs;
mod proxied_cluster;
mod rejoin;
mod resolve;

pub use crate::types::identity::Identity;
pub use discovery::DiscoveryError;
pub use member_file::keep_member_file;
pub use peer_urls::{local_address, peer_url_mismatch};
pub use plan::{Plan, PlanError, founders, plan};
pub use probe::ListedMember;
pub use programs::{Missing, PREPARED_PATH, Prepared, go_members, wait_for_majority};
pub use proxied_cluster::{ClusterUrls, cluster_urls, initial_peer_urls};
pub use rejoin::{
    REPAIR_PATH, Refusal, RejoinError, RepairRequest, STANDING_PATH, Standing, Step, Volume,
    diagnose, mend, rejoin_at_start, repair, set_aside, standings, stored_identity,
};
