//! The replicated state machine: keys and their history, leases, alarms, users, what members publish.
//!
//! Deterministic: the same log gives the same revisions, leases and hashes on every member, so nothing here
//! reads a clock, rolls dice, talks to the network or depends on the order of a hash map.
//! [`machine::Machine`] is the single writer, in one thread at a time; [`reader::Reader`] is for all other
//! threads and never makes it wait.

pub mod alarm;
mod answered_hashes;
mod apply;
pub mod auth;
mod background_thread;
mod changes;
pub mod command;
mod deferred_reads;
pub mod error;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod index_checkpoints;
mod inline_apply;
pub mod lease;
mod load;
pub mod lock_queue;
pub mod machine;
pub mod membership;
mod metrics;
pub mod mvcc;
mod options;
pub mod outcome;
mod progress;
mod published;
pub mod quota;
pub mod reader;
mod recent_hashes;
mod request_kind;
mod request_text;
mod rolling_hash;
mod snapshot;
pub mod v2;
mod write_behind;

pub use apply::check_permission::Demand;
pub use command::{Entry, Payload};
pub use deferred_reads::DeferredRead;
pub use error::{ApplyError, ReadError, StateError};
pub use machine::{Machine, Persisting, Upkeep};
pub use metrics::Ranges;
pub use mvcc::compaction::CompactionThrottle;
pub use options::Options;
pub use outcome::{Outcome, Response};
pub use reader::{Hash, Reader, hash_history};
pub use request_kind::{KINDS, kind};
pub use request_text::Shown;
pub use rolling_hash::AppliedHash;
pub use snapshot::build::{Built, StateMetadata, build};
pub use snapshot::capture::Image;
pub use snapshot::chunk::PieceFault;
pub use snapshot::contents::{Contents, History, Kept};
pub use snapshot::receive::{Intake, ReceiveError, Received, Receiver, Taken};

#[cfg(test)]
mod tests;
