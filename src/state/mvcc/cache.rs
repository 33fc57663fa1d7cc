//! In-memory cache of small records that were recently written or read.
//!
//! Records are immutable, so entries never go stale and readers need no coordination with the
//! writer. Each shard evicts with the CLOCK (second chance) algorithm.
//!
//! The cache starts with a fraction of its budget and grows on read misses, so a write-only
//! workload uses little memory. It starts over when it is hardly used.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hasher};
use std::mem::{replace, take};

use bytes::Bytes;
use parking_lot::Mutex;

use etcd_base::types::revision::Revision;

/// Number of cache shards: a power of two, large enough to make lock contention rare.
const SHARDS: usize = 64;
/// Largest cached record. For larger ones, sending costs far more than reading from fjall.
const MAX_RECORD_BYTES: usize = 4 << 10;
/// Bytes per cache entry besides the record: CLOCK slots, map entry and buffer header.
const OVERHEAD: usize = 128;

/// The record cache starts with its byte budget divided by this number.
const INITIAL_DIVISOR: usize = 8;
/// Writes alone fill no more than this, however large the budget is.
const MAX_INITIAL_BYTES: usize = 10 << 20;
/// A shard counts as unused if it has more records than this for each hit or insertion.
const MAX_RECORDS_PER_USE: usize = 32;

/// A read of up to this many records may be the head of a queue, which is read repeatedly. A longer
/// list would evict the hot records, and its own before they are read again.
const MAX_EVICTING_RECORDS: usize = 64;
/// The number of pages of lists that are remembered.
const MAX_PAGES: usize = 1 << 15;

/// What a read does with a record that the cache lacked.
pub(crate) type Admission = fn(&ValueCache, Revision, &Bytes);

/// The memory that caching a record takes. The allocator has four sizes between two powers of two.
fn entry_bytes(record_bytes: usize) -> usize {
    let step = (record_bytes.next_power_of_two() / 8).max(1);
    record_bytes.next_multiple_of(step) + OVERHEAD
}

/// A cache of MVCC records by revision, limited to a budget of bytes.
#[derive(Debug)]
pub struct ValueCache {
    shards: Vec<Mutex<Shard>>,
    /// The oldest revision of each page that was read.
    pages: Mutex<HashSet<Revision>>,
}

impl ValueCache {
    /// Creates a cache of at most `budget` bytes including overhead. Zero disables it.
    pub fn new(budget: usize) -> Self {
        let shard = || Mutex::new(Shard::new(budget / SHARDS));
        Self {
            shards: std::iter::repeat_with(shard).take(SHARDS).collect(),
            pages: Mutex::default(),
        }
    }

    /// Caches a record unless it is large, evicting records that were not read recently.
    pub fn insert(&self, at: Revision, record: &Bytes) {
        if record.len() <= MAX_RECORD_BYTES
            && let Some(shard) = self.shard(at)
        {
            shard.lock().insert(at, record.clone());
        }
    }

    /// Caches a record after a read miss and grows the budget.
    pub(crate) fn insert_missed(&self, at: Revision, record: &Bytes) {
        if record.len() <= MAX_RECORD_BYTES
            && let Some(shard) = self.shard(at)
        {
            shard.lock().grow_and_insert(at, record.clone());
        }
    }

    /// How a read of these records fills the cache. Most lists are read once, and then the fresh
    /// memory would be wasted, and would cost a third of the read.
    pub(crate) fn admission(&self, at: &[Revision]) -> Admission {
        if at.len() <= MAX_EVICTING_RECORDS {
            Self::insert_missed
        } else if self.is_repeated(at) {
            Self::insert_if_room
        } else {
            |_, _, _| ()
        }
    }

    /// Notes that a page of a list is read, and returns whether it was read before. A page is known by
    /// its oldest record, which is the least likely to change.
    fn is_repeated(&self, page: &[Revision]) -> bool {
        let Some(oldest) = page.iter().min() else { return false };
        let mut pages = self.pages.lock();
        if pages.len() >= MAX_PAGES {
            pages.clear();
        }
        !pages.insert(*oldest)
    }

