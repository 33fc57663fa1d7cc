//! The newest revisions with their events, kept in memory for watchers.
//!
//! Watchers pull from here when they keep up and from the records when they do not; apply pushes
//! and never waits for either.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::watch;

use etcd_base::types::revision::Revision;
use etcd_proto::mvccpb::Event;

#[derive(Clone, Debug, Default)]
pub struct RevisionEvents {
    /// The main revision of the transaction.
    pub revision: i64,
    /// The transaction's watch events in order, without `prev_kv`.
    pub events: Vec<Event>,
    /// For each event the record that held the key's value before this transaction, if it had one.
    /// It may have been compacted meanwhile.
    pub prev: Vec<Option<Revision>>,
    /// The size of the keys and values that the transaction replaced; zero if read from history.
    pub prev_bytes: usize,
}

/// Ignores `prev_bytes`, so that a revision from memory equals the same one from history.
impl PartialEq for RevisionEvents {
    fn eq(&self, other: &Self) -> bool {
        self.revision == other.revision && self.events == other.events && self.prev == other.prev
    }
}

impl RevisionEvents {
    fn weight(&self) -> usize {
        let events: usize = self.events.iter().map(event_weight).sum();
        events + size_of::<Self>()
    }
}

fn event_weight(event: &Event) -> usize {
    let content = event.kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
    content + size_of::<Event>() + size_of::<Option<Revision>>()
}

#[derive(Debug)]
struct Ring {
    batches: VecDeque<Arc<RevisionEvents>>,
    /// The buffer of recent events holds every revision from this one on.
    first: i64,
    bytes: usize,
}

impl Ring {
    fn pop(&mut self) -> Option<Arc<RevisionEvents>> {
        let oldest = self.batches.pop_front()?;
        self.bytes -= oldest.weight();
        self.first = oldest.revision + 1;
        Some(oldest)
    }
}

/// A bounded ring buffer of the newest revisions' events, for watchers. Clones share it.
#[derive(Clone, Debug)]
pub struct RecentEvents {
    ring: Arc<RwLock<Ring>>,
    budget: usize,
    published: Arc<watch::Sender<i64>>,
    compacted: Arc<watch::Sender<i64>>,
}

impl RecentEvents {
    /// Max revisions in the buffer of recent events: about 100 ms at peak load. Watchers that lag
    /// further read stored history.
    const MAX_REVISIONS: usize = 4 * 1024;

    /// Creates an empty event buffer of at most `budget` bytes for a store at `revision`.
    pub(crate) fn new(revision: i64, compacted: i64, budget: usize) -> Self {
        let ring = Ring { batches: VecDeque::new(), first: revision + 1, bytes: 0 };
        Self {
            ring: Arc::new(RwLock::new(ring)),
            budget,
            published: Arc::new(watch::Sender::new(revision)),
            compacted: Arc::new(watch::Sender::new(compacted)),
        }
    }

    /// Appends the events of committed transactions, in order, and wakes the waiting watchers.
    /// Revisions up to `incomplete` are evicted at once, so that watchers read them from history.
    pub(crate) fn push(&self, batches: Vec<Arc<RevisionEvents>>, incomplete: Option<i64>) {
        let Some(newest) = batches.last().map(|batch| batch.revision) else { return };
        let mut dropped = Vec::new();
        {
            let mut ring = self.ring.write();
            for batch in batches {
                ring.bytes += batch.weight();
                ring.batches.push_back(batch);
            }
            while ring.batches.len() > Self::MAX_REVISIONS
                || ring.bytes > self.budget
                || incomplete.is_some_and(|revision| ring.first <= revision)
            {
                let Some(oldest) = ring.pop() else { break };
                dropped.push(oldest);
            }
        }
        // Free the evicted events, which may be large, after the lock is released.
        drop(dropped);
        self.published.send_replace(newest);
    }

    /// Frees the events up to `revision`.
    pub fn evict(&self, revision: i64) {
        let mut ring = self.ring.write();
        let count = ring.batches.partition_point(|batch| batch.revision <= revision);
        let dropped: Vec<_> = std::iter::from_fn(|| ring.pop()).take(count).collect();
        drop(ring);
        drop(dropped);
    }

    /// Notifies subscribers that revisions below `at` are compacted.
    pub(crate) fn compacted_to(&self, at: i64) {
        self.compacted.send_replace(at);
    }

