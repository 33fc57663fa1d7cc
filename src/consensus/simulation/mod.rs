//! Deterministic simulation of a cluster in one thread and virtual time. It runs the real
//! consensus, WAL, state, lessor and watch hub on disks that lose unsynced writes and a network that
//! delays and drops connections.
//!
//! One seed decides everything. Each seed runs in its own process under a preloaded library
//! (`shim.c`) that fixes time and randomness, so a failing seed fails again, event by event.
//!
//! | file | subject |
//! |---|---|
//! | `shim.c`, `child.rs` | the child process, its clock and randomness |
//! | `world.rs` | the random generator, the event trace, the first failure |
//! | `disk.rs`, `state_dir.rs` | what a crash leaves of WAL and state |
//! | `network.rs` | connections |
//! | `member.rs` | run and crash of one member |
//! | `start.rs`, `neighbours.rs` | its start by `lifecycle::decide`, and what the others say to it |
//! | `client.rs`, `locks.rs` | clients of keys and of a lock |
//! | `leases.rs`, `watches.rs` | clients of leases and of watches; compactions |
//! | `faults.rs` | random faults |
//! | `accidents.rs`, `stores.rs` | random wipes, old copies, restores and flipped bits, and rejoining |
//! | `script.rs`, `scenarios` | scripted faults |
//! | `partitions.rs` | every partial partition of the network |
//! | `forwarding.rs` | writes whose connection or leader fails |
//! | `time_bounds.rs` | how soon there is a leader, and members serve |
//! | `lost_data.rs` | wiped disks and second foundings |
//! | `replacement.rs`, `joint_consensus.rs` | replacing a member in several steps, or in one |
//! | `run.rs`, `check.rs` | one seed, and its final checks |

mod accidents;
mod check;
mod child;
mod client;
mod disk;
mod durable;
mod faults;
mod forwarding;
mod joint_consensus;
mod leases;
mod locks;
mod lost_data;
mod member;
mod neighbours;
mod network;
mod partitions;
mod replacement;
mod run;
mod script;
mod start;
mod state_dir;
mod stores;
mod time_bounds;
mod watches;

mod tests;
mod world;

use check::LeaderHistory;
pub(super) use durable::is_durable;
pub(crate) use network::SimulatedDialer;

use std::sync::atomic::Ordering;

use etcd_base::tasks::blocking::IS_SIMULATED;
use etcd_test_support::linearizability::{checker, operation, recording};

/// Whether this process runs a simulation, in which nothing may wait for another thread.
pub(super) fn runs() -> bool {
    IS_SIMULATED.load(Ordering::Relaxed)
}

/// Whether the simulation sends a Raft entry to the apply thread even if it is cheap enough to
/// apply inline, so that both paths are tested.
pub(super) fn sends_to_thread(index: u64) -> bool {
    runs() && index % 8 < 4
}
