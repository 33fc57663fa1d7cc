//! Runs: parts of a batch that are too large for memory, such as the tombstones of millions of keys.
//!
//! A run produces its records on demand, so reads see it as soon as its batch is staged. It goes to
//! fjall in chunks, ahead of the rest of that batch. The first chunk adds an undo record and the
//! batch removes it. An undo record that [`Engine::open`] finds thus belongs to a lost batch, whose
//! chunks are deleted again: batches stay atomic.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Batch, DELETE_CHUNK, Engine, Space, StorageError};
use crate::fjall_workarounds::pending_writes::Changes;
use etcd_base::failpoint::{self, Point, scaled};
use etcd_base::memory::shares;
use etcd_base::types::range::{next_key, prefix_end};

/// Prefix of undo records in [`Space::Meta`]. The run's first key follows; its last is the value.
const UNDO: &[u8] = b"undo/";
/// How often a writer that is over its limit checks the progress of the runs.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

type Pair = (Bytes, Bytes);

/// New pairs for [`Space::Records`], addressed by their position in key order. No other pair may
/// lie between the first and the last, and each run lies above all earlier ones.
pub trait Run: Send + Sync {
    /// Number of pairs, at least one.
    fn count(&self) -> u64;

    fn key(&self, position: u64) -> Bytes;

    /// The first few thousand pairs of a non-empty range of positions, or fewer if they are large.
    fn chunk(&self, positions: Range<u64>) -> Vec<(Bytes, Bytes)>;
}

/// The key of the undo record for the new records from `first` on.
pub(super) fn undo_key(first: &[u8]) -> Bytes {
    [UNDO, first].concat().into()
}

/// A run with its first and last key.
pub(super) struct BoundedRun {
    run: Arc<dyn Run>,
    first: Bytes,
    last: Bytes,
}

impl BoundedRun {
    /// Number of pairs whose keys are less than `key`.
    fn below(&self, key: &[u8]) -> u64 {
        let mut low = 0;
        let mut high = self.run.count();
        if *key <= self.first[..] {
            return low;
        }
        if *key > self.last[..] {
            return high;
        }
        while low < high {
            let middle = low.midpoint(high);
            if self.run.key(middle)[..] < *key { low = middle + 1 } else { high = middle }
        }
        low
    }

    fn positions(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Range<u64> {
        let start = match from {
            Bound::Included(key) => self.below(key),
            Bound::Excluded(key) => self.below(&next_key(key)),
            Bound::Unbounded => 0,
        };
        let end = match to {
            Bound::Included(key) => self.below(&next_key(key)),
            Bound::Excluded(key) => self.below(key),
            Bound::Unbounded => self.run.count(),
        };
        start..end
    }
}

/// The runs that were not completely in fjall at one moment, oldest first.
#[derive(Clone, Default)]
pub(super) struct UnwrittenRuns(VecDeque<Arc<BoundedRun>>);

impl UnwrittenRuns {
    pub(super) fn pairs(&self) -> u64 {
        self.0.iter().map(|one| one.run.count()).sum()
    }

    pub(super) fn get(&self, space: Space, key: &[u8]) -> Option<Bytes> {
        let mut scan = self.scan(space, Bound::Included(key), Bound::Included(key))?;
        scan.pairs.next().map(|(_, value)| value)
    }

    /// Iterates over the pairs in a key range; `None` if there are none.
    pub(super) fn scan(
        &self,
        space: Space,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> Option<RunScan> {
        if space != Space::Records {
            return None;
        }
        let parts = self.0.iter().map(|one| (Arc::clone(&one.run), one.positions(from, to)));
        let parts: Vec<_> = parts.filter(|(_, positions)| !positions.is_empty()).collect();
        if parts.is_empty() {
            return None;
        }
        let chunks = parts.into_iter().flat_map(|(run, mut left)| {
            std::iter::from_fn(move || {
                let chunk = (!left.is_empty()).then(|| run.chunk(left.clone()))?;
                left.start += chunk.len() as u64;
                Some(chunk)
            })
        });
        let pairs: Box<dyn Iterator<Item = Pair> + Send + Sync> = Box::new(chunks.flatten());
        Some(RunScan { pairs: pairs.peekable(), ahead: None })
    }
}

/// The pairs of runs in a key range, to be merged with fjall's.
pub(super) struct RunScan {
    pairs: Peekable<Box<dyn Iterator<Item = Pair> + Send + Sync>>,
    /// fjall's next pair, held back while those of runs sort before it.
    ahead: Option<Pair>,
}

impl RunScan {
    /// The next pair of the runs or of fjall, which `stored` reads and which may hold parts of runs.
    pub(super) fn merge(
        &mut self,
        stored: impl FnOnce() -> Result<Option<Pair>, StorageError>,
    ) -> Result<Option<Pair>, StorageError> {
        let stored = match self.ahead.take() {
            None => stored()?,
            ahead => ahead,
        };
        let Some((key, _)) = self.pairs.peek() else { return Ok(stored) };
        match stored {
            Some(stored) if stored.0 < *key => return Ok(Some(stored)),
            Some(stored) if stored.0 == *key => {}
            later => self.ahead = later,
        }
        Ok(self.pairs.next())
    }
}

/// The runs that wait to be written to fjall.
#[derive(Default)]
pub(super) struct RunQueue(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    runs: UnwrittenRuns,
    /// Pairs of the oldest run that are in fjall.
    position: u64,
    /// Pairs queued and pairs written since the queue was last empty.
    queued: u64,
    written: u64,
    /// When fjall last took a chunk.
    advanced: Option<Instant>,
}

impl RunQueue {
    /// Must be called before the rest of the batch is staged, so that no commit overtakes the runs.
    pub(super) fn add(&self, runs: Vec<BoundedRun>) {
        for one in runs {
            let mut queue = self.0.lock();
            queue.queued += one.run.count();
            queue.runs.0.push_back(Arc::new(one));
        }
    }

