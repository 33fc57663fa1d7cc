//! What a leaf holds for one key: its newest record inline, older ones behind a pointer.

use std::sync::Arc;

use super::KeyMeta;
use super::compacted_records::Dropped;
use super::key_history::{History, HistoryChunk, Record};
use crate::types::revision::Revision;

#[derive(Clone, Copy, Debug)]
pub(super) enum Write {
    /// A new put; create revision and version follow from the key's current state.
    Put {
        at: Revision,
        lease: i64,
    },
    /// A put replayed from storage, whose metadata is already known.
    Restore(KeyMeta),
    Delete(Revision),
}

/// The index entry of one key, 40 bytes. Version zero means that its newest record is a tombstone.
/// Then `create` and `lease` hold main and sub revision of the put before it, which spares a deleted
/// key the allocations of a history; `create` is zero if that put is in `past` or gone.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    create: i64,
    main: i64,
    lease: i64,
    sub: u32,
    version: u32,
    past: Option<Arc<HistoryChunk>>,
}

/// Marks a key version that exceeds 32 bits; [`HistoryChunk::version`] holds the real one.
const VERSION_OVERFLOW: u32 = u32::MAX;

impl Slot {
    /// Creates the entry for a key's first record.
    pub(super) fn new(write: Write) -> Self {
        let mut slot = Self { create: 0, main: 0, lease: 0, sub: 0, version: 0, past: None };
        slot.set(write);
        slot
    }

    /// Creates a key's index entry from its newest MVCC record and the older ones, oldest first.
    pub(super) fn with_past(newest: Write, mut past: Vec<Record>) -> Self {
        let mut slot = Self::new(newest);
        if !slot.is_live() && past.last().is_some_and(|put| slot.keep_inline(*put)) {
            past.pop();
        }
        let version = slot.past.as_ref().map_or(0, |past| past.version);
        slot.past = HistoryChunk::from_records(past, version);
        slot
    }

    pub(super) fn is_live(&self) -> bool {
        self.version != 0
    }

    pub(super) fn newest(&self) -> Record {
        Record { main: self.main, sub: self.sub, tombstone: !self.is_live() }
    }

    /// The put that the newest record deleted, if it is held inline.
    fn deleted_put(&self) -> Option<Record> {
        let is_inline = !self.is_live() && self.create != 0;
        is_inline.then(|| Record::new(Revision::new(self.create, self.lease), false))
    }

    /// Stores the record before the newest inline, if that is possible.
    fn keep_inline(&mut self, before: Record) -> bool {
        let fits = !self.is_live() && !before.tombstone && before.main != 0;
        if fits {
            (self.create, self.lease) = (before.main, i64::from(before.sub));
        }
        fits
    }

    fn version(&self) -> i64 {
        match (&self.past, self.version) {
            (Some(past), VERSION_OVERFLOW) => past.version,
            (_, narrow) => i64::from(narrow),
        }
    }

    /// The key's revisions, version and lease; `None` if the key is deleted.
    pub(super) fn meta(&self) -> Option<KeyMeta> {
        self.is_live().then(|| KeyMeta {
            create: self.create,
            modified: self.newest().revision(),
            version: self.version(),
            lease: self.lease,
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
        let (meta, version) = match write {
            Write::Put { at, lease } => {
                let before = self.meta();
                let create = before.map_or(at.main, |before| before.create);
                let version = before.map_or(0, |before| before.version).saturating_add(1);
                (KeyMeta { create, modified: at, version, lease }, version)
            }
            // An imported record may have a version below one; the key must still count as live.
            Write::Restore(meta) => (meta, meta.version.max(1)),
            Write::Delete(at) => (KeyMeta { modified: at, ..KeyMeta::default() }, 0),
        };
        let newest = Record::new(meta.modified, version == 0);
        (self.create, self.lease) = (meta.create, meta.lease);
        (self.main, self.sub) = (newest.main, newest.sub);
        self.version = u32::try_from(version).unwrap_or(VERSION_OVERFLOW);
        if self.version == VERSION_OVERFLOW {
            Arc::make_mut(self.past.get_or_insert_default()).version = version;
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
        let (newest, version) = (self.newest(), self.version());
        let inline = self.deleted_put();
        let past = self.past.take();
        let (kept, gone) = match past {
            Some(past) if inline.unwrap_or(newest).main > at => past.split(at),
            past => (Vec::new(), past.map(History::of)),
        };
        gone.into_iter().for_each(|gone| dropped.extend(gone));
        if let Some(put) = inline.filter(|_| newest.main <= at) {
            dropped.push(put);
            (self.create, self.lease) = (0, 0);
        }
        if newest.main <= at && !newest.stays(at) {
            dropped.push(newest);
            return false;
        }
        let version = if self.version == VERSION_OVERFLOW { version } else { 0 };
        self.past = HistoryChunk::from_records(kept, version);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_stays_small() {
        assert_eq!(size_of::<Slot>(), 40);
    }

    #[test]
    fn versions_beyond_32_bits_count_on_and_survive_compaction() {
        let at = |main| Revision::new(main, 0);
        let narrow = i64::from(u32::MAX) - 1;
        let meta = KeyMeta { create: 1, modified: at(5), version: narrow, lease: 0 };
        let mut slot = Slot::new(Write::Restore(meta));
        for step in 1..=40 {
            slot.write(Write::Put { at: at(5 + step), lease: 0 });
            assert_eq!(slot.meta().unwrap().version, narrow + step);
        }
        let mut dropped = Dropped::default();
        assert!(slot.is_stale(100) && slot.compact(100, &mut dropped));
        assert_eq!((dropped.len(), slot.records()), (40, 1));
        assert_eq!(slot.meta().unwrap().version, narrow + 40);
        slot.write(Write::Delete(at(200)));
        slot.write(Write::Put { at: at(201), lease: 0 });
        assert_eq!(slot.meta().unwrap().version, 1);
    }
}
