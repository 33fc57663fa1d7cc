//! The running hash by which members always compare their keys, leases, users and roles.
//!
//! Unlike the rolling hash, it leaves out what equal members may store differently after a
//! conversion, such as the salt of a password, and it can begin anew at an entry of the log. A
//! [baseline](super::baseline) then covers what was there before.

use bytes::Bytes;

use super::rolling::{AppliedHash, Change};
use crate::error::StateError;
use crate::persistence::progress::damaged;
use etcd_lifecycle::Baseline;
use etcd_storage::engine::{Batch, Engine, Space};

const KEY: &[u8] = b"content_hash";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ContentHash {
    /// The index after which the hash begins.
    pub(crate) since: u64,
    hash: u64,
    /// The hash of the state at `since`, once it has been read.
    pub(crate) baseline: Option<u64>,
}

impl ContentHash {
    /// Begins after the entry `since`. Before the first entry there is nothing to read.
    pub(crate) fn after(since: u64) -> Self {
        Self { since, hash: 0, baseline: (since == 0).then_some(0) }
    }

    /// Begins anew if a tool or an earlier release has applied entries without it.
    pub(super) fn load(engine: &Engine, applied: u64) -> Result<Self, StateError> {
        let Some(bytes) = engine.get(Space::Meta, KEY)? else { return Ok(Self::after(applied)) };
        let (covered, stored) = Self::decode(&bytes)
            .ok_or_else(|| damaged("the stored hash of this member's data", &bytes))?;
        Ok(if covered == applied { stored } else { Self::after(applied) })
    }

    pub(super) fn add(&mut self, change: Change, key: &[u8], value: &[u8]) {
        let value = match change {
            Change::Put(Space::Records) => value,
            Change::Put(Space::Leases | Space::Auth)
            | Change::Delete(Space::Leases | Space::Auth) => &[],
            Change::Put(_) | Change::Delete(_) | Change::Compaction => return,
        };
        self.hash = change.chain(self.hash, key, value);
    }

    pub(crate) fn at(self, applied: u64) -> AppliedHash {
        AppliedHash { applied, since: self.since, hash: self.hash }
    }

    pub(super) fn stored_baseline(self) -> Baseline {
        self.baseline.map_or(Baseline::Missing, Baseline::Known)
    }

    pub(super) fn store(self, applied: u64, batch: &mut Batch) {
        let numbers = [applied, self.since, self.hash].into_iter().chain(self.baseline);
        let mut bytes = Vec::with_capacity(32);
        numbers.for_each(|number| bytes.extend_from_slice(&number.to_be_bytes()));
        batch.put(Space::Meta, KEY, &bytes);
    }

    /// Also returns the index that the hash covers.
    pub(crate) fn decode(bytes: &Bytes) -> Option<(u64, Self)> {
        let ([applied, since, hash, baseline @ ..], []) = bytes.as_chunks::<8>() else {
            return None;
        };
        let [applied, since, hash] = [*applied, *since, *hash].map(u64::from_be_bytes);
        let baseline = baseline.first().copied().map(u64::from_be_bytes);
        Some((applied, Self { since, hash, baseline }))
    }
}