    /// Must be called before fjall is read: a run leaves the queue once fjall has all of it.
    pub(super) fn unwritten(&self) -> UnwrittenRuns {
        self.0.lock().runs.clone()
    }

    /// The time since fjall last took a chunk. A long commit that advances is not stuck.
    pub(super) fn since_advanced(&self) -> Duration {
        self.0.lock().advanced.map_or(Duration::MAX, |at| Instant::now().duration_since(at))
    }

    /// Bytes that may be staged beyond the usual limit; `None` if no run waits. They are granted in
    /// step with the progress of the runs, so that writers slow down instead of stopping for seconds.
    fn extra_bytes(&self) -> Option<u64> {
        let queue = self.0.lock();
        scaled(shares().staged_behind_runs).saturating_mul(queue.written).checked_div(queue.queued)
    }

    /// The oldest run and the position of its next chunk.
    fn oldest(&self) -> Option<(Arc<BoundedRun>, u64)> {
        let queue = self.0.lock();
        Some((Arc::clone(queue.runs.0.front()?), queue.position))
    }

    fn advance(&self, pairs: u64) {
        let mut queue = self.0.lock();
        queue.advanced = Some(Instant::now());
        queue.position += pairs;
        queue.written += pairs;
        if queue.runs.0.front().is_some_and(|oldest| queue.position >= oldest.run.count()) {
            queue.runs.0.pop_front();
            queue.position = 0;
        }
        if queue.runs.0.is_empty() {
            queue.queued = 0;
            queue.written = 0;
        }
    }
}

impl Batch {
    /// Adds the pairs of a run without holding them in memory.
    pub fn put_run(&mut self, run: Arc<dyn Run>) {
        let first = run.key(0);
        let last = run.key(run.count().saturating_sub(1));
        let run = BoundedRun { run, first, last };
        self.delete(Space::Meta, &undo_key(&run.first));
        self.runs.push(run);
    }
}

impl Engine {
    /// Whether a pair is an undo record. It describes this database's files, so it must not be
    /// copied into another one, which would delete valid records at its next start.
    pub fn is_undo_record(space: Space, key: &[u8]) -> bool {
        space == Space::Meta && key.starts_with(UNDO)
    }

    /// Writes all queued runs to fjall. The caller must exclude concurrent commits.
    pub(super) fn write_runs(&self) -> Result<(), StorageError> {
        while self.write_chunk()? {}
        Ok(())
    }

    /// Writes the next chunk of the oldest run; `false` if no run waits.
    pub(super) fn write_chunk(&self) -> Result<bool, StorageError> {
        let Some((oldest, position)) = self.inner.runs.oldest() else { return Ok(false) };
        let mut changes = Changes::default();
        if position == 0 {
            changes.set(Space::Meta, undo_key(&oldest.first), Some(oldest.last.clone()));
        }
        let chunk = oldest.run.chunk(position..oldest.run.count());
        let pairs = chunk.len() as u64;
        for (key, value) in chunk {
            changes.set(Space::Records, key, Some(value));
        }
        self.write(&changes).inspect_err(|error| self.give_up(error))?;
        failpoint::hit(Point::ApplyCommitted);
        self.inner.runs.advance(pairs);
        Ok(true)
    }

    /// Holds up a writer that has staged more than `limit` bytes: until they are committed or, behind
    /// runs, until those have advanced far enough.
    pub(super) fn throttle(&self, limit: u64) -> Result<(), StorageError> {
        let pending = &self.inner.pending;
        while let Some(extra) = self.inner.runs.extra_bytes() {
            if pending.waiting() <= limit + extra {
                return Ok(());
            }
            // Write a chunk unless another thread is committing: none may ever come to do it.
            pending.exclusively_within(POLL_INTERVAL, || self.write_chunk()).transpose()?;
        }
        self.commit_pending()
    }

    /// Deletes what runs have written for batches that a crash lost. May be interrupted and repeated.
    pub(super) fn undo_runs(&self) -> Result<(), StorageError> {
        let end = prefix_end(UNDO);
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let undos: Vec<Pair> =
            self.scan(Space::Meta, Bound::Included(UNDO), end).collect::<Result<_, _>>()?;
        for (undo, last) in undos {
            tracing::info!(
                "rolling back a large, partly written batch in the state database; the batch will \
                 be replayed from the Raft log"
            );
            let first = undo.slice(UNDO.len()..);
            let mut from = first.clone();
            loop {
                let keys: Vec<Bytes> = self
                    .scan(Space::Records, Bound::Excluded(&from), Bound::Included(&last))
                    .take(DELETE_CHUNK)
                    .map(|pair| pair.map(|(key, _)| key))
                    .collect::<Result<_, _>>()?;
                let Some(reached) = keys.last() else { break };
                from = reached.clone();
                self.delete_many(Space::Records, keys)?;
            }
            // The first record goes with the undo record: until then it makes an earlier release
            // refuse the store, which would leave the undo record behind for valid records.
            let mut batch = self.batch();
            batch.delete(Space::Records, &first);
            batch.delete(Space::Meta, &undo);
            batch.commit()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
