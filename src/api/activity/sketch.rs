//! Finds the busiest of any number of names in bounded memory.
//!
//! This is Space-Saving with evictions in bulk. A name with more than 1/[`KEPT`] of all load is
//! never lost. Its traffic is what came since it was last admitted, so it is never too high, and
//! exact until the first eviction.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::LazyLock;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use etcd_proto::load::Traffic;

/// The entries that an eviction keeps; it happens at twice as many.
pub(super) const KEPT: usize = 1024;
/// So many bytes are as much load as one request.
const REQUEST_BYTES: u64 = 4096;

/// The one number by which traffic is ranked.
pub(super) fn load(traffic: Traffic) -> u64 {
    traffic.requests * REQUEST_BYTES + traffic.received_bytes + traffic.sent_bytes
}

pub(super) fn add(sum: &mut Traffic, more: Traffic) {
    sum.requests += more.requests;
    sum.received_bytes += more.received_bytes;
    sum.sent_bytes += more.sent_bytes;
    sum.limited += more.limited;
}

/// Stands for a name of any length, and differs between processes.
pub(super) fn fingerprint(parts: &[&[u8]]) -> u64 {
    static SEED: LazyLock<u64> = LazyLock::new(|| fastrand::u64(..));
    parts.iter().fold(*SEED, |seed, part| xxh3_64_with_seed(part, seed))
}

pub(super) struct Sketch<N> {
    entries: Vec<Entry<N>>,
    /// The position in `entries` of each fingerprint.
    positions: HashMap<u64, usize, BuildHasherDefault<Prehashed>>,
    /// No name without an entry has had more load than this.
    evicted_load: u64,
}

struct Entry<N> {
    fingerprint: u64,
    name: N,
    traffic: Traffic,
    /// The load that the name may have had before it was admitted.
    missed_load: u64,
}

impl<N> Entry<N> {
    fn max_load(&self) -> u64 {
        self.missed_load + load(self.traffic)
    }
}

impl<N> Default for Sketch<N> {
    fn default() -> Self {
        Self { entries: Vec::new(), positions: HashMap::default(), evicted_load: 0 }
    }
}

impl<N: Clone> Sketch<N> {
    /// `name` is called only for a fingerprint that has no entry.
    pub(super) fn add(&mut self, fingerprint: u64, traffic: Traffic, name: impl FnOnce() -> N) {
        if let Some(position) = self.positions.get(&fingerprint) {
            add(&mut self.entries[*position].traffic, traffic);
            return;
        }
        if self.entries.len() >= 2 * KEPT {
            self.evict();
        }
        self.positions.insert(fingerprint, self.entries.len());
        let missed_load = self.evicted_load;
        self.entries.push(Entry { fingerprint, name: name(), traffic, missed_load });
    }

    fn evict(&mut self) {
        let (_, largest_evicted, _) =
            self.entries.select_nth_unstable_by_key(KEPT, |entry| Reverse(entry.max_load()));
        self.evicted_load = largest_evicted.max_load();
        self.entries.truncate(KEPT);
        self.positions.clear();
        self.positions.extend(self.entries.iter().map(|entry| entry.fingerprint).zip(0..));
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for entry in &other.entries {
            self.add(entry.fingerprint, entry.traffic, || entry.name.clone());
        }
    }

    /// The `limit` names with the highest load, in descending order.
    pub(super) fn into_busiest(mut self, limit: usize) -> impl Iterator<Item = (N, Traffic)> {
        self.entries.sort_unstable_by_key(|entry| Reverse(load(entry.traffic)));
        self.entries.into_iter().take(limit).map(|entry| (entry.name, entry.traffic))
    }
}

/// A fingerprint is its own hash.
#[derive(Default)]
struct Prehashed(u64);

impl Hasher for Prehashed {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, fingerprint: u64) {
        self.0 = fingerprint;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
