//! Writes a Go etcd's v2 nodes into a new state, in the form that our v2 API stores them.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::v2::{V2Content, V2Node};
use crate::MigrationError;
use etcd_base::types::range::{KeyRange, V2_PREFIX, prefix_end};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use etcd_proto::internal::request::Op;
use etcd_proto::mvccpb::KeyValue;
use etcd_snapshot::appender::Appender;
use etcd_state::Reader;
use etcd_state::lease::Lease;
use etcd_state::v2::{NUMBERING_KEY, Numbering, Record, imported_lease};

const NODES_PER_REVISION: usize = 1000;

/// Fails if v3 keys already exist under the prefix for v2 nodes.
pub(crate) fn check_no_conflict(
    content: &V2Content,
    reader: &Reader,
) -> Result<(), MigrationError> {
    match reader.count(&KeyRange::prefix(V2_PREFIX.into())) {
        count if count > 0 && content.is_used && !content.is_reverted => {
            Err(MigrationError::V2Conflict { count })
        }
        _ => Ok(()),
    }
}

/// Writes the v2 nodes, and returns the leases of those that expire. Adds no revision if the v2
/// store was never used.
pub(crate) fn write(
    content: &V2Content,
    reader: &Reader,
    appender: &mut Appender<'_>,
) -> Result<Vec<Lease>, MigrationError> {
    check_no_conflict(content, reader)?;
    let mut leases = Vec::new();
    if !content.is_used {
        return Ok(leases);
    }
    if content.is_reverted {
        appender.append(vec![Op::DeleteRange(all_nodes())])?;
    }
    let mut numbers = 0..u32::MAX;
    for nodes in content.nodes.iter().collect::<Vec<_>>().chunks(NODES_PER_REVISION) {
        let (granted, success) = writes(nodes, reader, &mut numbers);
        let txn = Op::Txn(TxnRequest { success, ..TxnRequest::default() });
        appender.append(granted.iter().map(grant).chain([txn]).collect())?;
        leases.extend(granted);
    }
    appender.append(vec![Op::Put(numbering(content.index, content.is_converted, reader))])?;
    Ok(leases)
}

/// The leases to grant, whose IDs come from `numbers`, and then the puts that store `nodes`.
pub(crate) fn writes(
    nodes: &[(&String, &V2Node)],
    reader: &Reader,
    numbers: &mut Range<u32>,
) -> (Vec<Lease>, Vec<RequestOp>) {
    let mut leases = Vec::new();
    let mut puts = Vec::new();
    for (path, node) in nodes {
        // Each expiring node gets its own lease, which the v2 API revokes when the node is replaced.
        let lease = (node.expires != 0).then(|| {
            let expires = Duration::from_nanos(node.expires);
            let mut candidates = numbers.by_ref().map(|number| imported_lease(number, expires));
            candidates.find(|lease| reader.lease(lease.id).is_none())
        });
        let lease = lease.flatten();
        leases.extend(lease);
        let record = Record {
            // With an empty v2 action, an imported node causes no event for v2 watchers.
            action: String::new(),
            dir: node.value.is_none(),
            value: to_text(node.value.as_deref().unwrap_or_default()),
            created: node.created,
            expires: node.expires,
            modified: node.modified,
        };
        let key = [V2_PREFIX, path.trim_start_matches('/').as_bytes()].concat();
        puts.push(RequestOp {
            request: Some(Request::RequestPut(put(key.into(), &record, lease))),
        });
    }
    (leases, puts)
}

pub(crate) fn grant(lease: &Lease) -> Op {
    Op::LeaseGrant(LeaseGrantRequest { id: lease.id.0, ttl: lease.ttl })
}

/// The last write of an import, from which the v2 index continues after `index`.
pub(crate) fn numbering(index: i64, is_converted: bool, reader: &Reader) -> PutRequest {
    let numbering =
        Numbering { imported_index: index, imported_revision: reader.revision() + 1, is_converted };
    put(NUMBERING_KEY.into(), &numbering, None)
}

pub(crate) fn all_nodes() -> DeleteRangeRequest {
    let RangeRequest { key, range_end, .. } = below(V2_PREFIX);
    DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() }
}

pub(crate) fn below(prefix: &[u8]) -> RangeRequest {
    let range_end = prefix_end(prefix).unwrap_or_default();
    RangeRequest { key: Bytes::copy_from_slice(prefix), range_end, ..RangeRequest::default() }
}

/// A key as it is now; its revisions are zero if it does not exist.
pub(crate) fn current(reader: &Reader, key: &'static str) -> Result<KeyValue, MigrationError> {
    let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
    let missing = || KeyValue { key: key.into(), ..KeyValue::default() };
    Ok(reader.range(&request)?.kvs.pop().unwrap_or_else(missing))
}

fn put(key: Bytes, value: &impl Message, lease: Option<Lease>) -> PutRequest {
    let value = value.encode_to_vec().into();
    let lease = lease.map_or(0, |lease| lease.id.0);
    PutRequest { key, value, lease, ..PutRequest::default() }
}

/// Converts bytes to text as the Go etcd does: U+FFFD for each byte that is not UTF-8.
pub(crate) fn to_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}
