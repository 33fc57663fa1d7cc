//! The replicated state machine: keys and their history, leases, alarms, users, limits and
//! member attributes. [`logins`] checks passwords and tokens, and is not replicated.
//!
//! It is deterministic: the same log gives the same revisions, leases and hashes on every member,
//! so results never depend on clocks, randomness, the network or hash map order. [`Machine`] is the
//! single writer; [`Reader`] serves all other threads and never blocks it.

pub mod alarm;
mod apply;
pub mod auth;
pub mod command;
pub mod error;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod hash;
pub mod lease;
pub mod limits;
pub mod lock_queue;
pub mod logins;
pub mod machine;
pub mod membership;
mod metrics;
pub mod mvcc;
pub mod outcome;
mod persistence;
mod published;
pub mod quota;
pub mod reader;
mod request_text;
mod response;
mod shared;
mod snapshot;
pub mod usage;
pub mod v2;

pub use apply::check_permission::Demand;
pub use apply::deferred_reads::{DeferredRead, INLINE_READ_BYTES};
pub use command::{Entry, Payload};
pub use error::{ApplyError, ReadError, StateError};
pub use machine::options::Options;
pub use machine::{Machine, Maintenance, Persisting};
pub use metrics::Ranges;
pub use mvcc::compaction::CompactionThrottle;
pub use mvcc::read::has_filters;
pub use outcome::Outcome;
pub use reader::{Hash, Reader, hash_history};
pub use response::Response;

pub use hash::baseline::{BaselineSource, Passwords, baseline_request};
pub use hash::rolling::AppliedHash;
pub use request_text::{KINDS, RequestText, kind};
pub use snapshot::build::{Built, LoadedRecords, StateMetadata, build, load_records};
pub use snapshot::capture::Image;
pub use snapshot::chunk::ChunkError;
pub use snapshot::contents::{CompactionGuard, Contents, History};
pub use snapshot::receive::{ChunkOutcome, ReceiveError, Received, Receiver, SnapshotInbox};

#[cfg(test)]
mod tests;
