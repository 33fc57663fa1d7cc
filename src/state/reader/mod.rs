//! Read access to the state: ranges, read-only transactions, history, leases, sizes and hashes.

mod content;
mod hash;
mod history;
mod limits;
mod list;
mod occupancy;
mod response_size;
mod stream;
mod usage;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{broadcast, watch};

use super::alarm::Alarms;
use super::apply::check_permission::{Demand, authorize};
use super::apply::deferred_reads;
use super::apply::deferred_reads::DeferredRead;
use super::auth::{Auth, Caller};
use super::error::{ApplyError, ReadError, StateError};
use super::hash::rolling::AppliedHash;
use super::lease::{Lease, LeaseEvent, Leases};
use super::membership::Members;
use super::metrics::{DiskMetrics, OpCounts};
use super::mvcc::batched_reads::fetch_uncached;
use super::mvcc::holds::Hold;
use super::mvcc::read::{self, ByteBudget, PageCounts};
use super::mvcc::recent_events::RecentEvents;
use super::mvcc::record::Records;
use super::published::Published;
use super::response::Response;
use super::shared::Shared;
use super::{apply, quota};
use etcd_base::types::ids::LeaseId;
use etcd_base::types::opaque::Opaque;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;
use etcd_proto::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use etcd_proto::internal::request::Op;
use etcd_proto::mvccpb::KeyValue;
use etcd_storage::damage::DamageRecord;
use etcd_storage::encryption::Cipher;
use etcd_storage::engine::{Engine, Space};

pub use super::hash::reported::Hash;
pub use super::mvcc::read::{EncodedKvs, RangeResult};
pub use hash::hash_history;
pub use history::{Candidate, Change, Changes, Choice, Choose, Limits, Page};
pub use occupancy::Occupancy;
pub use stream::RangeStream;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// Bytes that the state database occupies on disk.
    pub allocated: u64,
    /// Bytes of live records, history since the last compaction included; what the quota counts.
    pub in_use: u64,
    /// Bytes of all records that compactions have deleted.
    pub freed: u64,
    /// Bytes that encryption adds to the live records.
    pub overhead: u64,
}

impl Sizes {
    /// Bytes that the live records take on disk.
    pub fn stored(self) -> u64 {
        self.in_use + self.overhead
    }
}

/// The readers' side of the state machine. Clones share it; no call makes apply wait.
#[derive(Clone)]
pub struct Reader {
    shared: Opaque<Shared>,
    counts: Arc<PageCounts>,
}

