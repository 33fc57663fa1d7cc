//! Clients that use locks, leases and health checks during faults, and the rules that their histories must obey.
//!
//! Times are those of the test process, since the start of each history.

mod exclusion;
mod health;
mod leases;

pub(super) use exclusion::Exclusion;
pub(super) use health::Health;
pub(super) use leases::Leases;
