//! Replicated lease state: TTLs and attached keys. Only the leader tracks deadlines, in `lessor`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use prost::{DecodeError, Message};

use crate::persistence::changes::Changes;
use etcd_base::types::ids::LeaseId;
use etcd_base::types::range::KeyRange;
use etcd_proto::internal;
use etcd_storage::engine::Space;

/// The longest TTL that a client may request, in seconds.
pub const MAX_TTL: i64 = 9_000_000_000;

/// A lease without its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    pub id: LeaseId,
    /// The granted time to live, in seconds.
    pub ttl: i64,
    /// Remaining TTL in seconds at the last lease checkpoint; zero if there was none since the last
    /// renewal.
    pub remaining: i64,
}

impl Lease {
    pub(crate) fn encode(self) -> Vec<u8> {
        let Self { id, ttl, remaining } = self;
        internal::Lease { id: id.0, ttl, remaining_ttl: remaining }.encode_to_vec()
    }

    /// Decodes a stored lease. The Go etcd uses the same format.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let internal::Lease { id, ttl, remaining_ttl } = internal::Lease::decode(bytes)?;
        Ok(Self { id: LeaseId(id), ttl, remaining: remaining_ttl })
    }
}

/// A change to the lease table, broadcast in apply order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseEvent {
    Granted {
        id: LeaseId,
        ttl: i64,
    },
    /// The lease and its keys were deleted.
    Revoked {
        id: LeaseId,
    },
    /// The lease's remaining TTL was checkpointed.
    Checkpointed {
        id: LeaseId,
        /// Remaining TTL in seconds; zero after a renewal.
        remaining: i64,
    },
    /// A snapshot replaced the whole lease table; subscribers must reload it.
    Replaced,
}

#[derive(Debug)]
struct LeaseEntry {
    lease: Lease,
    keys: BTreeSet<Bytes>,
    generation: u64,
}

impl LeaseEntry {
    fn new(lease: Lease) -> Self {
        // Lease grants get process-wide numbers, since a snapshot replaces the lease table.
        static GENERATIONS: AtomicU64 = AtomicU64::new(1);
        let generation = GENERATIONS.fetch_add(1, Ordering::Relaxed);
        Self { lease, keys: BTreeSet::new(), generation }
    }
}

/// The lease table, written by apply and shared with readers, who hold its lock for one page at a
/// time.
#[derive(Debug, Default)]
pub struct Leases {
    entries: RwLock<BTreeMap<LeaseId, LeaseEntry>>,
}

/// How many leases or keys are copied or removed under one hold of the lock.
const PAGE: usize = 512;

impl Leases {
    pub fn contains(&self, id: LeaseId) -> bool {
        self.entries.read().contains_key(&id)
    }

    pub fn get(&self, id: LeaseId) -> Option<Lease> {
        self.entries.read().get(&id).map(|entry| entry.lease)
    }

    /// The lease, and an in-memory, unreplicated number that differs for each grant of a lease ID.
    pub fn get_with_generation(&self, id: LeaseId) -> Option<(Lease, u64)> {
        self.entries.read().get(&id).map(|entry| (entry.lease, entry.generation))
    }

    pub fn len(&self) -> usize {
        self.entries.read().len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.read().is_empty()
    }

    /// All leases, sorted by ID. Not atomic: concurrent grants and revocations may or may not show.
    pub fn list(&self) -> Vec<Lease> {
        let mut all = Vec::new();
        let mut from = Bound::Unbounded;
        loop {
            let entries = self.entries.read();
            let before = all.len();
            all.extend(
                entries.range((from, Bound::Unbounded)).take(PAGE).map(|(_, one)| one.lease),
            );
            match all.last() {
                Some(last) if all.len() - before == PAGE => from = Bound::Excluded(last.id),
                _ => return all,
            }
        }
    }

    /// How many keys are attached to a lease; 0 if the lease does not exist.
    pub fn key_count(&self, id: LeaseId) -> usize {
        self.entries.read().get(&id).map_or(0, |entry| entry.keys.len())
    }

    /// The sorted keys of a lease; empty if the lease does not exist. Not atomic with concurrent
    /// changes.
    pub fn keys(&self, id: LeaseId) -> Vec<Bytes> {
        let mut all: Vec<Bytes> = Vec::new();
        loop {
            let entries = self.entries.read();
            let Some(one) = entries.get(&id) else { return all };
            let from = all.last().cloned().map_or(Bound::Unbounded, Bound::Excluded);
            let before = all.len();
            all.extend(one.keys.range((from, Bound::Unbounded)).take(PAGE).cloned());
            if all.len() - before < PAGE {
                return all;
            }
        }
    }

    /// Adds a lease read from storage.
    pub(crate) fn restore(&self, lease: Lease) {
        self.entries.write().insert(lease.id, LeaseEntry::new(lease));
    }

    /// Atomically replaces all leases and their keys with those of `others`.
    pub(crate) fn replace(&self, others: Self) {
        let others = others.entries.into_inner();
        let before = std::mem::replace(&mut *self.entries.write(), others);
        // Free the old table, which may be large, after the lock is released.
        drop(before);
    }

