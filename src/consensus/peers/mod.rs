//! The peer protocol: connections to other members, Raft messages, snapshots and admission.

mod admission;
mod backoff;
mod compare;
mod connections;
mod connector;
mod counted_stream;
mod findings;
mod forwarded;
mod full_disk;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod heartbeat_call;
mod history;
mod http1_warning;
mod key_hash;
mod log_reversion;
mod metrics;
mod network;
mod outdated;
mod probe;
mod receive_snapshot;
mod removal;
mod send_snapshot;
mod service;
mod statistics;
mod term_queries;
mod tunnel;
mod wire;

pub use admission::{PeerIdentity, recipient};
pub(crate) use compare::{Compared, Comparer, Depth};
pub(crate) use connections::Links;
pub use connections::PeerChannel;
pub(crate) use findings::Findings;
pub(crate) use history::{HistoryGuard, random};
pub use key_hash::{HASH_KV_TIMEOUT, comparable_keys};
pub(crate) use metrics::PeerMetrics;
pub(crate) use network::Network;
pub use probe::PeerState;
pub use removal::Removal;
pub(crate) use service::Host;
pub use service::PeerService;
pub use statistics::{PeerStatistics, RaftStatistics};
pub(crate) use term_queries::TermPoller;
