//! Rolling hashes of the newest Raft entries, so that members at different indexes can be compared
//! at one that all have applied.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::hash::rolling::AppliedHash;

/// Number of Raft entries whose state hash is kept: a few seconds of a busy cluster, in 64 KiB.
const LENGTH: usize = 8192;

/// The rolling state hash after each recent Raft entry. Written once per applied batch.
#[derive(Debug)]
pub(crate) struct RecentHashes {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    newest: AppliedHash,
    /// One rolling state hash per consecutive Raft index, ending at `newest`.
    hashes: VecDeque<u64>,
}

impl RecentHashes {
    pub(crate) fn new(at: AppliedHash) -> Self {
        Self { inner: Mutex::new(Inner::begin(at)) }
    }

    /// Discards the remembered state hashes and starts again at `at`, after a snapshot install.
    pub(crate) fn restart(&self, at: AppliedHash) {
        *self.inner.lock() = Inner::begin(at);
    }

    /// Remembers the rolling state hash after each Raft entry of a batch, in index order.
    pub(crate) fn add(&self, entries: &[AppliedHash]) {
        let mut inner = self.inner.lock();
        for entry in entries {
            if entry.applied != inner.newest.applied + 1 || entry.since != inner.newest.since {
                inner.hashes.clear();
            }
            inner.newest = *entry;
            inner.hashes.push_back(entry.hash);
            if inner.hashes.len() > LENGTH {
                inner.hashes.pop_front();
            }
        }
    }

    /// The rolling state hash after a Raft entry; `None` if it is too old or not applied yet.
    pub(crate) fn at(&self, applied: u64) -> Option<AppliedHash> {
        let inner = self.inner.lock();
        let back = usize::try_from(inner.newest.applied.checked_sub(applied)?).ok()?;
        let position = inner.hashes.len().checked_sub(1)?.checked_sub(back)?;
        let hash = *inner.hashes.get(position)?;
        Some(AppliedHash { applied, hash, ..inner.newest })
    }

    /// Index of the oldest Raft entry whose rolling state hash is remembered.
    pub(crate) fn oldest(&self) -> u64 {
        let inner = self.inner.lock();
        let before = inner.hashes.len().saturating_sub(1) as u64;
        inner.newest.applied.saturating_sub(before)
    }
}

impl Inner {
    fn begin(at: AppliedHash) -> Self {
        Self { newest: at, hashes: VecDeque::from([at.hash]) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(applied: u64) -> AppliedHash {
        AppliedHash { applied, since: 3, hash: applied * 7 }
    }

    #[test]
    fn the_newest_entries_are_remembered_and_no_others() {
        let recent_hashes = RecentHashes::new(entry(10));
        assert_eq!((recent_hashes.oldest(), recent_hashes.at(10)), (10, Some(entry(10))));
        assert_eq!((recent_hashes.at(9), recent_hashes.at(11)), (None, None));
        let last = 10 + 2 * LENGTH as u64;
        for first in (11..=last).step_by(100) {
            let batch: Vec<_> = (first..last.min(first + 99) + 1).map(entry).collect();
            recent_hashes.add(&batch);
        }
        let oldest = last + 1 - LENGTH as u64;
        assert_eq!(recent_hashes.oldest(), oldest);
        for known in [oldest, oldest + 1, last - 1, last] {
            assert_eq!(recent_hashes.at(known), Some(entry(known)));
        }
        assert_eq!((recent_hashes.at(oldest - 1), recent_hashes.at(last + 1)), (None, None));
    }

    #[test]
    fn another_state_leaves_nothing_of_the_old_one() {
        let recent_hashes = RecentHashes::new(entry(10));
        recent_hashes.add(&[entry(11), entry(12)]);
        recent_hashes.restart(entry(50));
        assert_eq!(
            (recent_hashes.oldest(), recent_hashes.at(12), recent_hashes.at(50)),
            (50, None, Some(entry(50)))
        );
        // Adding a state hash after a gap in the Raft indexes discards all older hashes.
        recent_hashes.add(&[entry(60)]);
        assert_eq!(
            (recent_hashes.oldest(), recent_hashes.at(50), recent_hashes.at(60)),
            (60, None, Some(entry(60)))
        );
    }
}