    /// Inserts or updates a lease and stages it for storage. Attached keys stay.
    pub(crate) fn store(&self, lease: Lease, changes: &mut Changes) {
        changes.put(Space::Leases, &storage_key(lease.id), &lease.encode());
        let mut entries = self.entries.write();
        match entries.get_mut(&lease.id) {
            Some(known) => known.lease = lease,
            None => drop(entries.insert(lease.id, LeaseEntry::new(lease))),
        }
    }

    /// Removes a lease and stages the deletion. Returns its keys, sorted, for the caller to delete.
    pub(crate) fn remove(&self, id: LeaseId, changes: &mut Changes) -> Vec<Bytes> {
        changes.delete(Space::Leases, &storage_key(id));
        let removed = self.entries.write().remove(&id);
        removed.map_or_else(Vec::new, |entry| entry.keys.into_iter().collect())
    }

    /// Takes all keys of a deleted range off a lease.
    pub(crate) fn detach(&self, id: LeaseId, range: &KeyRange) {
        loop {
            let mut entries = self.entries.write();
            let Some(LeaseEntry { keys, .. }) = entries.get_mut(&id) else { return };
            if let KeyRange::Single(key) = range {
                keys.remove(key);
                return;
            }
            if keys.first().into_iter().chain(keys.last()).all(|key| range.contains(key)) {
                // Free the keys, which may be millions, after the lock is released.
                let _all = std::mem::take(keys);
                drop(entries);
                return;
            }
            let inside = keys.range::<Bytes, _>(range.start()..).take(PAGE);
            let page: Vec<Bytes> = inside.take_while(|key| range.contains(key)).cloned().collect();
            for key in &page {
                keys.remove(key);
            }
            if page.len() < PAGE {
                return;
            }
        }
    }

    /// Moves a key from one lease to another; ID zero means no lease. Returns `false` if the target
    /// lease does not exist.
    pub(crate) fn attach(&self, key: &Bytes, from: i64, to: i64) -> bool {
        if from == to {
            return true;
        }
        let mut entries = self.entries.write();
        if let Some(old) = entries.get_mut(&LeaseId(from)) {
            old.keys.remove(key);
        }
        if let Some(new) = entries.get_mut(&LeaseId(to)) {
            // Copy the key, because it may be a slice that keeps a large request alive.
            new.keys.insert(Bytes::copy_from_slice(key));
            return true;
        }
        to == 0
    }
}

/// A lease's storage key: its ID in big-endian with the sign bit unchanged, as in etcd.
fn storage_key(id: LeaseId) -> [u8; 8] {
    id.0.to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(id: i64) -> Lease {
        Lease { id: LeaseId(id), ttl: 10, remaining: 0 }
    }

    #[test]
    fn long_lists_are_complete_and_in_order() {
        let leases = Leases::default();
        for id in (-700..700).rev() {
            leases.restore(lease(id));
        }
        let ids: Vec<i64> = leases.list().iter().map(|lease| lease.id.0).collect();
        assert_eq!(ids, (-700..700).collect::<Vec<_>>());
    }

    #[test]
    fn keys_belong_to_one_lease_and_come_out_sorted() {
        let leases = Leases::default();
        leases.restore(lease(1));
        leases.restore(lease(2));
        let mut expected = Vec::new();
        for n in (0..1500).rev() {
            let key = Bytes::from(format!("k{n:05}"));
            leases.attach(&key, 0, 1);
            expected.insert(0, key);
        }
        assert_eq!(leases.keys(LeaseId(1)), expected);
        let moved = Bytes::from_static(b"k00007");
        leases.attach(&moved, 1, 2);
        assert_eq!(leases.keys(LeaseId(2)), std::slice::from_ref(&moved));
        assert_eq!((leases.keys(LeaseId(1)).len(), leases.key_count(LeaseId(1))), (1499, 1499));
        leases.attach(&moved, 2, 0);
        assert!(leases.keys(LeaseId(2)).is_empty());
        leases.attach(&moved, 0, 99);
        assert!(leases.keys(LeaseId(99)).is_empty());
    }

    #[test]
    fn exactly_the_keys_of_a_range_are_detached() {
        let key = |number: usize| Bytes::from(format!("k{number:05}"));
        let between = |from, to| KeyRange::Between(key(from), key(to));
        let all: Vec<Bytes> = (1..=3 * PAGE).map(key).collect();
        for range in [
            KeyRange::Single(key(7)),
            KeyRange::From(key(1)),
            KeyRange::From(key(2)),
            between(0, 3 * PAGE),
            between(5, 5 + 2 * PAGE),
            between(9, 3),
        ] {
            let leases = Leases::default();
            leases.restore(lease(1));
            for key in &all {
                leases.attach(key, 0, 1);
            }
            leases.detach(LeaseId(1), &range);
            let left = all.iter().filter(|key| !range.contains(key));
            assert!(leases.keys(LeaseId(1)).iter().eq(left), "{range:?}");
        }
    }
}
