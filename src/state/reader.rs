//! Everything that only looks: ranges, read-only transactions, history, leases, sizes, hashes.

mod created;
mod hash;
mod history;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::broadcast;

use super::alarm::Alarms;
use super::apply::check_permission::{Demand, authorize};
use super::auth::{Auth, Caller};
use super::deferred_reads;
use super::deferred_reads::DeferredRead;
use super::error::{ApplyError, ReadError, StateError};
use super::lease::{Lease, LeaseEvent, Leases};
use super::membership::Members;
use super::metrics::{Disk, Work};
use super::mvcc::read::{self, Meter};
use super::mvcc::recent_events::Recent;
use super::mvcc::record::{Fetch, Records};
use super::outcome::Response;
use super::published::{Published, Shared};
use super::rolling_hash::AppliedHash;
use super::{apply, quota};
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use crate::proto::internal::request::Op;
use crate::proto::mvccpb::KeyValue;
use crate::storage::engine::Space;
use crate::types::clock::Clock;
use crate::types::ids::LeaseId;
use crate::types::range::KeyRange;
use crate::types::revision::Revision;

pub use super::mvcc::read::RangeAnswer;
pub use hash::{Hash, hash_history};
pub use history::{Limits, Page};
pub use stream::RangeStream;

/// How much room the state takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// Bytes on disk.
    pub allocated: u64,
    /// Bytes of live records, history since the last compaction included; what the quota counts.
    pub in_use: u64,
    /// Bytes of all records that were ever deleted.
    pub freed: u64,
}

/// The readers' side of the state machine. Clones share it; no call makes apply wait.
#[derive(Clone)]
pub struct Reader {
    shared: Arc<Shared>,
}

impl Reader {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// The present records, and who counts how long they are kept.
    pub(super) fn records(&self) -> (Arc<Records>, Disk) {
        let records = Arc::clone(&self.shared.published.load().records);
        (records, self.shared.metrics.disk.clone())
    }

    /// Runs a read on the newest state; again when a compaction took records away under it.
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

