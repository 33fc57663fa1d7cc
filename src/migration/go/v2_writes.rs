//! Writes a Go etcd's v2 nodes into a new state, in the form that our v2 API stores them.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::v2::V2Content;
use crate::backup::BackupError;
use crate::backup::appender::Appender;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{LeaseGrantRequest, PutRequest, RequestOp, TxnRequest};
use crate::proto::internal::request::Op;
use crate::state::Reader;
use crate::state::lease::Lease;
use crate::state::v2::{NUMBERING_KEY, Numbering, Record, imported_lease};
use crate::types::range::{KeyRange, V2_PREFIX};

const NODES_PER_REVISION: usize = 1000;

/// Fails if v3 keys already exist under the prefix for v2 nodes.
pub(in crate::migration) fn check_no_conflict(
    content: &V2Content,
    reader: &Reader,
) -> Result<(), BackupError> {
    match reader.count(&KeyRange::prefix(V2_PREFIX.into())) {
        count if count > 0 && content.is_used => Err(BackupError::V2Conflict { count }),
        _ => Ok(()),
    }
}

/// Writes the v2 nodes, and returns the leases of those that expire. Adds no revision if the v2
/// store was never used.
pub(in crate::migration) fn write(
    content: &V2Content,
    reader: &Reader,
    appender: &mut Appender<'_>,
) -> Result<Vec<Lease>, BackupError> {
    check_no_conflict(content, reader)?;
    let mut leases = Vec::new();
    if !content.is_used {
        return Ok(leases);
    }
    let mut numbers = 0..u32::MAX;
    for nodes in content.nodes.iter().collect::<Vec<_>>().chunks(NODES_PER_REVISION) {
        let mut ops = Vec::new();
        let mut success = Vec::new();
        for (path, node) in nodes {
            // Each expiring node gets its own lease, which the v2 API revokes when the node is
            // replaced.
            let lease = (node.expires != 0).then(|| {
                let expires = Duration::from_nanos(node.expires);
                let mut candidates = numbers.by_ref().map(|number| imported_lease(number, expires));
                candidates.find(|lease| reader.lease(lease.id).is_none())
            });
            let lease = lease.flatten();
            let grant = |it: Lease| Op::LeaseGrant(LeaseGrantRequest { id: it.id.0, ttl: it.ttl });
            ops.extend(lease.map(grant));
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
            let put = put(key.into(), &record, lease);
            success.push(RequestOp { request: Some(Request::RequestPut(put)) });
        }
        ops.push(Op::Txn(TxnRequest { success, ..TxnRequest::default() }));
        appender.append(ops)?;
    }
    let numbering =
        Numbering { imported_index: content.index, imported_revision: reader.revision() + 1 };
    appender.append(vec![Op::Put(put(NUMBERING_KEY.into(), &numbering, None))])?;
    Ok(leases)
}

fn put(key: Bytes, value: &impl Message, lease: Option<Lease>) -> PutRequest {
    let value = value.encode_to_vec().into();
    let lease = lease.map_or(0, |lease| lease.id.0);
    PutRequest { key, value, lease, ..PutRequest::default() }
}

/// Converts bytes to text as the Go etcd does: U+FFFD for each byte that is not UTF-8.
pub(in crate::migration) fn to_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}