    /// Like [`Self::insert_missed`], unless that would evict another record.
    fn insert_if_room(&self, at: Revision, record: &Bytes) {
        if record.len() <= MAX_RECORD_BYTES
            && let Some(shard) = self.shard(at)
        {
            let mut shard = shard.lock();
            if shard.bytes + entry_bytes(record.len()) <= shard.max_budget {
                shard.grow_and_insert(at, record.clone());
            }
        }
    }

    pub fn get(&self, at: Revision) -> Option<Bytes> {
        self.shard(at)?.lock().get(at)
    }

    /// Evicts a record that is no longer the newest of its key.
    pub fn remove(&self, at: Revision) {
        if let Some(shard) = self.shard(at) {
            shard.lock().remove(at);
        }
    }

    /// Empties the shards that were hardly used since the last call.
    pub fn release_unused(&self) {
        self.release_if(|shard| {
            take(&mut shard.uses).saturating_mul(MAX_RECORDS_PER_USE) < shard.ring.len()
        });
    }

    /// Empties the cache. To evict a part would free little, since records share their pages.
    pub(crate) fn release_all(&self) {
        self.release_if(|shard| !shard.ring.is_empty());
    }

    fn release_if(&self, is_due: impl Fn(&mut Shard) -> bool) {
        for shard in &self.shards {
            let mut shard = shard.lock();
            if is_due(&mut shard) {
                let empty = Shard::new(shard.max_budget);
                let released = replace(&mut *shard, empty);
                // Readers need not wait while the records are freed.
                drop(shard);
                drop(released);
            }
        }
    }

    /// The cache shard of a revision; neighbouring revisions go to different shards.
    fn shard(&self, at: Revision) -> Option<&Mutex<Shard>> {
        let position = at.main.wrapping_add(at.sub).cast_unsigned() as usize;
        self.shards.get(position % SHARDS)
    }
}

#[derive(Debug, Default)]
struct Shard {
    positions: HashMap<Revision, usize, BuildHasherDefault<RevisionHasher>>,
    ring: Vec<Entry>,
    hand: usize,
    bytes: usize,
    budget: usize,
    /// Upper limit in bytes to which the cache shard's budget may grow.
    max_budget: usize,
    /// Hits and insertions since the last [`ValueCache::release_unused`].
    uses: usize,
}

#[derive(Debug)]
struct Entry {
    at: Revision,
    record: Bytes,
    /// The CLOCK reference bit: set on each read, cleared when the hand passes.
    used: bool,
}

impl Entry {
    fn cost(&self) -> usize {
        entry_bytes(self.record.len())
    }
}

impl Shard {
    fn new(max_budget: usize) -> Self {
        let budget = (max_budget / INITIAL_DIVISOR).min(MAX_INITIAL_BYTES / SHARDS);
        Self { budget, max_budget, ..Self::default() }
    }

    fn grow_and_insert(&mut self, at: Revision, record: Bytes) {
        self.budget = self.max_budget.min(self.budget + entry_bytes(record.len()));
        self.insert(at, record);
    }

    fn get(&mut self, at: Revision) -> Option<Bytes> {
        let entry = self.ring.get_mut(*self.positions.get(&at)?)?;
        entry.used = true;
        self.uses += 1;
        Some(entry.record.clone())
    }

    fn insert(&mut self, at: Revision, record: Bytes) {
        let entry = Entry { at, record, used: false };
        if entry.cost() > self.budget || self.positions.contains_key(&at) {
            return;
        }
        while self.bytes + entry.cost() > self.budget {
            self.evict_one();
        }
        self.uses += 1;
        self.bytes += entry.cost();
        self.positions.insert(at, self.ring.len());
        self.ring.push(entry);
    }

    fn evict_one(&mut self) {
        loop {
            if self.hand >= self.ring.len() {
                self.hand = 0;
            }
            match self.ring.get_mut(self.hand) {
                Some(entry) if entry.used => entry.used = false,
                Some(entry) => {
                    let at = entry.at;
                    // `swap_remove` moves the newest cache entry into this slot; skip it, so that
                    // it survives a full round of the CLOCK hand.
                    self.hand += 1;
                    return self.remove(at);
                }
                None => return,
            }
            self.hand += 1;
        }
    }