    /// Answers a range request from the newest state applied here. The header carries the revision
    /// of that state and nothing else.
    ///
    /// # Errors
    /// The revision is compacted or in the future, a sort option is unknown, the store failed.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, ReadError> {
        self.range_within(request, usize::MAX)
    }

    /// As [`Self::range`], with a bound on the bytes held for it.
    ///
    /// # Errors
    /// Besides, [`ReadError::TooLarge`].
    pub fn range_within(
        &self,
        request: &RangeRequest,
        limit: usize,
    ) -> Result<RangeResponse, ReadError> {
        self.counted(|| {
            let meter = Meter::new(limit);
            self.read(|state| read::range(state.view(), &*state.records, request, &meter))
        })
    }

    /// As [`Self::range`], with a bound on the bytes held for it, and with the keys as they are stored where
    /// they need no decoding.
    ///
    /// # Errors
    /// Besides, [`ReadError::TooLarge`].
    pub fn range_stored(
        &self,
        request: &RangeRequest,
        limit: usize,
    ) -> Result<RangeAnswer, ReadError> {
        self.counted(|| {
            self.read(|state| {
                read::range_stored(state.view(), &*state.records, request, &Meter::new(limit))
            })
        })
    }

    /// Counts the range of a request. One that had too little room is asked for again.
    fn counted<T>(&self, read: impl FnOnce() -> Result<T, ReadError>) -> Result<T, ReadError> {
        let begun = Clock.now();
        let answer = read();
        if !matches!(answer, Err(ReadError::TooLarge(_))) {
            self.shared.metrics.range(answer.is_ok(), Clock.now() - begun);
        }
        answer
    }

    /// How many keys of a range there are now.
    pub fn count(&self, range: &KeyRange) -> u64 {
        self.shared.published.load().root.count(range)
    }

    /// Answers a range request in pieces of about `piece_bytes` that belong to one revision.
    ///
    /// # Errors
    /// As [`Self::range`].
    pub fn range_stream(
        &self,
        request: RangeRequest,
        piece_bytes: usize,
    ) -> Result<RangeStream, ReadError> {
        self.shared.metrics.read(Work { ranges: 1, ..Work::default() });
        RangeStream::new(Arc::clone(&self.shared), request, piece_bytes)
    }

    /// Answers a transaction that only ranges, with a bound on the bytes held for it. The outer header
    /// carries the revision.
    ///
    /// # Errors
    /// As [`Self::range_stored`], or the transaction holds an operation other than a range.
    pub fn txn_readonly(
        &self,
        request: &TxnRequest,
        limit: usize,
    ) -> Result<TxnResponse, ReadError> {
        let (response, work) = self.read(|state| {
            apply::read_only(state.view(), &*state.records, request, &Meter::new(limit))
        })?;
        self.shared.metrics.read(work);
        Ok(response)
    }

    /// The reply to a request that was applied here, with its late parts, as the state was then.
    ///
    /// # Errors
    /// [`ReadError::TooLarge`] as [`Self::range_stored`]; [`ReadError::Compacted`] if a compaction
    /// since then took something the reply should hold.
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

    /// The newest revision; 1 for an empty store.
    pub fn revision(&self) -> i64 {
        self.shared.published.load().revision
    }

    /// The compacted revision, -1 for none.
    pub fn compacted(&self) -> i64 {
        self.shared.published.load().compacted
    }

    /// The revision up to which the history of API version 2 is trimmed, zero for none. Reads and watches below it
    /// are not refused, and lack what was overwritten or deleted of those keys by then.
    pub fn v2_trimmed(&self) -> i64 {
        self.shared.published.load().v2_trim.revision
    }

    /// Whether an error is about a record that a trim may have deleted.
    fn is_trimmed(&self, error: &StateError) -> bool {
        matches!(error, StateError::MissingRecord(at) if at.main < self.v2_trimmed())
    }

    /// The index of the newest log entry whose effects can be read.
    pub fn applied_index(&self) -> u64 {
        self.shared.published.load().applied
    }

    /// The hash over everything applied so far, with the entry it stands at: both of the same moment.
    pub fn applied_hash(&self) -> AppliedHash {
        self.shared.published.load().hash
    }

    /// The hash over everything applied up to an entry; `None` if that is not among the newest ones,
    /// of which some thousand are remembered.
    pub fn applied_hash_at(&self, applied: u64) -> Option<AppliedHash> {
        self.shared.recent_hashes.at(applied)
    }

    /// The oldest entry for which [`Self::applied_hash_at`] knows the hash.
    pub fn oldest_applied_hash(&self) -> u64 {
        self.shared.recent_hashes.oldest()
    }

    /// How many keys are live, and how many records the index refers to.
    pub fn key_counts(&self) -> (u64, u64) {
        let state = self.shared.published.load();
        (state.root.len(), state.root.revisions())
    }

    /// The newest revisions with their events, and signals for new ones and for compactions.
    pub fn events(&self) -> &Recent {
        &self.shared.recent
    }

    /// Changes to keys of `range` at main revisions `from` to `to`, both included, read from the
    /// records; ends early when `limits` are reached, never inside a revision.
    ///
    /// # Errors
    /// `from` is below the compacted revision, or the store failed.
    pub fn history(
        &self,
        range: &KeyRange,
        from: i64,
        to: i64,
        limits: Limits,
    ) -> Result<Page, ReadError> {
        history::page(&self.shared, range, from..=to, limits)
    }

    /// The value of a key right before main revision `modified`; `None` if it had none, or if that
    /// is compacted.
    ///
    /// # Errors
    /// The store failed.
    pub fn prev_kv(&self, key: &[u8], modified: i64) -> Result<Option<KeyValue>, ReadError> {
        self.read(|state| {
            if modified - 1 < state.compacted {
                return Ok(None);
            }
            read::get_at(state.view(), &*state.records, key, modified - 1)
        })
    }

    /// As [`Self::prev_kv`] when the record is known from
    /// [`RevisionEvents::prev`](super::mvcc::recent_events::RevisionEvents::prev): spares the search.
    ///
    /// # Errors
    /// The store failed.
    pub fn prev_record(&self, at: Revision, modified: i64) -> Result<Option<KeyValue>, ReadError> {
        self.read(|state| {
            if modified - 1 < state.compacted {
                return Ok(None);
            }
            match state.records.fetch_kv(at) {
                Err(error) if self.is_trimmed(&error) => Ok(None),
                fetched => Ok(Some(fetched?)),
            }
        })
    }

    /// The hash over all records up to a revision, zero for the current one; equal on members with
    /// equal histories and compactions, and equal to etcd's.
    ///
    /// # Errors
    /// The revision is compacted or in the future, or the store failed. Reads everything: call it
    /// where blocking is allowed.
    pub fn hash_kv(&self, revision: i64) -> Result<Hash, ReadError> {
        let begun = Clock.now();
        let hash = hash::hash_kv(&self.shared, revision)?;
        self.shared.metrics.hashed_revision(Clock.now() - begun);
        Ok(hash)
    }

    /// As [`Self::hash_kv`], for clients: a compaction at the very revision they named changes no number that they
    /// were told.
    ///
    /// # Errors
    /// As [`Self::hash_kv`].
    pub fn tell_hash(&self, revision: i64) -> Result<Hash, ReadError> {
        let state = self.shared.published.load();
        let told = self.shared.told.at(revision).filter(|_| revision == state.compacted);
        if let Some(hash) = told {
            return Ok(Hash { current: state.revision, ..hash });
        }
        let hash = self.hash_kv(revision)?;
        if revision > 0 && hash.compacted < revision {
            self.shared.told.note(hash);
        }
        Ok(hash)
    }

    /// A hash over everything there is of keys, equal on members that hold the same; not equal to etcd's, which is one
    /// over its database file.
    ///
    /// # Errors
    /// The store failed. As [`Self::hash_kv`] it reads everything.
    pub fn hash(&self) -> Result<Hash, ReadError> {
        let begun = Clock.now();
        let hash = hash::hash_kv(&self.shared, 0)?;
        self.shared.metrics.hashed(Clock.now() - begun);
        Ok(hash)
    }

    /// All leases, ascending by id.
    pub fn leases(&self) -> Vec<Lease> {
        self.shared.leases.list()
    }

    /// A lease without its keys.
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.shared.leases.get(id)
    }

    /// The keys that hang on a lease, ascending.
    pub fn lease_keys(&self, id: LeaseId) -> Vec<Bytes> {
        self.shared.leases.keys(id)
    }

    /// The lease table itself.
    pub fn lease_table(&self) -> &Leases {
        &self.shared.leases
    }

    /// Grants, revocations and checkpoints from now on, in apply order. A receiver that falls
    /// behind is told so and reads [`Self::leases`] anew.
    pub fn lease_events(&self) -> broadcast::Receiver<LeaseEvent> {
        self.shared.lease_events.subscribe()
    }

    /// The active alarms.
    pub fn alarms(&self) -> Arc<Alarms> {
        Arc::clone(&self.shared.published.load().alarms)
    }

    /// What members published about themselves, and the cluster version.
    pub fn members(&self) -> Arc<Members> {
        Arc::clone(&self.shared.published.load().members)
    }

    /// What is told of tokens.
    #[cfg(test)]
    pub(crate) fn tokens(&self) -> Arc<crate::tokens::SimpleTokens> {
        Arc::clone(&self.shared.tokens)
    }

    /// Users and roles.
    pub fn auth(&self) -> Arc<Auth> {
        Arc::clone(&self.shared.published.load().auth)
    }

    /// Whether authentication is enabled.
    pub fn is_auth_enabled(&self) -> bool {
        self.shared.published.load().auth.is_enabled()
    }

    /// Whether a caller may do all of what it wants to, by the users and roles of this moment. What is
    /// proposed is judged again when it is applied.
    ///
    /// # Errors
    /// Why not.
    pub fn authorize(&self, caller: &Caller, demand: Demand<'_>) -> Result<(), ApplyError> {
        let state = self.shared.published.load();
        authorize(&state.auth, &self.shared.leases, caller, demand)
    }

    /// The users and roles, for a caller who by them may do what it wants to.
    ///
    /// # Errors
    /// As [`Self::authorize`].
    pub fn auth_for(&self, caller: &Caller, demand: Demand<'_>) -> Result<Arc<Auth>, ApplyError> {
        let state = self.shared.published.load();
        authorize(&state.auth, &self.shared.leases, caller, demand)?;
        Ok(Arc::clone(&state.auth))
    }

    /// How much room the state takes.
    pub fn sizes(&self) -> Sizes {
        let state = self.shared.published.load();
        let in_use = state.live;
        // What is still in memory has its place on disk assigned only when it is written there.
        let allocated = state.records.engine.disk_bytes().max(in_use);
        Sizes { allocated, in_use, freed: state.freed }
    }

    /// Whether records that a compaction or a trim has dropped are still to be deleted.
    pub fn is_compacting(&self) -> bool {
        let state = self.shared.published.load();
        state.compacting || state.v2_trim.is_unfinished()
    }

    /// Whether the disk is being defragmented.
    pub fn is_defragmenting(&self) -> bool {
        self.shared.published.load().records.engine.is_merging()
    }

    /// Has the disk space of deleted records given back. Blocks for seconds for each gigabyte that is kept; requests go
    /// on, deletions wait.
    ///
    /// # Errors
    /// The store failed: the process must stop.
    pub fn defragment(&self) -> Result<(), StateError> {
        let records = Arc::clone(&self.shared.published.load().records);
        Ok(records.engine.merge(Space::Records)?)
    }

    /// How long writing the state to the disk has taken, if it is being written; else zero.
    pub fn at_work(&self) -> Duration {
        self.shared.published.load().records.engine.at_work()
    }

    /// The space quota in bytes; the largest number when there is none.
    pub fn quota(&self) -> u64 {
        self.shared.quota
    }

    /// Bytes that count against the quota.
    pub fn quota_used(&self) -> u64 {
        quota::used(self.shared.published.load().live, self.shared.leases.len())
    }

    /// Whether the quota has room for a request right now; alarms apart.
    pub fn has_room(&self, op: &Op) -> bool {
        match quota::cost(op) {
            0 => true,
            cost => self.quota_used().saturating_add(cost) < self.shared.quota,
        }
    }
}
