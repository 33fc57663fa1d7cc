//! How many watchers there are, and which are furthest behind.

use super::watcher_table::WatcherTable;
use etcd_base::types::range::KeyRange;
use etcd_net::transport::ClientIdentity;

/// The slowest are chosen among so many unsynced watchers, since events wait meanwhile.
const MAX_SCANNED: usize = 65_536;

pub struct Watchers {
    pub all: usize,
    /// How many are unsynced.
    pub lagging: usize,
    /// Furthest behind first.
    pub slowest: Vec<LaggingWatcher>,
}

pub struct LaggingWatcher {
    pub client: ClientIdentity,
    pub range: KeyRange,
    /// Revisions of the store that have not been queued for the watcher or passed over.
    pub revisions_behind: u64,
}

impl WatcherTable {
    /// See [`Hub::sent_to_all`](super::Hub::sent_to_all). Watchers below `compacted` are lost already.
    pub(super) fn sent_to_all(&self, compacted: i64) -> Option<i64> {
        let unsynced = self.transferring.iter().chain(&self.unsynced).take(MAX_SCANNED);
        let is_everything =
            |range: &KeyRange| matches!(range, KeyRange::From(start) if start[..] <= [0][..]);
        unsynced
            .filter_map(|number| self.watchers.get(*number))
            .filter(|watcher| is_everything(&watcher.range) && watcher.next >= compacted)
            .map(|watcher| watcher.next - 1)
            .min()
    }

    pub(super) fn report(&self, limit: usize) -> Watchers {
        let unsynced = self.transferring.iter().chain(&self.unsynced).take(MAX_SCANNED);
        let mut slowest: Vec<_> = unsynced
            .filter_map(|number| self.watchers.get(*number))
            .map(|watcher| (watcher.next, watcher))
            .collect();
        if slowest.len() > limit {
            slowest.select_nth_unstable_by_key(limit, |(next, _)| *next);
            slowest.truncate(limit);
        }
        slowest.sort_unstable_by_key(|(next, _)| *next);
        let slowest = slowest.into_iter().filter_map(|(next, watcher)| {
            let behind = (self.dispatched + 1).saturating_sub(next.max(1));
            Some(LaggingWatcher {
                client: self.streams.get(watcher.stream)?.client.clone(),
                range: watcher.range.clone(),
                revisions_behind: u64::try_from(behind).unwrap_or(0),
            })
        });
        Watchers {
            all: self.watchers.len(),
            lagging: self.unsynced.len() + self.transferring.len(),
            slowest: slowest.collect(),
        }
    }
}
