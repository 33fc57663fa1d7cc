//! Clusters of several members: replication, membership changes and faults.

mod abandoned_locks;
mod behaviour;
mod checkers;
mod corrupt_records;
mod corruption;
mod elections;
mod emulated_versions;
mod faults;
mod fleet;
mod forwarding;
mod health;
mod large_deletion;
mod late_cleanups;
mod lease_checkpoints;
mod leases;
mod linearizability;
mod local_address;
mod lock_waiters;
mod membership;
mod metrics;
mod near_quota;
mod peer_port;
mod peer_tls;
mod production;
pub(crate) mod renewals;
mod tutorial;
mod upgrade;
