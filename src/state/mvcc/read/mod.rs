//! Range requests: key selection, filters, sorting, limits and counts.

mod encoded_kvs;
mod page_counts;
pub(crate) mod sizes;

use std::ops::ControlFlow;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

use super::index::{KeyMeta, Root};
use super::record::{Fetch, Records, decode};
use crate::error::ReadError;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;
use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use etcd_proto::mvccpb::KeyValue;

pub use encoded_kvs::EncodedKvs;
pub(crate) use page_counts::PageCounts;

/// A consistent read view of the MVCC store.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) root: &'a Root,
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
}

impl View<'_> {
    /// Resolves a requested revision, where zero or less means the current one. Fails for a future
    /// or compacted revision.
    pub(crate) fn resolve(&self, requested: i64) -> Result<i64, ReadError> {
        if requested > self.revision {
            return Err(ReadError::FutureRevision);
        }
        let rev = if requested <= 0 { self.revision } else { requested };
        if rev < self.compacted { Err(ReadError::Compacted) } else { Ok(rev) }
    }
}

/// The memory budget of one read, covering index results and fetched records.
pub(crate) struct ByteBudget {
    limit: usize,
    left: AtomicUsize,
}

/// Overhead per matching key in the result vectors, besides the key and value bytes.
const KEY_BYTES: usize = size_of::<Found>() + size_of::<KeyValue>();

impl ByteBudget {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, left: AtomicUsize::new(limit) }
    }

    /// Charges `bytes` to the read's memory budget, or fails with [`ReadError::TooLarge`].
    pub(crate) fn take(&self, bytes: usize) -> Result<(), ReadError> {
        let taken = self.left.try_update(Relaxed, Relaxed, |left| left.checked_sub(bytes));
        taken.map(drop).map_err(|_| ReadError::TooLarge(self.limit))
    }

    /// Fails unless reads of these sizes would fit together. Charges nothing.
    pub(crate) fn check(&self, sizes: impl IntoIterator<Item = usize>) -> Result<(), ReadError> {
        let left = sizes.into_iter().try_fold(self.left.load(Relaxed), usize::checked_sub);
        left.map(drop).ok_or(ReadError::TooLarge(self.limit))
    }

    fn give_back(&self, bytes: usize) {
        self.left.fetch_add(bytes, Relaxed);
    }

    /// Charges the size of a key and its value to the read's memory budget.
    pub(crate) fn take_kv(&self, kv: KeyValue) -> Result<KeyValue, ReadError> {
        self.take(kv.key.len() + kv.value.len())?;
        Ok(kv)
    }
}

/// Records fetched at a time for a range at an old revision, where filters may discard any of them.
const PAGE: usize = 1024;
/// A sorted range with a limit gathers at least twice this many keys between two sorts.
const MIN_SORTED: usize = 64;

/// A response header with only the revision set; the API layer fills in the rest.
pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}

/// A range response whose key-value pairs are in one of its three fields.
#[derive(Debug, Default)]
pub struct RangeResult {
    pub response: RangeResponse,
    /// Keys as stored, each an encoded `mvccpb.KeyValue` that can be sent without decoding.
    pub records: Vec<Bytes>,
    /// Keys without values, encoded from the index.
    pub encoded: EncodedKvs,
}

/// Like [`range`], but builds no `KeyValue` if the request needs nothing from inside the records.
pub(crate) fn range_stored(
    view: View<'_>,
    records: &Records,
    counts: Option<&PageCounts>,
    request: &RangeRequest,
    budget: &ByteBudget,
) -> Result<RangeResult, ReadError> {
    let plan = Plan { counts, ..Plan::new(request, budget)? };
    let rev = view.resolve(request.revision)?;
    if !request.range_end.is_empty() {
        budget.check([sizes::min_range(view, request)])?;
    }
    let is_current = rev == view.revision;
    let by_key = plan.target == SortTarget::Key;
    let mut result = RangeResult::default();
    let response = &mut result.response;
    response.header = header(view.revision);
    let mut at = Vec::new();
    if request.count_only || plan.target == SortTarget::Value {
        *response = plan.run(view, records)?;
    } else if request.keys_only && is_current && by_key {
        result.encoded = plan.encode_keys(view.root, response)?;
    } else if !request.keys_only && is_current {
        at = revisions(plan.choose(view.root, response)?);
    } else if !request.keys_only && by_key && !has_filters(request) {
        at = plan.locate(view.root, rev, response)?;
        response.more = plan.cut(&mut at);
        budget.take(at.len() * KEY_BYTES)?;
    } else {
        *response = plan.run(view, records)?;
    }
    if let Some(counts) = counts.filter(|_| is_current && by_key && response.more) {
        counts.note(&plan.range, rev, response.count.cast_unsigned());
    }
    let accept = |_, record: Bytes| budget.take(record.len()).map(|()| Some(record));
    result.records = records.fetch_each(&at, &accept)?;
    Ok(result)
}

