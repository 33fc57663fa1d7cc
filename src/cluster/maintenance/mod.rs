//! Background jobs: auto compaction, the quota alarm, disk monitoring, defragmentation, corruption
//! checks, CRL exchange and publishing this member. They change replicated state only through
//! proposals.

mod alarm;
mod better_disk;
mod compaction;
mod corruption;
mod crl_exchange;
mod defragment;
mod disk;
mod near_quota;
pub mod publish;
mod scrub;

pub use compaction::AutoCompaction;
pub use corruption::{CorruptionChecker, CorruptionCheckerParts, HashMismatch};
pub use defragment::{DefragmentError, DefragmentParts, Defragmenter};
#[cfg(test)]
mod tests;

pub use alarm::{QuotaWatch, raise_no_space};
pub use better_disk::{DiskFault, transfer_to_better_disk};
pub use crl_exchange::{CrlExchange, CrlExchangeParts};
pub use disk::{DiskParts, DiskWatch};
pub use near_quota::{LagService, NearQuota, NearQuotaParts};
pub use scrub::Scrubber;
