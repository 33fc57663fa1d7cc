//! Clusters of several members: what they do together, how they change, what they survive.

mod behaviour;
mod checkers;
mod checkpoints;
mod corrupt_records;
mod corruption;
mod elections;
mod faults;
mod health;
mod late_cleanups;
mod leases;
mod linearizability;
mod membership;
mod metrics;
mod one_holder;
mod peer_port;
mod peer_tls;
mod production;
pub(crate) mod renewals;
mod tutorial;
mod upgrade;
mod waiting;