/// Runs a range request. The header carries the view's revision, not the requested one. Fails with
/// [`ReadError::TooLarge`] if the budget runs out.
pub(crate) fn range(
    view: View<'_>,
    source: &impl Fetch,
    request: &RangeRequest,
    budget: &ByteBudget,
) -> Result<RangeResponse, ReadError> {
    Plan::new(request, budget)?.run(view, source)
}

/// How many keys of the range existed at revision `rev`.
pub(crate) fn count(view: View<'_>, range: &KeyRange, rev: i64) -> i64 {
    let count =
        if rev == view.revision { view.root.count(range) } else { view.root.count_at(range, rev) };
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// A key that matched a range at the current revision, with its index metadata.
struct Found {
    meta: KeyMeta,
    /// The key's bytes; set only if the range response is built from the index alone.
    key: Bytes,
}

/// A validated range request with its sort order and limit resolved.
struct Plan<'a> {
    request: &'a RangeRequest,
    range: KeyRange,
    target: SortTarget,
    descending: bool,
    limit: Option<usize>,
    /// Number of keys after which the scan can stop: the limit plus one, if scan order decides
    /// which keys the limit keeps.
    enough: usize,
    budget: &'a ByteBudget,
    counts: Option<&'a PageCounts>,
}

impl<'a> Plan<'a> {
    fn new(request: &'a RangeRequest, budget: &'a ByteBudget) -> Result<Self, ReadError> {
        let target = SortTarget::try_from(request.sort_target);
        let order = SortOrder::try_from(request.sort_order);
        let (Ok(target), Ok(order)) = (target, order) else {
            return Err(ReadError::InvalidSortOption);
        };
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        // Without a sort order, etcd applies the limit before sorting by the target, so the
        // response is the first keys, sorted.
        let by_key = target == SortTarget::Key;
        let cut_first = by_key || (order == SortOrder::None && !has_filters(request));
        let enough =
            limit.filter(|_| cut_first).map_or(usize::MAX, |limit| limit.saturating_add(1));
        Ok(Self {
            request,
            range: KeyRange::new(request.key.clone(), request.range_end.clone()),
            target,
            descending: order == SortOrder::Descend,
            limit,
            enough,
            budget,
            counts: None,
        })
    }

    fn run(&self, view: View<'_>, source: &impl Fetch) -> Result<RangeResponse, ReadError> {
        let rev = view.resolve(self.request.revision)?;
        let mut response = RangeResponse { header: header(view.revision), ..Default::default() };
        if self.request.count_only {
            response.count = count(view, &self.range, rev);
            return Ok(response);
        }
        if rev == view.revision {
            self.current(view.root, source, &mut response)?;
        } else {
            self.historic(view.root, rev, source, &mut response)?;
        }
        response.more |= self.cut(&mut response.kvs);
        Ok(response)
    }

    /// Applies the limit, and returns whether that removed anything.
    fn cut<T>(&self, items: &mut Vec<T>) -> bool {
        let Some(limit) = self.limit.filter(|limit| items.len() > *limit) else { return false };
        let is_mostly_cut = items.len() / 2 > limit;
        items.truncate(limit);
        // The vector lives until the response is sent, when only its contents are accounted for.
        if is_mostly_cut {
            items.shrink_to_fit();
        }
        true
    }

    /// Encodes the keys at the current revision in key order, and sets `count` and `more`.
    fn encode_keys(
        &self,
        root: &Root,
        response: &mut RangeResponse,
    ) -> Result<EncodedKvs, ReadError> {
        let mut encoded = EncodedKvs::default();
        let mut left = self.limit.unwrap_or(usize::MAX);
        response.count = self.scan(root, |key, meta| {
            if left == 0 {
                response.more = true;
                return Ok(());
            }
            left -= 1;
            self.budget.take(encoded.push_key(key, meta))
        })?;
        Ok(encoded)
    }