impl Reader {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared: shared.into(), counts: Arc::default() }
    }

    /// The current record store, and the metrics that time how long it is held.
    pub(super) fn records(&self) -> (Arc<Records>, DiskMetrics) {
        let records = Arc::clone(&self.shared.published.load().records);
        (records, self.shared.metrics.disk.clone())
    }

    /// The present state database. A snapshot cannot delete it while this handle exists.
    pub fn engine(&self) -> Engine {
        self.shared.published.load().records.engine.clone()
    }

    /// Frees the cached records if they were hardly used since the last call.
    pub fn release_unused_records(&self) {
        self.shared.published.load().records.cache.release_unused();
    }

    /// Frees all cached records, because clients need the memory.
    pub fn release_cached_records(&self) {
        self.shared.published.load().records.cache.release_all();
    }

    pub fn damage(&self) -> DamageRecord {
        self.shared.published.load().records.engine.damage().clone()
    }

    /// Runs a read on the newest state, and retries if a concurrent compaction deleted a record
    /// that it needed.
    fn read<T>(&self, read: impl Fn(&Published) -> Result<T, ReadError>) -> Result<T, ReadError> {
        loop {
            let state = self.shared.published.load();
            match read(&state) {
                Err(ReadError::State(StateError::MissingRecord(_)))
                    if self.shared.published.load().has_deleted_since(&state) => {}
                result => return result,
            }
        }
    }

    /// Runs a range request on this member's newest state. The header carries only that state's
    /// revision.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, ReadError> {
        self.range_within(request, usize::MAX)
    }

    /// Like [`Self::range`], but fails with [`ReadError::TooLarge`] above `limit` bytes of memory.
    pub fn range_within(
        &self,
        request: &RangeRequest,
        limit: usize,
    ) -> Result<RangeResponse, ReadError> {
        self.counted(|| {
            let budget = ByteBudget::new(limit);
            self.read(|state| read::range(state.view(), &*state.records, request, &budget))
        })
    }

    /// Like [`Self::range_within`], but returns records undecoded where possible.
    pub fn range_stored(
        &self,
        request: &RangeRequest,
        limit: usize,
    ) -> Result<RangeResult, ReadError> {
        self.counted(|| {
            self.read(|state| {
                // Trimming the v2 API's history changes the counts of the revisions that it covers.
                let is_final = !(1..state.v2_trim.revision).contains(&request.revision);
                let counts = is_final.then_some(&*self.counts);
                let budget = ByteBudget::new(limit);
                read::range_stored(state.view(), &state.records, counts, request, &budget)
            })
        })
    }

    /// Runs a range and records its metrics. A `TooLarge` result is not counted, because the caller
    /// retries with more memory.
    fn counted<T>(&self, read: impl FnOnce() -> Result<T, ReadError>) -> Result<T, ReadError> {
        let begun = Instant::now();
        let response = read();
        if !matches!(response, Err(ReadError::TooLarge(_))) {
            self.shared.metrics.range(response.is_ok(), Instant::now() - begun);
        }
        response
    }

    /// How many keys of a range there are now.
    pub fn count(&self, range: &KeyRange) -> u64 {
        self.shared.published.load().root.count(range)
    }

    /// The average size of a key and its value in a range, using only the index.
    pub fn average_size(&self, range: &KeyRange) -> u64 {
        let state = self.shared.published.load();
        state.root.live_bytes(range) / state.root.count(range).max(1)
    }

    /// Visits the keys of a range with their create and mod revisions, using only the index.
    /// Returns the revision read.
    pub fn created(&self, range: &KeyRange, mut visit: impl FnMut(&[u8], i64, i64)) -> i64 {
        let state = self.shared.published.load_full();
        state.root.for_each(range, |key, meta| {
            visit(key, meta.create, meta.modified.main);
            ControlFlow::Continue(())
        });
        state.revision
    }

    /// Streams a range in chunks of about `chunk_bytes`, all read at one revision.
    pub fn range_stream(
        &self,
        request: RangeRequest,
        chunk_bytes: usize,
    ) -> Result<RangeStream, ReadError> {
        self.shared.metrics.read(OpCounts { ranges: 1, ..OpCounts::default() });
        RangeStream::new(self.shared.clone(), request, chunk_bytes)
    }

    /// Runs a transaction that contains only ranges, within `limit` bytes of memory. The outer
    /// header carries the revision.
    pub fn txn_readonly(
        &self,
        request: &TxnRequest,
        limit: usize,
    ) -> Result<TxnResponse, ReadError> {
        let (response, work) = self.read(|state| {
            apply::read_only(state.view(), &*state.records, request, &ByteBudget::new(limit))
        })?;
        self.shared.metrics.read(work);
        Ok(response)
    }

    /// Fills the deferred reads into the response of a request that was applied here. Fails with
    /// [`ReadError::TooLarge`] above `limit` bytes, and with [`ReadError::Compacted`] if a later
    /// compaction could wait no longer and deleted a needed record.
    pub fn complete(
        &self,
        response: &Response,
        late: &[DeferredRead],
        limit: usize,
    ) -> Result<Response, ReadError> {
        let state = self.shared.published.load_full();
        deferred_reads::complete(&state.records, response, late, limit).map_err(|error| {
            let compacted = self.compacted();
            let taken = late.iter().any(|part| part.is_compacted(&error, compacted));
            let is_trimmed = matches!(&error, ReadError::State(error) if self.is_trimmed(error));
            if taken || is_trimmed { ReadError::Compacted } else { error }
        })
    }

    pub fn revision(&self) -> i64 {
        self.shared.published.load().revision
    }

    /// The compacted revision, -1 for none.
    pub fn compacted(&self) -> i64 {
        self.shared.published.load().compacted
    }

    /// The revision from which history is still complete, for readers that have a [`Hold`].
    pub fn retained(&self) -> i64 {
        self.shared.published.load().retained
    }

    /// Delays the deletions of later compactions until the hold is advanced or dropped.
    pub fn hold(&self) -> Hold {
        self.shared.holds.hold(self.compacted())
    }

    /// The revision up to which the v2 API's history is trimmed; zero for none. Reads and watches
    /// below it succeed, but miss v2 values that were overwritten or deleted by then.
    pub fn v2_trimmed(&self) -> i64 {
        self.shared.published.load().v2_trim.revision
    }

    /// Whether an error is about a record that compacting the v2 API's history may have deleted.
    fn is_trimmed(&self, error: &StateError) -> bool {
        matches!(error, StateError::MissingRecord(at) if at.main < self.v2_trimmed())
    }

    /// The index of the newest log entry whose effects can be read.
    pub fn applied_index(&self) -> u64 {
        self.shared.published.load().applied
    }

    /// The rolling hash over everything applied so far, together with its Raft index.
    pub fn applied_hash(&self) -> AppliedHash {
        self.shared.published.load().hash
    }

    /// The rolling hash after the given Raft entry; `None` unless it is among the last few thousand
    /// applied.
    pub fn applied_hash_at(&self, applied: u64) -> Option<AppliedHash> {
        self.shared.recent_hashes.at(applied)
    }

    /// The oldest Raft index for which [`Self::applied_hash_at`] knows the rolling hash.
    pub fn oldest_applied_hash(&self) -> u64 {
        self.shared.recent_hashes.oldest()
    }

    /// How many keys are live, and how many records the index refers to.
    pub fn key_counts(&self) -> (u64, u64) {
        let state = self.shared.published.load();
        (state.root.len(), state.root.revisions())
    }

    /// The buffer of recent watch events, which also announces new revisions and compactions.
    pub fn events(&self) -> &RecentEvents {
        &self.shared.recent
    }

    /// Reads the changes to `range` in main revisions `from..=to` from storage. Stops early at
    /// `limits`, but never inside a revision. Fails if `from` is compacted.
    pub fn history(
        &self,
        range: &KeyRange,
        from: i64,
        to: i64,
        limits: Limits,
    ) -> Result<Page, ReadError> {
        if from < self.compacted() {
            return Err(ReadError::Compacted);
        }
        let mut choose = history::within(range, limits);
        Ok(history::decode(self.scan_history(Revision::new(from, 0), to, &mut choose)?)?)
    }

    /// Reads from storage the changes that `choose` takes, from position `from` up to main revision
    /// `to`. Fails if `from` is below [`Self::retained`].
    pub fn scan_history(
        &self,
        from: Revision,
        to: i64,
        choose: &mut Choose<'_>,
    ) -> Result<Changes, ReadError> {
        history::scan(&self.shared, from, to, choose)
    }

    /// The value of a key right before main revision `modified`; `None` if it had none, or if that
    /// is compacted.
    pub fn prev_kv(&self, key: &[u8], modified: i64) -> Result<Option<KeyValue>, ReadError> {
        self.read(|state| {
            if modified - 1 < state.compacted {
                return Ok(None);
            }
            read::get_at(state.view(), &*state.records, key, modified - 1)
        })
    }

    /// As [`Self::prev_kv`] when the record is known from
    /// [`RevisionEvents::prev`](super::mvcc::recent_events::RevisionEvents::prev): spares the
    /// search. It finds a compacted value as long as that is [retained](Self::retained).
    pub fn prev_record(&self, at: Revision, modified: i64) -> Result<Option<KeyValue>, ReadError> {
        self.read(|state| {
            if modified - 1 < state.retained {
                return Ok(None);
            }
            match state.records.fetch_superseded(at) {
                Err(error) if self.is_trimmed(&error) => Ok(None),
                fetched => Ok(Some(fetched?)),
            }
        })
    }

    /// As [`Self::prev_record`] for many changes, undecoded and within `limit` bytes. A record that
    /// the v2 API's trim has deleted fails the call, unless it is the only one.
    pub fn prev_records(
        &self,
        changes: &[Change],
        limit: usize,
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        self.read(|state| {
            let prev = |change: &Change| change.prev.filter(|_| change.at.main > state.retained);
            let at: Vec<Revision> = changes.iter().filter_map(prev).collect();
            let budget = ByteBudget::new(limit);
            let accept = |_, record: Bytes| budget.take(record.len()).map(|()| Some(record));
            let mut records = match fetch_uncached(&state.records, &at, &accept) {
                Err(ReadError::State(error)) if at.len() == 1 && self.is_trimmed(&error) => {
                    Vec::new().into_iter()
                }
                fetched => fetched?.into_iter(),
            };
            Ok(changes.iter().map(|change| prev(change).and_then(|_| records.next())).collect())
        })
    }

    /// Computes `HashKV` over all records up to a revision, zero for the current one. Equal
    /// histories and compactions give equal hashes, also in etcd. Blocks while it reads the whole
    /// store.
    pub fn hash_kv(&self, revision: i64) -> Result<Hash, ReadError> {
        let begun = Instant::now();
        let hash = hash::hash_kv(&self.shared, revision)?;
        self.shared.metrics.hashed_revision(Instant::now() - begun);
        Ok(hash)
    }

    /// Whether a Go etcd with this history reports the same [`Self::hash_kv`] at `revision` however
    /// far its compactions have got. It does not at a revision without keys.
    pub fn is_hash_comparable(&self, revision: i64) -> Result<bool, ReadError> {
        hash::is_stable(&self.shared, revision)
    }

    /// Like [`Self::hash_kv`], for clients: a hash already returned for a revision stays the same
    /// after a compaction at that revision.
    pub fn report_hash(&self, revision: i64) -> Result<Hash, ReadError> {
        let state = self.shared.published.load();
        let cached =
            self.shared.reported_hashes.at(revision).filter(|_| revision == state.compacted);
        if let Some(hash) = cached {
            return Ok(Hash { current: state.revision, ..hash });
        }
        let hash = self.hash_kv(revision)?;
        if revision > 0 && hash.compacted < revision {
            self.shared.reported_hashes.note(hash);
        }
        Ok(hash)
    }

    /// Computes the `Hash` RPC over all records. It is equal on members with equal data, but
    /// differs from etcd's, which covers the bbolt file. Blocks while it reads the whole store.
    pub fn hash(&self) -> Result<Hash, ReadError> {
        let begun = Instant::now();
        let hash = hash::hash_kv(&self.shared, 0)?;
        self.shared.metrics.hashed(Instant::now() - begun);
        Ok(hash)
    }

    pub fn leases(&self) -> Vec<Lease> {
        self.shared.leases.list()
    }

    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.shared.leases.get(id)
    }

    pub fn lease_keys(&self, id: LeaseId) -> Vec<Bytes> {
        self.shared.leases.keys(id)
    }

    pub fn lease_table(&self) -> &Leases {
        &self.shared.leases
    }

    /// Subscribes to lease grants, revocations and checkpoints in apply order. A receiver that lags
    /// must reload [`Self::leases`].
    pub fn lease_events(&self) -> broadcast::Receiver<LeaseEvent> {
        self.shared.lease_events.subscribe()
    }

    pub fn alarms(&self) -> Arc<Alarms> {
        Arc::clone(&self.shared.published.load().alarms)
    }

    /// The members' published attributes and the cluster version.
    pub fn members(&self) -> Arc<Members> {
        Arc::clone(&self.shared.published.load().members)
    }

    /// The simple auth tokens, which are updated as Raft entries are applied.
    #[cfg(any(test, feature = "testing"))]
    pub fn tokens(&self) -> Arc<crate::logins::SimpleTokens> {
        Arc::clone(&self.shared.tokens)
    }

    pub fn auth(&self) -> Arc<Auth> {
        Arc::clone(&self.shared.published.load().auth)
    }

    /// Subscribes to changes of permissions. Each is announced before the events of later writes.
    pub fn auth_changes(&self) -> watch::Receiver<()> {
        self.shared.auth_changes.subscribe()
    }

    pub fn is_auth_enabled(&self) -> bool {
        self.shared.published.load().auth.is_enabled()
    }

    /// Checks a caller's permissions against the current users and roles. Proposed requests are
    /// checked again during apply.
    pub fn authorize(&self, caller: &Caller, demand: Demand<'_>) -> Result<(), ApplyError> {
        let state = self.shared.published.load();
        authorize(&state.auth, &self.shared.leases, caller, demand)
    }

    /// Like [`Self::authorize`], and returns the version of the auth store that granted the access.
    pub fn auth_for(&self, caller: &Caller, demand: Demand<'_>) -> Result<Arc<Auth>, ApplyError> {
        let state = self.shared.published.load();
        authorize(&state.auth, &self.shared.leases, caller, demand)?;
        Ok(Arc::clone(&state.auth))
    }

    /// May block on a slow disk.
    pub fn sizes(&self) -> Sizes {
        self.sizes_by(Engine::disk_bytes)
    }

    /// Like [`Self::sizes`], but never blocks, so `allocated` may be some seconds old.
    pub fn known_sizes(&self) -> Sizes {
        self.sizes_by(Engine::known_disk_bytes)
    }

    fn sizes_by(&self, disk_bytes: fn(&Engine) -> u64) -> Sizes {
        let state = self.shared.published.load();
        let in_use = state.live;
        // Data still in memtables has no disk space yet, so report at least the size in use.
        let allocated = disk_bytes(&state.records.engine).max(in_use);
        let each = state.records.engine.cipher().map_or(0, |_| Cipher::OVERHEAD as u64);
        Sizes { allocated, in_use, freed: state.freed, overhead: each * state.root.revisions() }
    }

    /// Whether records dropped by a compaction or a v2 history trim are still to be deleted.
    pub fn is_compacting(&self) -> bool {
        let state = self.shared.published.load();
        state.compacting || state.v2_trim.is_unfinished()
    }

    /// Whether the state database is being defragmented.
    pub fn is_defragmenting(&self) -> bool {
        self.shared.published.load().records.engine.is_merging()
    }

    /// Reclaims the disk space of deleted records. Blocks for seconds per gigabyte of live data;
    /// requests continue, compaction deletions wait.
    pub fn defragment(&self) -> Result<(), StateError> {
        let records = Arc::clone(&self.shared.published.load().records);
        Ok(records.engine.merge(Space::Records)?)
    }

    /// Duration of the current write of the state to disk; zero if none is in progress.
    pub fn at_work(&self) -> Duration {
        self.shared.published.load().records.engine.at_work()
    }

    /// The space quota in bytes; `u64::MAX` if there is none.
    pub fn quota(&self) -> u64 {
        self.shared.quota
    }

    /// Bytes that count against the quota.
    pub fn quota_used(&self) -> u64 {
        quota::used(self.shared.published.load().live, self.shared.leases.len())
    }

    /// Whether a request currently fits in the quota, ignoring alarms.
    pub fn has_room(&self, op: &Op) -> bool {
        match quota::cost(op) {
            0 => true,
            cost => self.quota_used().saturating_add(cost) < self.shared.quota,
        }
    }
}
