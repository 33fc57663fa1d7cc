//! Write transactions: they allocate revisions and stage records and events until a whole batch of
//! them is committed to the engine at once.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::index::{Index, KeyMeta, Root};
use super::read::View;
use super::recent_events::RevisionEvents;
use super::record::{self, Fetch, Records, StoredKey};
use super::tombstones::{self, DeletedKeys, Tombstones};
use crate::error::StateError;
use crate::hash::rolling::{Change, RollingHash};
use etcd_base::memory::shares;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::{Revision, TOMBSTONE_BYTES};
use etcd_proto::mvccpb::event::EventType;
use etcd_proto::mvccpb::{Event, KeyValue};
use etcd_storage::engine::{Batch, Space};

/// A deletion that would bring the staged records to this number is large: it produces its
/// tombstones on demand and leaves its events to the history. Staging this many delays other writes
/// by some 30 ms.
const LARGE_DELETION: usize = 16 * 1024;
/// A deletion of less than this fraction of [`LARGE_DELETION`] is staged in any case: every read of
/// records passes over all large deletions that are not written yet.
const SMALL_DIVISOR: usize = 64;

struct Staged {
    at: Revision,
    tombstone: bool,
    record: Bytes,
}

/// The MVCC store's only writer. A transaction is open from its first change to [`Writer::end`].
pub(crate) struct Writer {
    index: Index,
    records: Arc<Records>,
    /// Revision of the last completed transaction.
    revision: i64,
    compacted: i64,
    /// Total bytes of records ever written, including staged ones, and of records deleted by
    /// compactions.
    written: u64,
    freed: u64,
    /// Records not yet handed to fjall, in ascending revision order.
    staged: Vec<Staged>,
    /// Number of staged records already added to the rolling hash.
    folded: usize,
    /// Large deletions not yet handed to fjall, ascending, and how many are in the rolling hash.
    large: Vec<Arc<Tombstones>>,
    large_folded: usize,
    /// [`LARGE_DELETION`], unless a test has lowered it.
    large_deletion: usize,
    /// Number of keys that the open transaction has changed.
    changes: i64,
    /// The open transaction's events, except those of large deletions.
    open: RevisionEvents,
    ended: Vec<Arc<RevisionEvents>>,
    /// Records that this batch superseded. They stay cached for one more batch, for watchers that
    /// want previous values.
    replaced: Vec<Revision>,
}

/// The loaded state from which a [`Writer`] starts.
pub(crate) struct Start {
    pub(crate) index: Index,
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    pub(crate) written: u64,
    pub(crate) freed: u64,
}

impl Writer {
    pub(crate) fn new(mut start: Start, records: Arc<Records>) -> Self {
        // What loading the index has replaced belongs to no transaction.
        start.index.take_replaced_bytes();
        Self {
            index: start.index,
            records,
            revision: start.revision,
            compacted: start.compacted,
            written: start.written,
            freed: start.freed,
            staged: Vec::new(),
            folded: 0,
            large: Vec::new(),
            large_folded: 0,
            large_deletion: LARGE_DELETION,
            changes: 0,
            open: RevisionEvents::default(),
            ended: Vec::new(),
            replaced: Vec::new(),
        }
    }

    #[cfg(test)]
    pub(crate) fn set_large_deletion(&mut self, records: usize) {
        self.large_deletion = records;
    }