    /// Reads a range at the current revision: the index selects the keys, and storage supplies only
    /// the values.
    fn current(
        &self,
        root: &Root,
        source: &impl Fetch,
        response: &mut RangeResponse,
    ) -> Result<(), ReadError> {
        let found = self.choose(root, response)?;
        response.kvs = if self.is_from_index() {
            found.into_iter().map(Found::into_kv).collect()
        } else {
            source.fetch_each(&revisions(found), &|at, record| {
                self.budget.take_kv(decode(at, record)?).map(Some)
            })?
        };
        if self.target == SortTarget::Value {
            self.sort(&mut response.kvs, |kv| kv.value.clone());
            self.strip(&mut response.kvs);
        }
        Ok(())
    }

    /// Whether the response can be built without reading any record.
    fn is_from_index(&self) -> bool {
        self.request.keys_only && self.target != SortTarget::Value
    }

    /// Selects and sorts the keys at the current revision and sets `count` and `more`. Sorting by
    /// value is left to the caller.
    fn choose(&self, root: &Root, response: &mut RangeResponse) -> Result<Vec<Found>, ReadError> {
        let mut found = Vec::new();
        let with_keys = self.is_from_index();
        response.count = self.scan(root, |key, meta| {
            let key = if with_keys { Bytes::copy_from_slice(key) } else { Bytes::new() };
            self.budget.take(KEY_BYTES + key.len())?;
            found.push(Found { meta, key });
            // Cut as the scan proceeds, so that memory follows the limit and not the range.
            if self.limit.is_some_and(|limit| found.len() / 2 > limit.max(MIN_SORTED)) {
                response.more |= self.keep_best(&mut found);
            }
            Ok(())
        })?;
        response.more |= self.keep_best(&mut found);
        Ok(found)
    }

    /// Sorts and applies the limit, unless that needs values. Returns whether it removed any key.
    fn keep_best(&self, found: &mut Vec<Found>) -> bool {
        match self.target {
            SortTarget::Key => {}
            SortTarget::Value => return false,
            SortTarget::Version => self.sort(found, |one| one.meta.version),
            SortTarget::Create => self.sort(found, |one| one.meta.create),
            SortTarget::Mod => self.sort(found, |one| one.meta.modified.main),
        }
        let removed = found.iter().skip(self.limit.unwrap_or(usize::MAX));
        self.budget.give_back(removed.map(|one| KEY_BYTES + one.key.len()).sum());
        self.cut(found)
    }

