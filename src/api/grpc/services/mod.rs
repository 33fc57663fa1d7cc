//! The handlers of the gRPC methods, by service.

pub(super) mod activity;
pub(super) mod auth;
pub(super) mod cluster;
pub(super) mod concurrency;
pub(super) mod downgrade;
pub(super) mod health;
pub(super) mod keep_alive;
pub(super) mod kv;
pub(super) mod lease;
pub(super) mod limits;
pub(super) mod maintenance;
pub(super) mod progress;
pub(super) mod read_only_txn;
pub(super) mod snapshot;
pub(super) mod usage;
pub(super) mod watch;
mod write_admission;