    fn remove(&mut self, at: Revision) {
        let Some(position) = self.positions.remove(&at) else { return };
        let entry = self.ring.swap_remove(position);
        self.bytes -= entry.cost();
        if let Some(moved) = self.ring.get(position) {
            self.positions.insert(moved.at, position);
        }
    }
}

/// A fast hasher for revisions. The server assigns them, so clients cannot force collisions and a
/// keyed hash is unnecessary.
#[derive(Debug, Default)]
struct RevisionHasher(u64);

impl Hasher for RevisionHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_i64(i64::from(*byte));
        }
    }

    fn write_i64(&mut self, number: i64) {
        let mixed = (self.0 ^ number.cast_unsigned()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = mixed ^ (mixed >> 32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(size: usize) -> Bytes {
        vec![7; size].into()
    }

    fn bytes(cache: &ValueCache) -> usize {
        cache.shards.iter().map(|shard| shard.lock().bytes).sum()
    }

    fn same_shard(count: i64) -> impl Iterator<Item = Revision> {
        (0..count).map(|n| Revision::new(n * SHARDS as i64, 0))
    }

    #[test]
    fn cached_records_stay_until_removed() {
        let cache = ValueCache::new(1 << 20);
        let first = Revision::new(5, 0);
        let second = Revision::new(5, 1);
        cache.insert(first, &record(3));
        cache.insert(second, &record(4));
        assert_eq!(cache.get(first), Some(record(3)));
        cache.remove(first);
        cache.remove(first);
        assert_eq!(cache.get(first), None);
        assert_eq!(cache.get(second), Some(record(4)));
    }

    #[test]
    fn stays_within_its_budget_and_keeps_what_is_read() {
        let room_for = 8;
        let cache = ValueCache::new(SHARDS * room_for * entry_bytes(100));
        let all: Vec<Revision> = same_shard(40).collect();
        for at in &all {
            cache.insert_missed(*at, &record(100));
            assert!(cache.get(all[0]).is_some(), "what is read again and again was dropped");
        }
        let kept = all.iter().filter(|at| cache.get(**at).is_some()).count();
        assert_eq!(kept, room_for);
        assert!(cache.get(all[39]).is_some(), "the newest was dropped");
    }

    #[test]
    fn writes_alone_fill_a_part_of_the_budget_with_the_newest_records() {
        let cache = ValueCache::new(SHARDS * INITIAL_DIVISOR * 10 * entry_bytes(100));
        same_shard(200).for_each(|at| cache.insert(at, &record(100)));
        let kept =
            |first| same_shard(200).skip(first).filter(|at| cache.get(*at).is_some()).count();
        assert_eq!((kept(0), kept(180)), (10, 10));
    }

    #[test]
    fn writes_alone_take_no_more_of_a_large_machine() {
        let cache = ValueCache::new(8 << 30);
        let record = record(MAX_RECORD_BYTES);
        (0..10_000).for_each(|main| cache.insert(Revision::new(main, 0), &record));
        assert!((MAX_INITIAL_BYTES / 2..=MAX_INITIAL_BYTES).contains(&bytes(&cache)));
    }

    #[test]
    fn large_records_and_no_budget_keep_nothing() {
        let cache = ValueCache::new(1 << 20);
        cache.insert(Revision::new(1, 0), &record(MAX_RECORD_BYTES + 1));
        assert_eq!(cache.get(Revision::new(1, 0)), None);
        let none = ValueCache::new(0);
        none.insert(Revision::new(1, 0), &record(1));
        assert_eq!(none.get(Revision::new(1, 0)), None);
    }

    #[test]
    fn records_are_released_only_after_a_period_with_hardly_any_use() {
        let cache = ValueCache::new(64 << 20);
        let all = || (0..6_400).map(|main| Revision { main, sub: 0 });
        let read = |count| all().take(count).filter_map(|at| cache.get(at)).count();
        all().for_each(|at| cache.insert(at, &Bytes::from_static(b"record")));
        for count in [640, 6_400, 64] {
            cache.release_unused();
            assert_eq!(read(count), count);
        }
        cache.release_unused();
        assert_eq!(read(6_400), 0);
        all().for_each(|at| cache.insert_missed(at, &record(6)));
        assert_eq!(read(6_400), 6_400);
        cache.release_all();
        assert_eq!((read(6_400), bytes(&cache)), (0, 0));
    }
}