    /// Passes the keys that pass a range's revision filters to `take`, until there are enough.
    /// Returns the count without filters and limit.
    fn scan(
        &self,
        root: &Root,
        mut take: impl FnMut(&[u8], KeyMeta) -> Result<(), ReadError>,
    ) -> Result<i64, ReadError> {
        let mut seen = 0;
        let mut found = 0;
        let mut stopped = false;
        let mut fits = Ok(());
        let visit = |key: &[u8], meta: KeyMeta| {
            seen += 1;
            if self.passes(meta.modified.main, meta.create) {
                if let Err(error) = take(key, meta) {
                    fits = Err(error);
                }
                found += 1;
            }
            stopped = found >= self.enough;
            if stopped || fits.is_err() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        if self.descending && self.target == SortTarget::Key {
            root.for_each_rev(&self.range, visit);
        } else {
            root.for_each(&self.range, visit);
        }
        fits?;
        let single = matches!(self.range, KeyRange::Single(_));
        if stopped && !single {
            seen = i64::try_from(root.count(&self.range)).unwrap_or(i64::MAX);
        }
        Ok(seen)
    }

    /// Finds the records of a range at an old revision, ordered by key, and sets `count`.
    fn locate(
        &self,
        root: &Root,
        rev: i64,
        response: &mut RangeResponse,
    ) -> Result<Vec<Revision>, ReadError> {
        // The scan can stop at the limit unless a filter or the sort order may prefer later keys.
        let first = !self.descending && !has_filters(self.request);
        let max = if first { self.enough } else { usize::MAX };
        let mut at = Vec::new();
        let mut fits = Ok(());
        root.for_each_at(&self.range, rev, |_, revision| {
            at.push(revision);
            fits = self.budget.take(size_of::<Revision>());
            let more = fits.is_ok() && at.len() < max;
            if more { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        fits?;
        let count = match self.counts {
            _ if at.len() < max => at.len() as u64,
            Some(counts) => counts.count_at(root, &self.range, rev),
            None => root.count_at(&self.range, rev),
        };
        response.count = i64::try_from(count).unwrap_or(i64::MAX);
        if self.descending && self.target == SortTarget::Key {
            at.reverse();
        }
        Ok(at)
    }

    /// Reads a range at an old revision: the index only locates the records, which filters and
    /// sorting then need.
    fn historic(
        &self,
        root: &Root,
        rev: i64,
        source: &impl Fetch,
        response: &mut RangeResponse,
    ) -> Result<(), ReadError> {
        let at = self.locate(root, rev, response)?;
        for page in at.chunks(self.enough.clamp(1, PAGE)) {
            response
                .kvs
                .extend(source.fetch_each(page, &|at, record| self.keep(decode(at, record)?))?);
            if response.kvs.len() >= self.enough {
                break;
            }
        }
        response.kvs.truncate(self.enough);
        match self.target {
            SortTarget::Key => {}
            SortTarget::Version => self.sort(&mut response.kvs, |kv| kv.version),
            SortTarget::Create => self.sort(&mut response.kvs, |kv| kv.create_revision),
            SortTarget::Mod => self.sort(&mut response.kvs, |kv| kv.mod_revision),
            SortTarget::Value => self.sort(&mut response.kvs, |kv| kv.value.clone()),
        }
        self.strip(&mut response.kvs);
        Ok(())
    }

    /// Returns the key if it passes the revision filters, charging it to the budget.
    fn keep(&self, kv: KeyValue) -> Result<Option<KeyValue>, ReadError> {
        if !self.passes(kv.mod_revision, kv.create_revision) {
            return Ok(None);
        }
        let kv = if self.is_from_index() { without_value(&kv) } else { kv };
        self.budget.take(KEY_BYTES)?;
        self.budget.take_kv(kv).map(Some)
    }

    fn passes(&self, modified: i64, created: i64) -> bool {
        let request = self.request;
        let within = |value: i64, min: i64, max: i64| {
            (min == 0 || value >= min) && (max == 0 || value <= max)
        };
        within(modified, request.min_mod_revision, request.max_mod_revision)
            && within(created, request.min_create_revision, request.max_create_revision)
    }

    /// Sorts by the field that `of` returns. The sort is stable; etcd promises no order for ties.
    fn sort<T, K: Ord>(&self, items: &mut [T], of: impl Fn(&T) -> K) {
        if self.descending {
            items.sort_by_cached_key(|one| std::cmp::Reverse(of(one)));
        } else {
            items.sort_by_cached_key(of);
        }
    }

    fn strip(&self, kvs: &mut [KeyValue]) {
        if self.request.keys_only {
            kvs.iter_mut().for_each(|kv| *kv = without_value(kv));
        }
    }
}

impl Found {
    fn into_kv(self) -> KeyValue {
        KeyValue {
            key: self.key,
            create_revision: self.meta.create,
            mod_revision: self.meta.modified.main,
            version: self.meta.version,
            value: Bytes::new(),
            lease: self.meta.lease,
        }
    }
}

/// The key is copied, because a slice of the record would keep the value in memory.
pub(crate) fn without_value(kv: &KeyValue) -> KeyValue {
    KeyValue { key: Bytes::copy_from_slice(&kv.key), value: Bytes::new(), ..*kv }
}

fn revisions(found: Vec<Found>) -> Vec<Revision> {
    found.into_iter().map(|one| one.meta.modified).collect()
}

/// Whether a range request bounds the mod or create revision of the keys it returns.
pub fn has_filters(request: &RangeRequest) -> bool {
    [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ]
    .iter()
    .any(|bound| *bound != 0)
}

/// The key's value at a revision of the view; `None` if it did not exist then.
pub(crate) fn get_at(
    view: View<'_>,
    source: &impl Fetch,
    key: &[u8],
    rev: i64,
) -> Result<Option<KeyValue>, ReadError> {
    let at: Option<Revision> = view.root.get_at(key, rev);
    Ok(at.map(|at| source.fetch_kv(at)).transpose()?)
}

/// Validates a range before its transaction executes. As in etcd, revision zero is the current one,
/// but a negative revision is compared with the compacted revision like any other.
pub(crate) fn check_in_txn(view: View<'_>, request: &RangeRequest) -> Result<(), ReadError> {
    Plan::new(request, &ByteBudget::new(0))?;
    match request.revision {
        0 => Ok(()),
        requested if requested > view.revision => Err(ReadError::FutureRevision),
        requested if requested < view.compacted => Err(ReadError::Compacted),
        _ => Ok(()),
    }
}
