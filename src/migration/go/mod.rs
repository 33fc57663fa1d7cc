//! Readers for the data directory of the Go etcd: its WAL, its `.snap` files and its v2 store.
//! Its bbolt database has the format of a snapshot file, which [`etcd_snapshot::contents`] reads.

pub(super) mod alarms;
pub(super) mod auth;
pub mod directory;
pub(super) mod entry;
pub(super) mod log;
pub(super) mod members;
pub(super) mod snapshot;
pub mod v2;
pub(super) mod v2_in_v3;
pub(super) mod v2_tree;
pub(super) mod v2_writes;
