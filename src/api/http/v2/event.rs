//! Nodes as they are stored, and as responses show them.

use std::time::Duration;

use prost::Message;
use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::path::Path;
use crate::proto::mvccpb::KeyValue;
use crate::state::v2::Numbering;
pub(super) use crate::state::v2::Record;
use crate::types::clock::Clock;

/// The action of a directory that was made for a node below it: watchers get no event.
pub(super) const IMPLIED: &str = "";
/// The action of a change of the TTL alone: watchers get no event.
pub(super) const REFRESH: &str = "refresh";

/// A node that is there, or was.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Stored {
    pub(super) path: Path,
    pub(super) record: Record,
    /// The revision of its last change.
    pub(super) modified: i64,
    pub(super) lease: i64,
    pub(super) numbering: Numbering,
}

impl Stored {
    /// The node under a key; `None` if something else is kept there.
    pub(super) fn of(kv: &KeyValue) -> Option<Self> {
        let path = Path::of_key(&kv.key)?;
        let record = Record::decode(kv.value.clone()).ok()?;
        let numbering = Numbering::default();
        Some(Self { path, record, modified: kv.mod_revision, lease: kv.lease, numbering })
    }

    pub(super) fn numbered(self, numbering: Numbering) -> Self {
        Self { numbering, ..self }
    }

    /// The index of its last change.
    pub(super) fn index(&self) -> i64 {
        match self.record.modified {
            0 => self.numbering.index(self.modified),
            imported => imported,
        }
    }

    pub(super) fn created(&self) -> i64 {
        if self.record.created == 0 { self.index() } else { self.record.created }
    }

    /// As responses show it, without the nodes below it.
    pub(super) fn told(&self) -> Node {
        let Record { dir, value, expires, .. } = &self.record;
        let left = Duration::from_nanos(*expires).saturating_sub(Clock.unix());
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

    /// The event of its deletion at a revision.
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

/// Nanoseconds since 1970 as RFC 3339 writes them.
pub(super) fn moment(nanos: u64) -> String {
    let moment = OffsetDateTime::from_unix_timestamp_nanos(i128::from(nanos));
    moment.ok().and_then(|moment| moment.format(&Rfc3339).ok()).unwrap_or_default()
}

/// A node as JSON, in etcd's order; what is zero or empty is left out.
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

/// What a change or a look came to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Event {
    pub(super) action: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<Node>,
    #[serde(rename = "prevNode", skip_serializing_if = "Option::is_none")]
    pub(super) prev: Option<Node>,
}
