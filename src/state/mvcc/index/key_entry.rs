//! What a leaf holds for one key: its newest record inline, older ones behind a pointer.

use std::sync::Arc;

use super::KeyMeta;
use super::compacted_records::Dropped;
use super::key_history::{History, HistoryChunk, Overflow, Record};
use super::live::Live;
use etcd_base::types::revision::Revision;
use etcd_proto::load::Space;

#[derive(Clone, Copy, Debug)]
pub(super) enum Write {
    /// A new put; create revision and version follow from the key's current state.
    Put {
        at: Revision,
        lease: i64,
        value_len: u32,
    },
    /// A put replayed from storage, whose metadata is already known, with its value's length.
    Restore(KeyMeta, u32),
    Delete(Revision),
}

/// The index entry of one key, 40 bytes. Version zero means that its newest record is a tombstone.
/// Then `lease`, `age` and `value_len` hold main revision, sub revision and value length of the put
/// before it, which spares a deleted key the allocations of a history; they are zero if that put is
/// in `past` or gone.
#[derive(Clone, Debug, Default)]
pub(super) struct Slot {
    main: i64,
    lease: i64,
    sub: u32,
    /// `main` minus the create revision.
    age: u32,
    version: u32,
    value_len: u32,
    past: Option<Arc<HistoryChunk>>,
}

/// Marks an age or version that exceeds 32 bits; [`HistoryChunk::overflow`] holds the real number.
const OVERFLOW: u32 = u32::MAX;

impl Slot {
    /// Creates the entry for a key's first record.
    pub(super) fn new(write: Write) -> Self {
        let mut slot = Self::default();
        slot.set(write);
        slot
    }

    /// Creates a key's index entry from its newest MVCC record and the older ones, oldest first.
    pub(super) fn with_past(newest: Write, mut past: Vec<Record>) -> Self {
        let mut slot = Self::new(newest);
        if !slot.is_live() && past.last().is_some_and(|put| slot.keep_inline(*put)) {
            past.pop();
        }
        slot.past = HistoryChunk::from_records(past, slot.overflow());
        slot
    }

    pub(super) fn is_live(&self) -> bool {
        self.version != 0
    }

    pub(super) fn newest(&self) -> Record {
        let at = Revision::new(self.main, i64::from(self.sub));
        Record::new(at, self.is_live().then_some(self.value_len))
    }

    /// What the key adds to the sums of its subtree.
    pub(super) fn live(&self, key_len: usize) -> Live {
        let keys = u64::from(self.is_live());
        Live { keys, bytes: keys * (key_len as u64 + u64::from(self.value_len)) }
    }

    /// The bytes of key and value in each of the key's records.
    pub(super) fn space(&self, key_len: usize) -> Space {
        let live = self.live(key_len);
        let revisions = self.records() as u64;
        let older = self.past.as_ref().map_or(0, |past| past.value_bytes());
        let bytes = revisions * key_len as u64 + u64::from(self.value_len) + older;
        Space {
            keys: live.keys,
            live_bytes: live.bytes,
            history_bytes: bytes - live.bytes,
            revisions,
        }
    }

    /// The put that the newest record deleted, if it is held inline.
    fn deleted_put(&self) -> Option<Record> {
        let is_inline = !self.is_live() && self.lease != 0;
        let at = Revision::new(self.lease, i64::from(self.age));
        is_inline.then(|| Record::new(at, Some(self.value_len)))
    }

    /// Stores the record before the newest inline, if that is possible.
    fn keep_inline(&mut self, before: Record) -> bool {
        let Some(value_len) = before.value_len() else { return false };
        let fits = !self.is_live() && before.main != 0;
        if fits {
            self.lease = before.main;
            self.age = before.sub;
            self.value_len = value_len;
        }
        fits
    }

    fn overflows(&self) -> bool {
        self.is_live() && (self.age == OVERFLOW || self.version == OVERFLOW)
    }

    /// What the key's history must hold besides its records.
    fn overflow(&self) -> Overflow {
        let past = self.past.as_ref().filter(|_| self.overflows());
        past.map(|past| past.overflow).unwrap_or_default()
    }

    /// The key's revisions, version and lease; `None` if the key is deleted.
    pub(super) fn meta(&self) -> Option<KeyMeta> {
        self.is_live().then(|| {
            let Overflow { create, version } = if self.overflows() {
                self.overflow()
            } else {
                let create = self.main.wrapping_sub(i64::from(self.age));
                Overflow { create, version: i64::from(self.version) }
            };
            KeyMeta { create, modified: self.newest().revision(), version, lease: self.lease }
        })
    }

    /// The record that held the key's value at a main revision.
    pub(super) fn at(&self, rev: i64) -> Option<Revision> {
        if self.main <= rev {
            return self.newest().value();
        }
        let inline = self.deleted_put().filter(|put| put.main <= rev);
        inline.or_else(|| self.past.as_ref()?.at(rev))?.value()
    }

    pub(super) fn records(&self) -> usize {
        1 + usize::from(self.deleted_put().is_some())
            + self.past.as_ref().map_or(0, |past| past.len())
    }

