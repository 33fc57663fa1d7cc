//! Decides how a member starts: found a cluster, join one, or restart. It reads the configuration
//! and the stored identity and, where etcd does, queries the other members. `server` carries the
//! plan out.

mod discovery;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod join;
mod peer_urls;
mod plan;
mod probe;
mod proxied_cluster;
mod resolve;

pub use crate::types::identity::Identity;
pub use discovery::DiscoveryError;
pub use peer_urls::{local_address, peer_url_mismatch};
pub use plan::{Plan, PlanError, founders, plan};
pub use proxied_cluster::{ClusterUrls, cluster_urls, initial_peer_urls};
