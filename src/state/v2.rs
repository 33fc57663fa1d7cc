//! How the nodes of API version 2 are stored among the keys. The API and the tools that import such nodes share it.

use std::time::Duration;

use prost::Message;

use super::lease::Lease;
use etcd_base::types::ids::LeaseId;

/// The key of the [`Numbering`] of v2 indexes. It is outside the key range of the v2 nodes.
pub const NUMBERING_KEY: &str = "/_etcd/v2.index";
/// The metadata by which a response to `Range` says that the member serves API version 2.
pub const SERVED_HEADER: &str = "x-etcd-rs-v2";
/// Upper 32 bits of the IDs of the leases that imported v2 nodes are attached to.
const IMPORTED_LEASES: i64 = i32::from_be_bytes(*b"v2tl") as i64;
/// A Unix time in 2001. An imported lease stores a later one, its expiry time, in its TTL field.
const MIN_UNIX_TIME: i64 = 1_000_000_000;

/// The stored value of a v2 node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Record {
    /// The v2 action that wrote this version of the node, such as `compareAndSwap`.
    #[prost(string, tag = "1")]
    pub action: String,
    #[prost(bool, tag = "2")]
    pub dir: bool,
    /// The node's value; empty for a directory.
    #[prost(string, tag = "3")]
    pub value: String,
    /// The node's `createdIndex`; zero if this very change created it.
    #[prost(int64, tag = "4")]
    pub created: i64,
    /// Expiry time in Unix nanoseconds; zero for never.
    #[prost(uint64, tag = "5")]
    pub expires: u64,
    /// The node's `modifiedIndex` in the Go etcd; zero if it was written after the import.
    #[prost(int64, tag = "6")]
    pub modified: i64,
}

/// Maps MVCC revisions to the indexes that v2 API clients see. They are equal unless v2 nodes were
/// imported: the Go etcd counts its v2 index apart from its revision, and the index must not fall.
/// Raising the revision instead would need a compaction, which discards the history of v3 keys.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Numbering {
    /// The last v2 index of the Go etcd that was imported.
    #[prost(int64, tag = "1")]
    pub imported_index: i64,
    /// The MVCC revision at which the import of the Go etcd's v2 nodes was complete.
    #[prost(int64, tag = "2")]
    pub imported_revision: i64,
    /// Whether a conversion in place brought the nodes. The oldest stores lack this field.
    #[prost(bool, tag = "3")]
    pub is_converted: bool,
}

impl Numbering {
    fn offset(self) -> i64 {
        self.imported_index.saturating_sub(self.imported_revision).max(0)
    }

    /// Converts an MVCC revision to a v2 index.
    pub fn index(self, revision: i64) -> i64 {
        revision.saturating_add(self.offset())
    }

    /// The first revision that holds changes from v2 index `index` on; `None` if that index
    /// predates the import.
    pub fn revision(self, index: i64) -> Option<i64> {
        let first = self.imported_revision.saturating_add(1);
        (index > self.imported_index).then(|| index.saturating_sub(self.offset()).max(first))
    }
}

/// A lease for imported nodes that expire at a Unix time. It stores that time as its TTL: members are imported at
/// different moments, and must have the same state.
pub fn imported_lease(number: u32, expires: Duration) -> Lease {
    let seconds = expires.as_secs() + u64::from(expires.subsec_nanos() > 0);
    let ttl = seconds.cast_signed().clamp(MIN_UNIX_TIME, super::lease::MAX_TTL);
    Lease { id: LeaseId(IMPORTED_LEASES << 32 | i64::from(number)), ttl, remaining: 0 }
}

/// Converts an [`imported_lease`]'s TTL, a Unix expiry time, to seconds left; others are unchanged.
pub fn with_relative_ttl(lease: Lease, now: Duration) -> Lease {
    if lease.id.0 >> 32 != IMPORTED_LEASES || lease.ttl < MIN_UNIX_TIME {
        return lease;
    }
    Lease { ttl: (lease.ttl - now.as_secs().cast_signed()).max(1), ..lease }
}