    /// All MVCC records of the key, newest first.
    pub(super) fn newest_first(&self) -> impl Iterator<Item = Record> + '_ {
        let past = self.past.iter().flat_map(|past| past.newest_first());
        std::iter::once(self.newest()).chain(self.deleted_put()).chain(past)
    }

    /// Appends a put or tombstone to the MVCC history of a key that is already in the index.
    pub(super) fn write(&mut self, write: Write) {
        let newest = self.newest();
        if let Some(put) = self.deleted_put() {
            HistoryChunk::push(&mut self.past, put);
        }
        self.set(write);
        if !self.keep_inline(newest) {
            HistoryChunk::push(&mut self.past, newest);
        }
    }

    fn set(&mut self, write: Write) {
        let (meta, value_len) = match write {
            Write::Put { at, lease, value_len } => {
                let before = self.meta();
                let create = before.map_or(at.main, |before| before.create);
                let version = before.map_or(0, |before| before.version).saturating_add(1);
                (KeyMeta { create, modified: at, version, lease }, value_len)
            }
            // An imported record may have a version below one; the key must still count as live.
            Write::Restore(meta, value_len) => {
                (KeyMeta { version: meta.version.max(1), ..meta }, value_len)
            }
            Write::Delete(at) => {
                (KeyMeta { create: at.main, modified: at, ..KeyMeta::default() }, 0)
            }
        };
        let KeyMeta { create, modified, version, lease } = meta;
        let newest = Record::new(modified, None);
        self.main = newest.main;
        self.sub = newest.sub;
        self.lease = lease;
        self.value_len = value_len;
        self.age = u32::try_from(self.main.wrapping_sub(create)).unwrap_or(OVERFLOW);
        self.version = u32::try_from(version).unwrap_or(OVERFLOW);
        if self.overflows() {
            Arc::make_mut(self.past.get_or_insert_default()).overflow =
                Overflow { create, version };
        }
    }

    /// Whether a compaction at main revision `at` would drop any record of this key.
    pub(super) fn is_stale(&self, at: i64) -> bool {
        let mut older = self.newest_first().skip_while(|record| record.main > at);
        match older.next() {
            Some(kept) => !kept.stays(at) || older.next().is_some(),
            None => false,
        }
    }

    /// Moves this key's MVCC records that a compaction at revision `at` removes into `dropped`.
    /// Returns whether any record is left.
    pub(super) fn compact(&mut self, at: i64, dropped: &mut Dropped) -> bool {
        let newest = self.newest();
        let overflow = self.overflow();
        let inline = self.deleted_put();
        let past = self.past.take();
        let (kept, gone) = match past {
            Some(past) if inline.unwrap_or(newest).main > at => past.split(at),
            past => (Vec::new(), past.map(History::of)),
        };
        gone.into_iter().for_each(|gone| dropped.extend(gone));
        if let Some(put) = inline.filter(|_| newest.main <= at) {
            dropped.push(put);
            self.lease = 0;
            self.age = 0;
            self.value_len = 0;
        }
        if newest.main <= at && !newest.stays(at) {
            dropped.push(newest);
            return false;
        }
        self.past = HistoryChunk::from_records(kept, overflow);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_stays_small() {
        assert_eq!(
            [size_of::<Slot>(), size_of::<HistoryChunk>(), size_of::<Record>()],
            [40, 40, 16]
        );
    }

    #[test]
    fn a_create_revision_at_any_distance_survives_puts_and_compaction() {
        let main = 1_i64 << 40;
        let edge = i64::from(u32::MAX);
        for create in [main, main - edge + 2, main - edge, 1, 0, main + 9, i64::MIN, i64::MAX] {
            let mut meta =
                KeyMeta { create, modified: Revision::new(main, 0), version: 3, lease: 7 };
            let mut slot = Slot::with_past(Write::Restore(meta, 5), Vec::new());
            for _ in 0..20 {
                assert_eq!(slot.meta(), Some(meta));
                meta.modified.main += 1;
                meta.version += 1;
                slot.write(Write::Put { at: meta.modified, lease: 7, value_len: 5 });
            }
            assert!(slot.compact(main + 20, &mut Dropped::default()));
            assert_eq!((slot.meta(), slot.records()), (Some(meta), 1));
            slot.write(Write::Delete(Revision::new(main + 21, 0)));
            assert_eq!(slot.space(2), Space { history_bytes: 9, revisions: 2, ..Space::default() });
            slot.write(Write::Put { at: Revision::new(main + 22, 0), lease: 0, value_len: 0 });
            assert_eq!(slot.meta().map(|meta| (meta.create, meta.version)), Some((main + 22, 1)));
        }
    }

    #[test]
    fn versions_beyond_32_bits_count_on_and_survive_compaction() {
        let at = |main| Revision::new(main, 0);
        let narrow = i64::from(u32::MAX) - 1;
        let meta = KeyMeta { create: 1, modified: at(5), version: narrow, lease: 0 };
        let mut slot = Slot::new(Write::Restore(meta, 0));
        for step in 1..=40 {
            slot.write(Write::Put { at: at(5 + step), lease: 0, value_len: 0 });
            assert_eq!(slot.meta().unwrap().version, narrow + step);
        }
        let mut dropped = Dropped::default();
        assert!(slot.is_stale(100) && slot.compact(100, &mut dropped));
        assert_eq!((dropped.len(), slot.records()), (40, 1));
        assert_eq!(slot.meta().unwrap().version, narrow + 40);
        slot.write(Write::Delete(at(200)));
        slot.write(Write::Put { at: at(201), lease: 0, value_len: 0 });
        assert_eq!(slot.meta().unwrap().version, 1);
    }
}
