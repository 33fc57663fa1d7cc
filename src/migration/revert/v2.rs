//! Gives the nodes of API version 2 back to the Go etcd's own v2 store.
//!
//! Members are reverted at different entries, and must arrive at the same nodes and index. Our index
//! grows with every revision, so each revision in the log becomes exactly one v2 write.

use bytes::Bytes;
use prost::Message;
use prost::encoding::message;

use super::RevertError;
use crate::MigrationError;
use crate::go::entry::V2Request;
use crate::go::v2::{V2Content, V2Node};
use crate::go::v2_tree::{REVERTED, V2Tree};
use crate::go::v2_writes::{below, current};
use etcd_base::types::range::V2_PREFIX;
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::internal::request::Op;
use etcd_state::v2::{NUMBERING_KEY, Numbering, Record};
use etcd_state::{Reader, Response};

/// Whether the nodes go back unless a flag decides. The stored numbering says so, because all
/// members must do the same.
pub(super) fn is_converted(reader: &Reader) -> Result<bool, MigrationError> {
    Ok(Numbering::decode(current(reader, NUMBERING_KEY)?.value).is_ok_and(|it| it.is_converted))
}

/// The nodes that our v2 API shows. A store that has none, and has imported none, has the index zero.
pub(super) fn content(reader: &Reader) -> Result<V2Content, MigrationError> {
    let stored = current(reader, NUMBERING_KEY)?;
    let numbering = Numbering::decode(stored.value).unwrap_or_default();
    let mut content = V2Content::default();
    for kv in reader.range(&below(V2_PREFIX))?.kvs {
        let Some((path, record)) = path(&kv.key).zip(Record::decode(kv.value).ok()) else {
            continue;
        };
        let modified =
            if record.modified == 0 { numbering.index(kv.mod_revision) } else { record.modified };
        let created = if record.created == 0 { modified } else { record.created };
        let value = (!record.dir).then(|| record.value.into());
        content
            .add_if_reachable(path, V2Node { value, created, modified, expires: record.expires });
    }
    content.is_used = stored.mod_revision != 0 || !content.nodes.is_empty();
    content.index = if content.is_used { numbering.index(reader.revision()) } else { 0 };
    Ok(content)
}

fn path(key: &[u8]) -> Option<String> {
    Some(format!("/{}", str::from_utf8(key.strip_prefix(V2_PREFIX)?).ok()?))
}

/// The Go etcd's v2 store, as it will be after the entries that have been written for it.
pub(super) struct GoV2 {
    tree: V2Tree,
    is_used: bool,
}

impl GoV2 {
    pub(super) fn new(content: &V2Content) -> Self {
        Self { tree: V2Tree::of(content), is_used: content.is_used }
    }

    /// The entry that stands for the revision which `op` has made.
    pub(super) fn follow(&mut self, op: &Op, response: &Response) -> Option<Bytes> {
        if !self.is_used {
            return None;
        }
        let counting =
            V2Request { method: "PUT".into(), path: REVERTED.into(), ..V2Request::default() };
        let mut candidates = translate(op, response).into_iter().chain([counting]);
        let request = candidates.find(|request| self.tree.execute(request))?;
        let mut bytes = Vec::new();
        message::encode(2, &request, &mut bytes);
        Some(bytes.into())
    }

    /// Fails unless the entries lead to `expected`.
    pub(super) fn check(self, expected: &V2Content) -> Result<(), RevertError> {
        let got = self.tree.into_content();
        let is_same = got.index == expected.index && got.nodes == expected.nodes;
        is_same.then_some(()).ok_or(RevertError::Unsettled("a write of API version 2"))
    }
}

/// The request from which our v2 API makes such an operation.
fn translate(op: &Op, response: &Response) -> Option<V2Request> {
    let request = |method: &str, key: &[u8]| {
        let path = format!("/1{}", path(key)?).into();
        Some(V2Request { method: method.into(), path, recursive: true, ..V2Request::default() })
    };
    match (op, response) {
        (_, Response::LeaseRevoke(keys)) => request("DELETE", keys.first()?),
        (Op::Txn(txn), _) => match txn.success.last()?.request.as_ref()? {
            Request::RequestDeleteRange(delete) => {
                request("DELETE", delete.key.strip_suffix(b"/").unwrap_or(&delete.key))
            }
            Request::RequestPut(put) => {
                let record = Record::decode(put.value.clone()).ok()?;
                Some(V2Request {
                    value: record.value.into(),
                    dir: record.dir,
                    prev_exist: (record.created != 0).then_some(true),
                    expiration: record.expires.cast_signed(),
                    ..request("PUT", &put.key)?
                })
            }
            _ => None,
        },
        _ => None,
    }
}
