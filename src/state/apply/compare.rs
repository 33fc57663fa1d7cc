//! Evaluates the comparisons of a transaction.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::error::ReadError;
use crate::mvcc::index::KeyMeta;
use crate::mvcc::read::View;
use crate::mvcc::record::Fetch;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::Compare;
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};

/// Whether a condition holds for every existing key of its range. A range without keys is compared
/// like a key that does not exist: numbers are zero, and no comparison of values holds.
pub(super) fn holds(
    view: View<'_>,
    source: &impl Fetch,
    compare: &Compare,
) -> Result<bool, ReadError> {
    if compare.target == CompareTarget::Value as i32 {
        return value_holds(view, source, compare);
    }
    let wanted = operand(compare);
    let mut exists = false;
    let mut holds = true;
    visit(view, compare, |meta| {
        exists = true;
        holds = matches_result(compare.result, number(compare, &meta).cmp(&wanted));
        if holds { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    Ok(if exists { holds } else { matches_result(compare.result, 0.cmp(&wanted)) })
}

fn value_holds(view: View<'_>, source: &impl Fetch, compare: &Compare) -> Result<bool, ReadError> {
    let mut found = Vec::new();
    visit(view, compare, |meta| {
        found.push(meta.modified);
        ControlFlow::Continue(())
    });
    let wanted = match &compare.target_union {
        Some(TargetUnion::Value(value)) => value.clone(),
        _ => Bytes::new(),
    };
    for at in &found {
        if !matches_result(compare.result, source.fetch_kv(*at)?.value.cmp(&wanted)) {
            return Ok(false);
        }
    }
    Ok(!found.is_empty())
}

fn visit(view: View<'_>, compare: &Compare, mut visit: impl FnMut(KeyMeta) -> ControlFlow<()>) {
    let range = KeyRange::new(compare.key.clone(), compare.range_end.clone());
    view.root.for_each(&range, |_, meta| visit(meta));
}

/// The numeric field of a key that the comparison targets; zero for an unknown target.
fn number(compare: &Compare, meta: &KeyMeta) -> i64 {
    match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Version) => meta.version,
        Ok(CompareTarget::Create) => meta.create,
        Ok(CompareTarget::Mod) => meta.modified.main,
        Ok(CompareTarget::Lease) => meta.lease,
        Ok(CompareTarget::Value) | Err(_) => 0,
    }
}

/// The comparison's numeric operand; zero if the request carries an operand for another target.
fn operand(compare: &Compare) -> i64 {
    match (CompareTarget::try_from(compare.target), &compare.target_union) {
        (Ok(CompareTarget::Version), Some(TargetUnion::Version(number)))
        | (Ok(CompareTarget::Create), Some(TargetUnion::CreateRevision(number)))
        | (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(number)))
        | (Ok(CompareTarget::Lease), Some(TargetUnion::Lease(number))) => *number,
        _ => 0,
    }
}

/// An unknown kind of comparison always holds, as in etcd.
fn matches_result(result: i32, ordering: Ordering) -> bool {
    match CompareResult::try_from(result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Err(_) => true,
    }
}
