//! Cache of `HashKV` results for revisions that clients requested explicitly.
//!
//! A client that repeats its request after a compaction at that very revision must get the same
//! hash, although the records behind it may be gone. etcd caches these hashes too.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// A `HashKV` result and the revisions it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hash {
    /// CRC-32C over the records that survive compaction.
    pub hash: u32,
    /// The compacted revision at the time of hashing; -1 for none.
    pub compacted: i64,
    /// The trimmed revision of the v2 API's history at the time of hashing; zero for none.
    pub v2_trimmed: i64,
    /// The revision up to which records were hashed.
    pub revision: i64,
    /// The store's revision when `HashKV` began, for the response header.
    pub current: i64,
}

/// Number of cached `HashKV` results, the same as in etcd.
const LENGTH: usize = 10;

#[derive(Debug, Default)]
pub(crate) struct ReportedHashes {
    hashes: Mutex<VecDeque<Hash>>,
}

impl ReportedHashes {
    /// Caches a hash, replacing an earlier one of the same revision.
    pub(crate) fn note(&self, hash: Hash) {
        let mut hashes = self.hashes.lock();
        hashes.retain(|known| known.revision != hash.revision);
        hashes.push_back(hash);
        if hashes.len() > LENGTH {
            hashes.pop_front();
        }
    }

    pub(crate) fn at(&self, revision: i64) -> Option<Hash> {
        self.hashes.lock().iter().find(|known| known.revision == revision).copied()
    }

    /// Empties the cache after a snapshot has replaced the state.
    pub(crate) fn forget(&self) {
        self.hashes.lock().clear();
    }
}
