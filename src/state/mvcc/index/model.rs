//! Reference model of the index for tests: a `BTreeMap` from keys to complete histories.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;

use super::KeyMeta;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;
use etcd_proto::load::Space;

#[derive(Clone, Debug, Default)]
struct Entry {
    live: Option<KeyMeta>,
    /// The key's revisions in ascending order, each with its value's length; `None` for tombstones.
    history: Vec<(Revision, Option<usize>)>,
}

impl Entry {
    fn at(&self, rev: i64) -> Option<Revision> {
        let (newest, value_len) = *self.history.iter().rev().find(|(at, _)| at.main <= rev)?;
        value_len.map(|_| newest)
    }

    fn space(&self, key: &[u8]) -> Space {
        let size =
            |(_, value_len): &(_, Option<usize>)| (key.len() + value_len.unwrap_or(0)) as u64;
        let keys = usize::from(self.live.is_some());
        let (history, live) = self.history.split_at(self.history.len() - keys);
        Space {
            keys: keys as u64,
            live_bytes: live.iter().map(size).sum(),
            history_bytes: history.iter().map(size).sum(),
            revisions: self.history.len() as u64,
        }
    }
}

type Map = BTreeMap<Bytes, Entry>;

#[derive(Clone, Debug, Default)]
pub(super) struct Root(Arc<Map>);

#[derive(Debug, Default)]
pub(super) struct Index(Root);

impl Index {
    pub(super) fn new() -> Self {
        Self::default()
    }

    pub(super) fn root(&self) -> Root {
        self.0.clone()
    }

    pub(super) fn view(&self) -> &Root {
        &self.0
    }

    pub(super) fn put(
        &mut self,
        key: &Bytes,
        at: Revision,
        lease: i64,
        value_len: usize,
    ) -> (KeyMeta, Option<KeyMeta>) {
        let before = self.0.get(key);
        let meta = KeyMeta {
            create: before.map_or(at.main, |before| before.create),
            modified: at,
            version: before.map_or(0, |before| before.version) + 1,
            lease,
        };
        self.restore(key, meta, value_len);
        (meta, before)
    }

    pub(super) fn restore(&mut self, key: &[u8], meta: KeyMeta, value_len: usize) {
        let entry = Arc::make_mut(&mut self.0.0).entry(Bytes::copy_from_slice(key)).or_default();
        entry.live = Some(meta);
        entry.history.push((meta.modified, Some(value_len)));
    }

    pub(super) fn tombstone(&mut self, key: &[u8], at: Revision) -> Option<KeyMeta> {
        let before = self.0.get(key)?;
        self.restore_tombstone(key, at);
        Some(before)
    }

    /// Replays a tombstone even if the key is unknown: a compaction may have left it as the only
    /// record.
    pub(super) fn restore_tombstone(&mut self, key: &[u8], at: Revision) {
        let entry = Arc::make_mut(&mut self.0.0).entry(Bytes::copy_from_slice(key)).or_default();
        entry.live = None;
        entry.history.push((at, None));
    }

    /// Compacts in one go and returns the dropped records in no particular order.
    pub(super) fn compact(&mut self, at: i64) -> Vec<(Revision, bool)> {
        let mut dropped = Vec::new();
        let map = Arc::make_mut(&mut self.0.0);
        for entry in map.values_mut() {
            let older = entry.history.iter().filter(|(revision, _)| revision.main <= at).count();
            let Some(mut cut) = older.checked_sub(1) else { continue };
            let (revision, value_len) = entry.history[cut];
            if value_len.is_none() && revision.main < at {
                cut += 1;
            }
            dropped.extend(entry.history.drain(..cut).map(|(at, length)| (at, length.is_none())));
        }
        map.retain(|_, entry| !entry.history.is_empty());
        dropped
    }
}

impl Root {
    pub(super) fn get(&self, key: &[u8]) -> Option<KeyMeta> {
        self.0.get(key)?.live
    }

    pub(super) fn get_at(&self, key: &[u8], rev: i64) -> Option<Revision> {
        self.0.get(key)?.at(rev)
    }

    fn entries(&self, range: &KeyRange) -> impl DoubleEndedIterator<Item = (&Bytes, &Entry)> {
        let start: Bound<&[u8]> = Bound::Included(range.start());
        let end = match range {
            KeyRange::Single(key) => Bound::Included(key.as_ref()),
            KeyRange::Between(start, end) => Bound::Excluded(end.max(start).as_ref()),
            KeyRange::From(_) => Bound::Unbounded,
        };
        self.0.range::<[u8], _>((start, end))
    }

    pub(super) fn for_each(
        &self,
        range: &KeyRange,
        mut visit: impl FnMut(&[u8], KeyMeta) -> ControlFlow<()>,
    ) {
        for (key, entry) in self.entries(range) {
            if entry.live.is_some_and(|meta| visit(key, meta).is_break()) {
                return;
            }
        }
    }

    pub(super) fn for_each_rev(
        &self,
        range: &KeyRange,
        mut visit: impl FnMut(&[u8], KeyMeta) -> ControlFlow<()>,
    ) {
        for (key, entry) in self.entries(range).rev() {
            if entry.live.is_some_and(|meta| visit(key, meta).is_break()) {
                return;
            }
        }
    }

    pub(super) fn for_each_at(
        &self,
        range: &KeyRange,
        rev: i64,
        mut visit: impl FnMut(&[u8], Revision) -> ControlFlow<()>,
    ) {
        for (key, entry) in self.entries(range) {
            if entry.at(rev).is_some_and(|at| visit(key, at).is_break()) {
                return;
            }
        }
    }

    pub(super) fn for_each_space(
        &self,
        range: &KeyRange,
        mut visit: impl FnMut(&[u8], Space) -> ControlFlow<()>,
    ) {
        let _ = self.entries(range).try_for_each(|(key, entry)| visit(key, entry.space(key)));
    }

    pub(super) fn live_size(&self, key: &[u8]) -> Option<u64> {
        let entry = self.0.get(key)?;
        entry.live.map(|_| entry.space(key).live_bytes)
    }

    pub(super) fn live_bytes(&self, range: &KeyRange) -> u64 {
        self.entries(range).map(|(key, entry)| entry.space(key).live_bytes).sum()
    }

    pub(super) fn count(&self, range: &KeyRange) -> u64 {
        self.entries(range).filter(|(_, entry)| entry.live.is_some()).count() as u64
    }

    pub(super) fn count_at(&self, range: &KeyRange, rev: i64) -> u64 {
        self.entries(range).filter(|(_, entry)| entry.at(rev).is_some()).count() as u64
    }

    pub(super) fn len(&self) -> u64 {
        self.count(&KeyRange::From(Bytes::new()))
    }

    pub(super) fn revisions(&self) -> u64 {
        self.0.values().map(|entry| entry.history.len() as u64).sum()
    }
}