    /// Empties the buffer of recent events after a snapshot has replaced the state. Watchers that
    /// are behind then read stored history.
    pub(crate) fn restart(&self, revision: i64, compacted: i64) {
        let dropped = {
            let mut ring = self.ring.write();
            ring.first = revision + 1;
            ring.bytes = 0;
            std::mem::take(&mut ring.batches)
        };
        drop(dropped);
        self.compacted.send_replace(compacted);
        self.published.send_replace(revision);
    }

    /// The buffered events of all transactions at or above main revision `rev`; `None` if some have
    /// been evicted, in which case read them from stored history.
    pub fn since(&self, rev: i64) -> Option<Vec<Arc<RevisionEvents>>> {
        let ring = self.ring.read();
        if rev < ring.first {
            return None;
        }
        let from = ring.batches.partition_point(|batch| batch.revision < rev);
        Some(ring.batches.range(from..).cloned().collect())
    }

    /// Subscribes to the newest published revision, whose events are readable by the time it is
    /// announced.
    pub fn revisions(&self) -> watch::Receiver<i64> {
        self.published.subscribe()
    }

    /// Subscribes to the compacted revision, which is -1 before the first compaction.
    pub fn compactions(&self) -> watch::Receiver<i64> {
        self.compacted.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_proto::mvccpb::KeyValue;

    fn batch(revision: i64, bytes: usize) -> Arc<RevisionEvents> {
        let kv = KeyValue { value: vec![0; bytes].into(), ..Default::default() };
        let events = vec![Event { kv: Some(kv), ..Default::default() }];
        Arc::new(RevisionEvents { revision, events, prev: vec![None], prev_bytes: 0 })
    }

    fn revisions(recent: &RecentEvents, since: i64) -> Option<Vec<i64>> {
        Some(recent.since(since)?.iter().map(|batch| batch.revision).collect())
    }

    #[test]
    fn the_ring_returns_none_for_revisions_it_lacks() {
        let recent = RecentEvents::new(5, -1, 1 << 20);
        assert_eq!(revisions(&recent, 5), None);
        assert_eq!(revisions(&recent, 6), Some(vec![]));
        recent.push(vec![batch(6, 1), batch(7, 1)], None);
        assert_eq!(revisions(&recent, 6), Some(vec![6, 7]));
        assert_eq!(revisions(&recent, 7), Some(vec![7]));
        assert_eq!(revisions(&recent, 9), Some(vec![]));
        assert_eq!(*recent.revisions().borrow(), 7);
    }

    #[test]
    fn drops_the_oldest_above_its_budget() {
        let recent = RecentEvents::new(1, -1, 5000);
        recent.push((2..10).map(|revision| batch(revision, 1000)).collect(), None);
        let held = revisions(&recent, 9).unwrap();
        assert_eq!(held, [9]);
        assert_eq!(revisions(&recent, 2), None);
        let first = (2..10).find(|rev| recent.since(*rev).is_some()).unwrap();
        assert!(first > 4 && first < 9, "{first}");
        recent.push(vec![batch(10, 10_000)], None);
        assert_eq!(revisions(&recent, 10), None, "a batch above the budget is read from history");
        assert_eq!(revisions(&recent, 11), Some(vec![]));
    }

    #[test]
    fn a_restarted_ring_drops_earlier_events() {
        let recent = RecentEvents::new(1, -1, 1 << 20);
        recent.push(vec![batch(2, 1), batch(3, 1)], None);
        recent.restart(9, 4);
        assert_eq!((revisions(&recent, 3), revisions(&recent, 9)), (None, None));
        assert_eq!(revisions(&recent, 10), Some(vec![]));
        assert_eq!((*recent.revisions().borrow(), *recent.compactions().borrow()), (9, 4));
        recent.push(vec![batch(10, 1)], None);
        assert_eq!(revisions(&recent, 10), Some(vec![10]));
    }

    #[test]
    fn evicted_revisions_are_left_to_the_history() {
        let recent = RecentEvents::new(1, -1, 1 << 20);
        recent.push((2..5).map(|revision| batch(revision, 1)).collect(), None);
        recent.evict(3);
        assert_eq!((revisions(&recent, 3), revisions(&recent, 4)), (None, Some(vec![4])));
        recent.evict(9);
        assert_eq!((revisions(&recent, 4), revisions(&recent, 5)), (None, Some(vec![])));
        assert_eq!(recent.ring.read().bytes, 0);
    }

    #[test]
    fn compactions_are_announced() {
        let recent = RecentEvents::new(9, 3, 100);
        let seen = recent.compactions();
        recent.compacted_to(7);
        assert_eq!(*seen.borrow(), 7);
    }
}
