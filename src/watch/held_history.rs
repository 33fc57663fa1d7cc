//! Keeps compactions from deleting the history that watchers have yet to read.
//!
//! The hub has one hold on the store. It stays at the previous compaction until the next one is
//! announced, so it also covers revisions that the hub has not seen yet, and costs writes nothing.

use std::time::Duration;

use tokio::sync::watch;

use super::hub::Inner;
use super::watcher_table::WatcherTable;
use etcd_state::mvcc::holds::Hold;

/// The pause between two checks while a compaction waits. It grows, since each visits all streams.
const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Advances the hold to each compaction as fast as the watchers allow.
pub(super) async fn follow(hub: &Inner, hold: Hold, mut compactions: watch::Receiver<i64>) {
    let mut pause = MIN_PAUSE;
    loop {
        // Read before the table: a watcher that is created later cannot start below this revision.
        let compacted = hub.source.compacted();
        let oldest = hub.table.lock().oldest_needed(hub.source.retained());
        let reached = oldest.map_or(compacted, |oldest| oldest.min(compacted));
        hold.advance(reached);
        if reached < compacted {
            tokio::time::sleep(pause).await;
            pause = MAX_PAUSE.min(2 * pause);
        } else if compactions.changed().await.is_ok() {
            pause = MIN_PAUSE;
        } else {
            return;
        }
    }
}

impl WatcherTable {
    /// The oldest revision from `retained` on at which the store will be read for a watcher.
    /// Clients that do not keep up are left out: in etcd, too, a compaction cancels their watchers.
    fn oldest_needed(&self, retained: i64) -> Option<i64> {
        let unsynced = self.unsynced.iter().filter_map(|number| {
            let watcher = self.watchers.get(*number)?;
            let queue = &self.streams.get(watcher.stream)?.send_queue;
            let counts = watcher.next >= retained && (watcher.is_skipped || !queue.is_slow());
            counts.then(|| watcher.options.oldest_read(watcher.next).max(retained))
        });
        let queued = self.streams.values().filter_map(|entry| entry.send_queue.oldest_read());
        let synced = (!self.watchers.is_empty()).then_some(self.dispatched);
        unsynced.chain(queued.filter(|revision| *revision >= retained)).chain(synced).min()
    }
}
