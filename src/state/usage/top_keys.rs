//! The keys that are greatest by some measure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::{ENTRY_BYTES, MAX_BYTES, Rank};
use etcd_proto::load::{KeyUsage, Space};

/// Holds at most `limit` keys, and more than one only within [`MAX_BYTES`].
#[derive(Debug, Default)]
pub(super) struct TopKeys {
    limit: usize,
    keys: BTreeMap<Rank, KeyUsage>,
    bytes: usize,
    inserted: u64,
    /// The greatest measure that was dropped. A later key must exceed it.
    threshold: u64,
}

impl TopKeys {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, ..Self::default() }
    }

    #[inline]
    pub(super) fn add(&mut self, measure: u64, key: &[u8], space: Space) {
        if measure > self.threshold {
            self.insert(measure, key, space);
        }
    }

    fn insert(&mut self, measure: u64, key: &[u8], space: Space) {
        self.inserted += 1;
        self.bytes += ENTRY_BYTES + key.len();
        let usage = KeyUsage { key: Bytes::copy_from_slice(key), space: Some(space) };
        self.keys.insert(Rank { measure, number: Reverse(self.inserted) }, usage);
        while self.keys.len() > if self.bytes > MAX_BYTES { 1 } else { self.limit } {
            let Some((rank, dropped)) = self.keys.pop_first() else { break };
            self.bytes -= ENTRY_BYTES + dropped.key.len();
            self.threshold = rank.measure;
        }
    }

    /// The keys, greatest first.
    pub(super) fn finish(self) -> Vec<KeyUsage> {
        self.keys.into_values().rev().collect()
    }
}
