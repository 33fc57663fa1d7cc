//! How the nodes of API version 2 are stored among the keys. The API and the tools that import such nodes share it.

use std::time::Duration;

use prost::Message;

use super::lease::Lease;
use crate::types::ids::LeaseId;

/// The key of the [`Numbering`]. It is outside of the range of the nodes.
pub const NUMBERING_KEY: &str = "/_etcd/v2.index";
/// The upper half of the IDs of the leases that imported nodes are attached to.
const IMPORTED_LEASES: i64 = i32::from_be_bytes(*b"v2tl") as i64;
/// A Unix time in 2001. An imported lease has a later one in the place of its TTL.
const MIN_UNIX_TIME: i64 = 1_000_000_000;

/// The value of a node's key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Record {
    /// What made it so.
    #[prost(string, tag = "1")]
    pub action: String,
    /// Whether it is a directory.
    #[prost(bool, tag = "2")]
    pub dir: bool,
    /// Empty for a directory.
    #[prost(string, tag = "3")]
    pub value: String,
    /// The index at which the node was created; zero if by this very change.
    #[prost(int64, tag = "4")]
    pub created: i64,
    /// When it ends, in nanoseconds since 1970; zero for never.
    #[prost(uint64, tag = "5")]
    pub expires: u64,
    /// The index of its last change in the Go etcd; zero if it was written here.
    #[prost(int64, tag = "6")]
    pub modified: i64,
}

/// How revisions become the indexes that clients of version 2 see. They are the same unless nodes were imported: the Go
/// etcd counts its index apart from its revision, and the index must not fall.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Numbering {
    /// The last index of the Go etcd.
    #[prost(int64, tag = "1")]
    pub imported_index: i64,
    /// The revision at which the import was complete.
    #[prost(int64, tag = "2")]
    pub imported_revision: i64,
}

impl Numbering {
    fn offset(self) -> i64 {
        self.imported_index.saturating_sub(self.imported_revision).max(0)
    }

    /// The index at a revision.
    pub fn index(self, revision: i64) -> i64 {
        revision.saturating_add(self.offset())
    }

    /// The revision at which the changes from an index on begin; `None` if some of them were made in the Go etcd.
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

/// An [`imported_lease`] with the seconds it has left at the Unix time `now`; any other lease as it is.
pub fn with_relative_ttl(lease: Lease, now: Duration) -> Lease {
    if lease.id.0 >> 32 != IMPORTED_LEASES || lease.ttl < MIN_UNIX_TIME {
        return lease;
    }
    Lease { ttl: (lease.ttl - now.as_secs().cast_signed()).max(1), ..lease }
}
