//! Warms up the value cache when clients read much of the store.
//!
//! Records lie on disk in revision order, so keys that are neighbours in a list are far apart, and
//! each costs a block that is read and verified. In revision order, one block serves many records.
//! A warm-up begins only after misses have cost about as much as it does, so a reader of a few keys
//! never pays for the whole store. Lists take steps of the warm-up too, instead of competing with it
//! for the processors.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::Reader;
use crate::error::{ReadError, StateError};
use crate::mvcc::batched_reads::fetch_uncached;
use crate::mvcc::cache::entry_bytes;
use crate::mvcc::record::Records;
use crate::published::Published;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;
use etcd_storage::engine::RECORDS_BLOCK;

/// Records that a warm-up loads for about the CPU time of one miss.
const RECORDS_PER_MISS: u64 = 8;
/// Fewer misses take only milliseconds.
const MIN_MISSES: u64 = 1024;
/// A cache with room for less than this fraction of the missing values would spare few misses.
const MISSING_PER_ROOM: u64 = 2;
/// Records of one step, which holds the state database open.
const STEP: usize = 1024;

/// Whether misses have read as many bytes and taken as much time as a warm-up would.
pub(super) fn is_due(state: &Published) -> bool {
    let misses = state.records.cache.misses();
    misses >= MIN_MISSES
        && misses >= state.live / u64::from(RECORDS_BLOCK)
        && misses >= state.root.len() / RECORDS_PER_MISS
}

/// The records of all live keys in revision order; none if the cache has too little room.
fn records_to_load(state: &Published) -> Vec<Revision> {
    let all = KeyRange::From(Bytes::new());
    let (keys, bytes) = state.root.count_and_bytes(&all);
    let needed = keys * entry_bytes((bytes / keys.max(1)) as usize) as u64;
    let cache = &state.records.cache;
    if needed.saturating_sub(cache.bytes() as u64) / MISSING_PER_ROOM >= cache.room() as u64 {
        return Vec::new();
    }
    let mut at = Vec::with_capacity(keys as usize);
    state.root.for_each(&all, |_, meta| {
        at.push(meta.modified);
        ControlFlow::Continue(())
    });
    at.sort_unstable();
    at
}

/// Takes the next records of the running warm-up, or of one that is due.
fn next_step(state: &Published) -> Vec<Revision> {
    let mut queue = state.records.warm_up.lock();
    if queue.is_empty() {
        if !is_due(state) {
            return Vec::new();
        }
        *queue = records_to_load(state).into();
    }
    let count = queue.len().min(STEP);
    let step = queue.drain(..count).collect();
    if queue.is_empty() {
        finish(&state.records, &mut queue);
    }
    step
}

fn finish(records: &Records, queue: &mut VecDeque<Revision>) {
    *queue = VecDeque::new();
    records.cache.reset_misses();
}

/// Runs one step of a warm-up, and returns the number of its records: zero if there is nothing to do.
pub(super) fn advance(state: &Published) -> usize {
    let records = &*state.records;
    let mut step = next_step(state);
    let count = step.len();
    step.retain(|at| !records.cache.has(*at));
    let overflow = |at, record| Ok((!records.cache.preload(at, record)).then_some(at));
    let ends = match fetch_uncached(records, &step, &overflow) {
        Ok(overflow) => overflow.len() > step.len() / 2,
        // A key was overwritten and compacted meanwhile.
        Err(ReadError::State(StateError::MissingRecord(_))) => false,
        Err(error) => {
            tracing::warn!(%error, "cannot warm up the value cache");
            true
        }
    };
    if ends {
        finish(records, &mut records.warm_up.lock());
    }
    count
}

impl Reader {
    /// Waits until a read finds that [`Self::warm_up`] is due.
    pub async fn warm_up_wanted(&self) {
        self.shared.warm_up.notified().await;
    }

    /// If a warm-up is due, loads the live values into the cache's free room for as long as
    /// `goes_on` returns true. Blocks for seconds per gigabyte; reads and writes continue.
    pub fn warm_up(&self, goes_on: impl Fn() -> bool) {
        while goes_on() && advance(&self.shared.published.load_full()) > 0 {}
    }
}
