//! Copy-on-write leaves that share unchanged slots with the leaf they were copied from.
//!
//! Every write batch copies the leaves it changes, usually for one key. Cloning a slot increments
//! the reference count of its history, a likely cache miss; doing so for a whole leaf would cost
//! more than the write itself. A deletion of many keys only marks them, so that it needs no second
//! copy of the index while readers hold the first.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::key_entry::{Slot, Write};
use super::keys::Keys;
use super::live::Live;
use super::node::{Effect, Leaf, Limits};
use etcd_base::types::revision::Revision;

/// Max keys in a leaf: a deletion marks each with one bit.
pub(super) const MAX_KEYS: usize = u64::BITS as usize;

/// Changed slots kept as patches before a shared B-tree leaf is copied whole: about the square root
/// of twice the leaf size, where copying the patches and copying the leaf cost the same.
const PATCHES: usize = 8;

/// A B-tree leaf that readers may share, plus patches that override single slots by position.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedLeaf {
    leaf: Arc<Leaf>,
    patches: Vec<(usize, Slot)>,
    /// Tombstones that are newer than the leaf and the patches.
    deleted: Deleted,
}

/// Keys of a leaf that were deleted at consecutive sub revisions.
#[derive(Clone, Copy, Debug, Default)]
struct Deleted {
    /// One bit for each position in the leaf.
    positions: u64,
    first: Revision,
}

impl Deleted {
    /// The tombstone of the key at a position, if it is among the deleted.
    fn tombstone(self, at: usize) -> Option<Write> {
        let bit = 1_u64 << at;
        (self.positions & bit != 0).then(|| {
            let before = (self.positions & (bit - 1)).count_ones();
            Write::Delete(Revision::new(self.first.main, self.first.sub + i64::from(before)))
        })
    }
}

impl From<Leaf> for SharedLeaf {
    fn from(leaf: Leaf) -> Self {
        Self { leaf: Arc::new(leaf), patches: Vec::new(), deleted: Deleted::default() }
    }
}

impl SharedLeaf {
    pub(super) fn len(&self) -> usize {
        self.leaf.slots.len()
    }

    pub(super) fn keys(&self) -> &Keys {
        &self.leaf.keys
    }

    #[inline]
    pub(super) fn slot(&self, at: usize) -> Cow<'_, Slot> {
        let mut slot = Cow::Borrowed(self.patched(at));
        if let Some(tombstone) = self.deleted.tombstone(at) {
            slot.to_mut().write(tombstone);
        }
        slot
    }

    fn patched(&self, at: usize) -> &Slot {
        let patch = self.patches.iter().find(|(of, _)| *of == at);
        patch.map_or_else(|| &self.leaf.slots[at], |(_, slot)| slot)
    }

    pub(super) fn slots(&self, part: Range<usize>) -> impl Iterator<Item = Cow<'_, Slot>> {
        part.map(|at| self.slot(at))
    }

    /// The sums of the keys at these positions.
    pub(super) fn live(&self, positions: impl Iterator<Item = usize>) -> Live {
        let kept = positions.filter(|at| self.deleted.positions & (1_u64 << *at) == 0);
        kept.map(|at| self.patched(at).live(self.keys().key_len(at))).sum()
    }

    /// One bit for each of these positions whose key is live.
    pub(super) fn live_among(&self, positions: impl Iterator<Item = usize>) -> u64 {
        let live = positions.filter(|at| self.patched(*at).is_live());
        live.fold(0_u64, |bits, at| bits | (1 << at)) & !self.deleted.positions
    }

    /// Deletes the keys that [`Self::live_among`] found, at consecutive sub revisions from `first`.
    pub(super) fn delete(&mut self, positions: u64, first: Revision) {
        if positions == 0 {
            return;
        }
        if self.deleted.positions != 0 {
            self.whole();
        }
        self.deleted = Deleted { positions, first };
    }

    /// Returns an unshared leaf with all patches and tombstones applied, for structural changes.
    pub(super) fn whole(&mut self) -> &mut Leaf {
        let leaf = Arc::make_mut(&mut self.leaf);
        for (at, slot) in std::mem::take(&mut self.patches) {
            leaf.slots[at] = slot;
        }
        let deleted = std::mem::take(&mut self.deleted);
        if deleted.positions != 0 {
            for (at, slot) in leaf.slots.iter_mut().enumerate() {
                if let Some(tombstone) = deleted.tombstone(at) {
                    slot.write(tombstone);
                }
            }
        }
        leaf
    }

    pub(super) fn write(&mut self, key: &[u8], write: Write, limits: &Limits) -> Effect {
        match self.leaf.keys.search(key) {
            Ok(at) => {
                let slot = self.slot_mut(at);
                let before = slot.meta();
                let removed = slot.live(key.len());
                slot.write(write);
                let after = slot.meta();
                let added = slot.live(key.len());
                Effect { before, after, removed, added, ..Effect::default() }
            }
            Err(at) => {
                let slot = Slot::new(write);
                let after = slot.meta();
                let added = slot.live(key.len());
                let split = self.whole().insert(at, key, slot, limits);
                Effect { after, added, fresh: true, split, ..Effect::default() }
            }
        }
    }

    fn slot_mut(&mut self, at: usize) -> &mut Slot {
        if self.deleted.positions != 0 {
            return &mut self.whole().slots[at];
        }
        let position = match self.patches.iter().position(|(of, _)| *of == at) {
            Some(position) => position,
            None if self.patches.len() == PATCHES || Arc::get_mut(&mut self.leaf).is_some() => {
                return &mut self.whole().slots[at];
            }
            None => {
                self.patches.push((at, self.leaf.slots[at].clone()));
                self.patches.len() - 1
            }
        };
        &mut self.patches[position].1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_writes_copy_no_leaf_and_earlier_copies_stay_as_they_were() {
        let limits = Limits::default();
        let put = |main| Write::Put { at: Revision::new(main, 0), lease: 0, value_len: 0 };
        let mut leaf = SharedLeaf::default();
        for key in 0..50 {
            leaf.write(&[key], put(1), &limits);
        }
        let mut copies = vec![leaf.clone()];
        for (main, key) in (2..).zip((2..50).chain(0..50)) {
            leaf.write(&[key], put(main), &limits);
            copies.push(leaf.clone());
        }
        let of_first = copies.iter().filter(|copy| Arc::ptr_eq(&copy.leaf, &copies[0].leaf));
        assert_eq!(of_first.count(), 1 + PATCHES);
        for (newest, copy) in (1..).zip(&copies) {
            for (key, slot) in (0..).zip(copy.slots(0..copy.len())) {
                let written = (2..=newest).rev().find(|main| main % 50 == key).unwrap_or(1);
                assert_eq!(slot.meta().unwrap().modified.main, written, "{key} at {newest}");
            }
        }
    }
}
