//! openraft and what it runs on: type configuration, runtime, timers and log storage.

pub(crate) mod early_election;
mod election_timer;
pub(crate) mod heartbeats;
pub(crate) mod leadership;
pub(crate) mod leadership_transfer;
pub(crate) mod log_retention;
pub(crate) mod log_store;
pub(crate) mod progress;
mod quorum_warning;
pub(crate) mod raft_core;
pub(crate) mod runtime;
pub(crate) mod silence;
pub(crate) mod types;
