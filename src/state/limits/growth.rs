//! Finds the quotas that a request would exceed, from the key index and without writing anything.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::quotas::{Quota, Quotas};
use crate::mvcc::index::Root;
use etcd_base::types::range::{KeyRange, next_key};
use etcd_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};

/// One step of a request that is valid otherwise.
#[derive(Clone, Copy)]
pub(crate) enum Write<'a> {
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
}

/// A quota that a request exceeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exceeded {
    pub prefix: Bytes,
    pub quota_bytes: u64,
    /// The live bytes of the prefix with the request applied.
    pub needed_bytes: u64,
    pub log_only: bool,
}

/// The quotas whose prefixes `writes` would grow and leave above the quota, ascending.
pub(crate) fn exceeded(quotas: &Quotas, root: &Root, writes: &[Write<'_>]) -> Vec<Exceeded> {
    let (puts, deleted) = net(quotas, root, writes);
    // The bytes that puts add and replace below each prefix.
    let mut changes: BTreeMap<usize, (&Quota, u64, u64)> = BTreeMap::new();
    for (key, size) in puts {
        let before = if deleted.contains(key) { 0 } else { root.live_size(key).unwrap_or(0) };
        for (position, quota) in quotas.covering(key) {
            let (_, added, replaced) = changes.entry(position).or_insert((quota, 0, 0));
            *added += size;
            *replaced += before;
        }
    }
    let grown = changes.into_values().filter(|(_, added, replaced)| added > replaced);
    let exceeded = grown.filter_map(|(quota, added, replaced)| {
        let used = root.live_bytes(&quota.range);
        let freed = replaced + deleted.live_bytes(root, &quota.range);
        let needed_bytes = (used + added).saturating_sub(freed);
        let quota_bytes = quota.limit.quota_bytes;
        let log_only = quota.limit.log_only;
        (needed_bytes > used.max(quota_bytes)).then(|| {
            let prefix = quota.prefix().clone();
            Exceeded { prefix, quota_bytes, needed_bytes, log_only }
        })
    });
    exceeded.collect()
}

/// The final sizes of the keys that `writes` put below a quota, and all that they delete.
fn net<'a>(
    quotas: &Quotas,
    root: &Root,
    writes: &[Write<'a>],
) -> (BTreeMap<&'a [u8], u64>, Deleted) {
    let mut puts: BTreeMap<&'a [u8], u64> = BTreeMap::new();
    let mut ranges = Vec::new();
    for write in writes {
        match *write {
            Write::Put(put) if quotas.covering(&put.key).next().is_none() => {}
            Write::Put(put) => {
                let key: &[u8] = &put.key;
                let size = if put.ignore_value {
                    puts.get(key).copied().or_else(|| root.live_size(key)).unwrap_or(0)
                } else {
                    (key.len() + put.value.len()) as u64
                };
                puts.insert(key, size);
            }
            Write::Delete(delete) => {
                let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
                let from: &[u8] = &delete.key;
                while let Some((&key, _)) = puts.range(from..).next()
                    && range.contains(key)
                {
                    puts.remove(key);
                }
                ranges.push(range);
            }
        }
    }
    let deleted = if puts.is_empty() { Deleted::default() } else { Deleted::union(&ranges) };
    (puts, deleted)
}

/// An upper bound of keys. Every key is below [`End::Unbounded`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Unbounded,
}

impl End {
    fn of(range: &KeyRange) -> Self {
        match range {
            KeyRange::Single(key) => Self::Before(next_key(key)),
            KeyRange::Between(_, end) => Self::Before(end.clone()),
            KeyRange::From(_) => Self::Unbounded,
        }
    }

    fn is_above(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < &end[..],
            Self::Unbounded => true,
        }
    }
}

/// Ascending, disjoint ranges, none of them empty.
#[derive(Default)]
struct Deleted(Vec<(Bytes, End)>);

impl Deleted {
    fn union(ranges: &[KeyRange]) -> Self {
        let all = ranges.iter().map(|range| (range.start().clone(), End::of(range)));
        let mut all: Vec<_> = all.filter(|(start, end)| end.is_above(start)).collect();
        all.sort_unstable();
        let mut merged: Vec<(Bytes, End)> = Vec::new();
        for (start, end) in all {
            match merged.last_mut() {
                Some((_, last)) if last.is_above(&start) => *last = end.max(last.clone()),
                _ => merged.push((start, end)),
            }
        }
        Self(merged)
    }

    /// The ranges that end above `key`.
    fn above(&self, key: &[u8]) -> &[(Bytes, End)] {
        &self.0[self.0.partition_point(|(_, end)| !end.is_above(key))..]
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.above(key).first().is_some_and(|(start, _)| &start[..] <= key)
    }

    /// The live bytes of the deleted keys of `range`.
    fn live_bytes(&self, root: &Root, range: &KeyRange) -> u64 {
        let first = range.start();
        let last = End::of(range);
        let overlapping = self.above(first).iter().take_while(|(start, _)| last.is_above(start));
        let parts = overlapping.map(|(start, end)| match end {
            End::Before(end) => range.clip(start, Some(end)),
            End::Unbounded => range.clip(start, None),
        });
        parts.map(|part| root.live_bytes(&part)).sum()
    }
}
