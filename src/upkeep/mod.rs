//! Jobs that look at the state and propose: ending leases, compacting history, raising the alarm
//! about space, watching the disks, giving back what deleted records took, comparing members, passing
//! revocation lists on, publishing what the member is. All but the last run only while this member leads
//! or concern this member alone; none of them changes the state itself.

mod alarm;
mod compaction;
mod corruption;
mod crl_exchange;
mod defragment;
pub mod disk;
mod disk_handover;
mod lease_deadlines;
mod lessor;
mod metrics;
pub mod publish;
mod quota_alarm;

pub use compaction::AutoCompaction;
pub use corruption::{Comparing, ComparisonParts, Differs};
pub use defragment::{DefragmentError, DefragmentParts, Defragmenter};
pub use lessor::{Lessor, LessorError, LessorParts, min_lease_ttl};
#[cfg(test)]
mod tests;

pub use crl_exchange::{CrlExchange, PassingParts};
pub use disk::{DiskParts, DiskWatch};
pub use quota_alarm::{QuotaWatch, raise_no_space};
