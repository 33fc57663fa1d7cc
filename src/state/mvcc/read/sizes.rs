//! What the index tells about the memory of a read, before any record is fetched.

use super::{KEY_BYTES, View, has_filters};
use crate::mvcc::index::Root;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::RangeRequest;
use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::mvccpb::KeyValue;

/// The least that a range takes from its budget; zero where the index cannot tell at once.
pub(crate) fn min_range(view: View<'_>, request: &RangeRequest) -> usize {
    let by_value = request.sort_target == SortTarget::Value as i32;
    let loads_values = !request.count_only && (by_value || !request.keys_only);
    let loads_all =
        request.limit <= 0 || (by_value && request.sort_order != SortOrder::None as i32);
    let is_current = request.revision == 0 || request.revision == view.revision;
    if !loads_values || !loads_all || !is_current || has_filters(request) {
        return 0;
    }
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    live(view.root, &range, KEY_BYTES).1
}

/// The approximate size of a range's response, if its keys are of average size.
pub(crate) fn expected_range(root: &Root, request: &RangeRequest) -> usize {
    if request.count_only {
        return 0;
    }
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    let (keys, bytes) = live(root, &range, KEY_BYTES);
    let is_bare = request.keys_only && request.sort_target != SortTarget::Value as i32;
    let each = if is_bare { KEY_BYTES } else { bytes.div_ceil(keys.max(1)) };
    let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
    each.saturating_mul(keys.min(limit.unwrap_or(keys)))
}

/// What the previous values of a write to `range` take from their budget.
pub(crate) fn previous(root: &Root, range: &KeyRange) -> usize {
    live(root, range, size_of::<KeyValue>()).1
}

/// The number of keys in a range, and their size with values and an `overhead` for each.
fn live(root: &Root, range: &KeyRange, overhead: usize) -> (usize, usize) {
    let (keys, bytes) = root.count_and_bytes(range);
    (keys as usize, usize::try_from(bytes + keys * overhead as u64).unwrap_or(usize::MAX))
}
