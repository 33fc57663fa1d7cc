//! The rules of the state machine, played against a real engine in a directory of its own.

mod auth;
mod capture_snapshot;
mod compaction;
mod deferred_reads;
mod hash;
mod history;
mod incomplete;
mod inline_apply;
mod install_snapshot;
mod kv;
mod lease;
mod members;
mod model;
mod preconditions;
mod range;
mod reopen;
mod rolling;
mod support;
mod transfer;
mod txn;
mod v2_history;
mod write_behind;
