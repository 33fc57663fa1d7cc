//! What a start needs from outside the member: it gathers the facts for `lifecycle::decide` from the
//! files and the other members, and makes the changes of membership that a repair needs.

mod awaited_recovery;
mod discovery;
mod founders;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod go_peers;
mod inquiry;
mod join;
mod lost_data;
mod member_file;
mod nearby;
mod peer_urls;
mod probe;
mod programs;
mod proxied_cluster;
mod rejoin;
mod repair_messages;
mod resolve;
mod successor;
mod transition;

pub use discovery::DiscoveryError;
pub use etcd_base::types::identity::Identity;
pub use founders::{PlanError, founders};
pub use go_peers::{GO_LOG_PATH, GoLogEnd, go_log_ends, reach};
pub use inquiry::Inquiry;
pub use lost_data::{mark_lost, remember_contact};
pub use member_file::keep_member_file;
pub use nearby::MemberData;
pub use peer_urls::{AFTER_TLS_CHANGE, local_address, peer_url_mismatch};
pub use probe::peer_credentials;
pub use programs::{Missing, PREPARED_PATH, Prepared, go_members, wait_for_majority};
pub use proxied_cluster::{ClusterUrls, cluster_urls, initial_peer_urls};
pub use rejoin::{
    RejoinError, diagnose, is_sole_member, may_need_administrator, needs_administrator,
    next_repair, repair, set_aside, standings, stored_identity, unfinished_join,
    unfinished_join_in,
};
pub use repair_messages::{
    DEFAULTS_3_3_PATH, REPAIR_PATH, Refusal, RepairRequest, Returner, STANDING_PATH, Step,
};
pub use successor::{check_not_replaced, watch_for_successor};
pub use transition::progress_at;
