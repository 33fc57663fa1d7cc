//! Stateless validation of KV requests before they are proposed, as in etcd's `v3rpc/key.go`.

use std::collections::{BTreeMap, HashSet};

use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    #[error("a key is empty")]
    EmptyKey,
    #[error("an operation of the transaction is empty")]
    EmptyOperation,
    #[error("a put request that sets ignore_value must not include a value")]
    ValueProvided,
    #[error("a put request that sets ignore_lease must not include a lease")]
    LeaseProvided,
    #[error("the transaction has too many operations")]
    TooManyOps,
    #[error("a branch of the transaction writes a key twice")]
    DuplicateKey,
    #[error("the range request has an invalid sort order or sort target")]
    InvalidSortOption,
}

pub fn range(request: &RangeRequest) -> Result<(), CheckError> {
    key(&request.key)?;
    let known = SortOrder::try_from(request.sort_order).is_ok()
        && SortTarget::try_from(request.sort_target).is_ok();
    if known { Ok(()) } else { Err(CheckError::InvalidSortOption) }
}

pub fn put(request: &PutRequest) -> Result<(), CheckError> {
    key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(CheckError::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(CheckError::LeaseProvided);
    }
    Ok(())
}

pub fn delete_range(request: &DeleteRangeRequest) -> Result<(), CheckError> {
    key(&request.key)
}

/// Validates a transaction and those nested in it. Errors come in etcd's order: each operation,
/// then duplicate keys in the success branch, then in the failure branch.
pub fn txn(request: &TxnRequest, max_ops: usize) -> Result<(), CheckError> {
    operations(request, max_ops)?;
    Writes::of(&request.success)?;
    Writes::of(&request.failure)?;
    Ok(())
}

fn key(key: &[u8]) -> Result<(), CheckError> {
    if key.is_empty() { Err(CheckError::EmptyKey) } else { Ok(()) }
}

/// Checks a transaction against `budget`, its max number of operations. Each nested transaction may
/// have as many as the outer one leaves, whatever its siblings use.
fn operations(request: &TxnRequest, budget: usize) -> Result<(), CheckError> {
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = budget.checked_sub(longest).ok_or(CheckError::TooManyOps)?;
    request.compare.iter().try_for_each(|compare| key(&compare.key))?;
    request.success.iter().chain(&request.failure).try_for_each(|op| match &op.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => delete_range(request),
        Some(Request::RequestTxn(request)) => operations(request, left),
        None => Err(CheckError::EmptyOperation),
    })
}

/// The keys that a transaction branch puts and the intervals that it deletes.
///
/// A key may not be put twice, nor both put and deleted. etcd checks a branch in three passes that
/// miss two cases: a deletion without an upper bound, and a nested put before a sibling's nested
/// deletion. Clients may rely on them, so they stay allowed.
#[derive(Default)]
struct Writes<'a> {
    puts: HashSet<&'a [u8]>,
    deleted: Deleted<'a>,
}

impl<'a> Writes<'a> {
    fn of(branch: &'a [RequestOp]) -> Result<Self, CheckError> {
        let mut writes = Self::default();
        for op in branch {
            if let Some(Request::RequestDeleteRange(request)) = &op.request {
                writes.deleted.add(&request.key, &request.range_end);
            }
        }
        for op in branch {
            if let Some(Request::RequestTxn(request)) = &op.request {
                writes.take_in(Self::of(&request.success)?, Self::of(&request.failure)?)?;
            }
        }
        for op in branch {
            if let Some(Request::RequestPut(request)) = &op.request {
                writes.put(&request.key)?;
            }
        }
        Ok(writes)
    }

    fn put(&mut self, key: &'a [u8]) -> Result<(), CheckError> {
        if self.deleted.holds(key) || !self.puts.insert(key) {
            return Err(CheckError::DuplicateKey);
        }
        Ok(())
    }

    /// Adds the branches of a nested transaction. Only one of the two runs, so they may write the
    /// same key.
    fn take_in(&mut self, success: Self, failure: Self) -> Result<(), CheckError> {
        let only_in_failure = failure.puts.difference(&success.puts).copied().collect::<Vec<_>>();
        for key in success.puts.iter().copied().chain(only_in_failure) {
            self.put(key)?;
        }
        self.deleted.add_all(success.deleted);
        self.deleted.add_all(failure.deleted);
        Ok(())
    }
}

/// The keys and intervals that a transaction deletes. Intervals stay disjoint for fast lookups.
#[derive(Default)]
struct Deleted<'a> {
    keys: HashSet<&'a [u8]>,
    /// Maps the start of an interval to its exclusive end.
    spans: BTreeMap<&'a [u8], &'a [u8]>,
}

impl<'a> Deleted<'a> {
    fn add(&mut self, key: &'a [u8], range_end: &'a [u8]) {
        if range_end.is_empty() {
            self.keys.insert(key);
        } else if key < range_end {
            self.add_span(key, range_end);
        }
    }

    fn add_span(&mut self, mut start: &'a [u8], mut end: &'a [u8]) {
        while let Some((&other_start, &other_end)) = self.spans.range(..=end).next_back()
            && other_end >= start
        {
            self.spans.remove(other_start);
            start = start.min(other_start);
            end = end.max(other_end);
        }
        self.spans.insert(start, end);
    }

    fn add_all(&mut self, other: Self) {
        self.keys.extend(other.keys);
        for (start, end) in other.spans {
            self.add_span(start, end);
        }
    }

    fn holds(&self, key: &[u8]) -> bool {
        let span = self.spans.range(..=key).next_back();
        self.keys.contains(key) || span.is_some_and(|(_, end)| key < *end)
    }
}

#[cfg(test)]
mod tests;