    /// The read view inside the open transaction: it includes the transaction's changes, at the
    /// revision they will get.
    pub(crate) fn view(&self) -> View<'_> {
        View { root: self.index.view(), revision: self.visible(), compacted: self.compacted }
    }

    /// The revision that reads see and response headers carry, counting the open transaction if it
    /// has changes.
    pub(crate) fn visible(&self) -> i64 {
        self.revision + i64::from(self.changes > 0)
    }

    pub(crate) fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Bytes of all records, staged ones included.
    pub(crate) fn live(&self) -> u64 {
        self.written.saturating_sub(self.freed)
    }

    /// Bytes of all records that were ever written, staged ones included.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Bytes of all records that compactions have deleted.
    pub(crate) fn freed(&self) -> u64 {
        self.freed
    }

    pub(crate) fn root(&self) -> Root {
        self.index.root()
    }

    /// Writes a key. Returns its previous state.
    pub(crate) fn put(
        &mut self,
        key: &Bytes,
        value: Bytes,
        lease: i64,
    ) -> Result<Option<KeyMeta>, StateError> {
        let at = self.next();
        let (meta, previous) = self.index.put(key, at, lease, value.len());
        let kv = KeyValue {
            key: key.clone(),
            create_revision: meta.create,
            mod_revision: at.main,
            version: meta.version,
            value,
            lease,
        };
        let record = record::encode(&kv);
        // Decode the record again, so that the event shares its memory instead of pinning the
        // larger request.
        let kv = record::decode(at, record.clone())?;
        self.stage(at, false, record);
        self.emit(EventType::Put, kv, previous);
        Ok(previous)
    }

    /// Deletes the keys of a range and returns their number. `visit` gets the last state of each.
    pub(crate) fn delete(&mut self, range: &KeyRange, mut visit: impl FnMut(KeyMeta)) -> u64 {
        let root = self.index.view();
        if matches!(range, KeyRange::Single(_)) || !self.is_large(root.count(range) as usize) {
            let mut keys = Vec::new();
            root.for_each(range, |key, meta| {
                visit(meta);
                keys.push(Bytes::copy_from_slice(key));
                ControlFlow::Continue(())
            });
            let count = keys.len() as u64;
            keys.into_iter().for_each(|key| self.delete_key(key));
            return count;
        }
        let before = self.index.root();
        let first = self.next();
        let mut bytes = 0;
        before.for_each_length(range, |length, meta| {
            visit(meta);
            bytes += tombstones::weight(length);
        });
        let count = self.index.delete_range(range, first);
        self.stage_large(DeletedKeys::Range(before, range.clone()), count, bytes);
        count
    }

    /// Deletes those of the keys that exist. They must be in ascending order.
    pub(crate) fn delete_keys(&mut self, mut keys: Vec<Bytes>) {
        if !self.is_large(keys.len()) {
            keys.into_iter().for_each(|key| self.delete_key(key));
            return;
        }
        let before = self.index.root();
        let first = self.next();
        let count = self.index.delete_keys(&keys, first);
        if count != keys.len() as u64 {
            keys.retain(|key| before.get(key).is_some());
        }
        let bytes = keys.iter().map(|key| tombstones::weight(key.len())).sum();
        self.stage_large(DeletedKeys::Listed(keys), count, bytes);
    }

    fn is_large(&self, keys: usize) -> bool {
        keys > self.large_deletion / SMALL_DIVISOR
            && self.staged.len() + keys >= self.large_deletion
    }

    fn delete_key(&mut self, key: Bytes) {
        let at = self.next();
        let Some(previous) = self.index.tombstone(&key, at) else { return };
        let kv = KeyValue { key, ..KeyValue::default() };
        self.stage(at, true, record::encode(&kv));
        self.emit(EventType::Delete, KeyValue { mod_revision: at.main, ..kv }, Some(previous));
    }

    /// Stages the tombstones of `count` keys that the index has just deleted; they take `bytes`.
    fn stage_large(&mut self, keys: DeletedKeys, count: u64, bytes: u64) {
        if count > 0 {
            let first = self.next();
            self.large.push(Arc::new(Tombstones { first, count, keys }));
            self.changes += count.cast_signed();
            self.written += bytes;
        }
    }

    /// Ends the open transaction, which gets a revision only if it changed something. Returns the
    /// store's revision.
    pub(crate) fn end(&mut self) -> i64 {
        if std::mem::take(&mut self.changes) > 0 {
            self.revision += 1;
            let mut ended = std::mem::take(&mut self.open);
            ended.revision = self.revision;
            ended.prev_bytes = self.index.take_replaced_bytes();
            self.ended.push(Arc::new(ended));
        }
        self.revision
    }

    /// Sets the compacted revision; reads below `at` fail once readers see this write batch.
    pub(crate) fn set_compacted(&mut self, at: i64) {
        self.compacted = at;
    }

    /// One step of compacting the key index; see [`Index::compact_range_step`].
    pub(crate) fn sweep(
        &mut self,
        range: &KeyRange,
        at: i64,
        from: Option<Bytes>,
        leaves: usize,
    ) -> super::index::Step {
        self.index.compact_range_step(range, at, from, leaves)
    }

    /// Accounts for records that a compaction deleted.
    pub(crate) fn shrink(&mut self, bytes: u64) {
        self.freed += bytes;
    }

    /// Adds the records staged since the last call to the rolling hash.
    pub(crate) fn fold(&mut self, rolling: &mut RollingHash) {
        let mut large = self.large.get(self.large_folded..).unwrap_or_default().iter().peekable();
        for one in self.staged.get(self.folded..).unwrap_or_default() {
            while let Some(earlier) = large.next_if(|deletion| deletion.first < one.at) {
                earlier.fold(rolling);
            }
            let key = StoredKey::new(one.at, one.tombstone);
            rolling.add(Change::Put(Space::Records), key.as_bytes(), &one.record);
        }
        large.for_each(|deletion| deletion.fold(rolling));
        self.folded = self.staged.len();
        self.large_folded = self.large.len();
    }

    /// Adds all staged MVCC records to the fjall write batch.
    pub(crate) fn flush(&self, batch: &mut Batch) {
        // One allocation holds the storage keys of all records, since they share a lifetime until
        // fjall flushes its memtable.
        let mut keys = BytesMut::with_capacity(self.staged.len() * TOMBSTONE_BYTES);
        for one in &self.staged {
            keys.extend_from_slice(StoredKey::new(one.at, one.tombstone).as_bytes());
            batch.put_bytes(Space::Records, keys.split().freeze(), one.record.clone());
        }
        for deletion in &self.large {
            batch.put_run(Arc::<Tombstones>::clone(deletion));
        }
    }

    /// The newest staged revision that watchers must read from history, in pages: it has a large
    /// deletion, or its previous values are too large to be held at once.
    pub(crate) fn incomplete_events(&self) -> Option<i64> {
        let max_bytes = shares().queued_events;
        let heavy = self.ended.iter().rfind(|events| events.prev_bytes > max_bytes);
        let large = self.large.last().map(|deletion| deletion.first.main);
        large.max(heavy.map(|events| events.revision))
    }

    /// Moves the staged records to the cache after their batch is committed. Returns the batch's
    /// events.
    pub(crate) fn committed(&mut self) -> Vec<Arc<RevisionEvents>> {
        let replaced = std::mem::take(&mut self.replaced);
        for batch in &self.ended {
            self.replaced.extend(batch.prev.iter().flatten());
        }
        for at in replaced {
            self.records.cache.remove(at);
        }
        self.folded = 0;
        self.large_folded = 0;
        self.large.clear();
        for one in self.staged.drain(..) {
            if !one.tombstone {
                self.records.cache.insert(one.at, &one.record);
            }
        }
        std::mem::take(&mut self.ended)
    }

    fn next(&self) -> Revision {
        Revision::new(self.revision + 1, self.changes)
    }

    fn stage(&mut self, at: Revision, tombstone: bool, record: Bytes) {
        self.written += record::weight(StoredKey::new(at, tombstone).as_bytes(), &record);
        self.staged.push(Staged { at, tombstone, record });
        self.changes += 1;
    }

    fn emit(&mut self, kind: EventType, kv: KeyValue, previous: Option<KeyMeta>) {
        let before = self.revision;
        let prev = previous.map(|meta| meta.modified).and_then(|at| {
            // If a key changes twice in one transaction, watchers get its value from before the
            // transaction.
            if at.main > before { self.index.view().get_at(&kv.key, before) } else { Some(at) }
        });
        if self.open.events.is_empty() {
            // Reserve exactly one slot: most transactions change one key, and their events stay in
            // memory for a while.
            self.open.events.reserve_exact(1);
            self.open.prev.reserve_exact(1);
        }
        self.open.events.push(Event { r#type: kind as i32, kv: Some(kv), prev_kv: None });
        self.open.prev.push(prev);
    }
}

impl Fetch for Writer {
    fn fetch(&self, at: Revision) -> Result<Option<Bytes>, StateError> {
        if self.staged.first().is_some_and(|first| at >= first.at) {
            let found = self.staged.binary_search_by_key(&at, |one| one.at);
            return Ok(found
                .ok()
                .and_then(|position| self.staged.get(position))
                .map(|one| one.record.clone()));
        }
        self.records.fetch(at)
    }
}
