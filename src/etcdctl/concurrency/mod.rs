//! Locks and elections, with the same keys and leases as etcd's Go package `concurrency`.

pub(super) mod lease_keep_alive;
pub(super) mod loss;
pub(super) mod process_tree;
pub(super) mod session;
pub(super) mod waiters;
