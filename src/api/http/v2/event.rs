//! v2 nodes in their stored form and in their JSON form.

use std::time::Duration;

use prost::Message;
use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::path::Path;
use etcd_base::types::clock::unix_time;
use etcd_proto::mvccpb::KeyValue;
use etcd_state::v2::Numbering;
pub(super) use etcd_state::v2::Record;

/// The action of a directory created implicitly as a parent. Watchers get no event for it.
pub(super) const IMPLIED: &str = "";
/// The action of a TTL refresh. Watchers get no event for it.
pub(super) const REFRESH: &str = "refresh";

/// A stored v2 node, current or deleted.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Stored {
    pub(super) path: Path,
    pub(super) record: Record,
    /// The v3 mod revision of the node.
    pub(super) modified: i64,
    pub(super) lease: i64,
    pub(super) numbering: Numbering,
}

impl Stored {
    /// Decodes the node stored in `kv`; `None` if the key is not a v2 node.
    pub(super) fn of(kv: &KeyValue) -> Option<Self> {
        let path = Path::of_key(&kv.key)?;
        let record = Record::decode(kv.value.clone()).ok()?;
        let numbering = Numbering::default();
        Some(Self { path, record, modified: kv.mod_revision, lease: kv.lease, numbering })
    }

    pub(super) fn numbered(self, numbering: Numbering) -> Self {
        Self { numbering, ..self }
    }

    /// The node's `modifiedIndex`.
    pub(super) fn index(&self) -> i64 {
        match self.record.modified {
            0 => self.numbering.index(self.modified),
            imported => imported,
        }
    }

    pub(super) fn created(&self) -> i64 {
        if self.record.created == 0 { self.index() } else { self.record.created }
    }

    /// The node as JSON, without its children.
    pub(super) fn to_node(&self) -> Node {
        let Record { dir, value, expires, .. } = &self.record;
        let left = Duration::from_nanos(*expires).saturating_sub(unix_time());
        Node {
            key: Some(self.path.to_string()),
            value: (!dir).then(|| value.clone()),
            dir: *dir,
            expiration: (*expires != 0).then(|| moment(*expires)),
            ttl: (*expires != 0).then(|| left.as_secs() + u64::from(left.subsec_nanos() > 0)),
            nodes: Vec::new(),
            modified: self.index(),
            created: self.created(),
        }
    }

    /// The JSON of this v2 node in the watch event that reports its deletion at `revision`.
    pub(super) fn deleted(&self, revision: i64) -> Node {
        Node {
            key: Some(self.path.to_string()),
            dir: self.record.dir,
            modified: self.numbering.index(revision),
            created: self.created(),
            ..Node::default()
        }
    }
}

/// Formats Unix nanoseconds as an RFC 3339 timestamp.
pub(super) fn moment(nanos: u64) -> String {
    let moment = OffsetDateTime::from_unix_timestamp_nanos(i128::from(nanos));
    moment.ok().and_then(|moment| moment.format(&Rfc3339).ok()).unwrap_or_default()
}

/// A v2 node as JSON, with etcd's field order. Zero and empty fields are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Node {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) dir: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expiration: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ttl: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) nodes: Vec<Self>,
    #[serde(rename = "modifiedIndex", skip_serializing_if = "is_zero")]
    pub(super) modified: i64,
    #[serde(rename = "createdIndex", skip_serializing_if = "is_zero")]
    pub(super) created: i64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde gives a reference")]
fn is_zero(number: &i64) -> bool {
    *number == 0
}

/// The JSON body of a successful v2 request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Event {
    pub(super) action: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<Node>,
    #[serde(rename = "prevNode", skip_serializing_if = "Option::is_none")]
    pub(super) prev: Option<Node>,
}
