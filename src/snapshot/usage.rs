//! Computes what `etcdutl du` reports about a database file.

use std::collections::BTreeMap;

use prost::Message;

use crate::contents::{Contents, entry};
use crate::error::SnapshotError;
use etcd_base::types::range::V2_PREFIX;
use etcd_base::types::revision::Revision;
use etcd_proto::etcdserverpb::ResponseHeader;
use etcd_proto::load::{Space, UsageRequest, UsageResponse};
use etcd_proto::mvccpb::KeyValue;
use etcd_state::usage::Aggregator;

/// The `Usage` that a server with this database would return. Holds each key with the prefix in
/// memory, but no value.
pub fn usage(contents: &Contents, request: &UsageRequest) -> Result<UsageResponse, SnapshotError> {
    let (compacted, _) = contents.compactions()?;
    let v2_compacted = compacted.max(contents.v2_trimmed()?);
    let mut revision = compacted.max(1);
    let mut keys = BTreeMap::<Box<[u8]>, Space>::new();
    for pair in contents.records()? {
        let (id, record) = pair?;
        let (at, is_tombstone) =
            Revision::from_bytes(&id).ok_or_else(|| entry("key", &id, "no revision"))?;
        let KeyValue { key, value, .. } =
            KeyValue::decode(record).map_err(|error| entry("key", &id, &error.to_string()))?;
        revision = revision.max(at.main);
        // A restore with `--bump-revision` leaves a record without a key.
        if key.is_empty() || !key.starts_with(&request.prefix) {
            continue;
        }
        // The file may still hold records that a compaction was about to delete.
        let compacted = if key.starts_with(V2_PREFIX) { v2_compacted } else { compacted };
        if at.main <= compacted {
            keys.remove(&*key);
        }
        if is_tombstone && at.main < compacted {
            continue;
        }
        let space = keys.entry(Box::from(&*key)).or_default();
        add_record(space, (key.len() + value.len()) as u64, is_tombstone);
    }
    let mut aggregator = Aggregator::new(request);
    for (key, space) in keys {
        aggregator.add(&key, space);
    }
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    Ok(UsageResponse { header, ..aggregator.finish() })
}

/// Counts the newest record of a key, which turns the one before it into history.
fn add_record(space: &mut Space, bytes: u64, is_tombstone: bool) {
    let (live, history) = if is_tombstone { (0, bytes) } else { (bytes, 0) };
    space.history_bytes += space.live_bytes + history;
    space.live_bytes = live;
    space.keys = u64::from(!is_tombstone);
    space.revisions += 1;
}
