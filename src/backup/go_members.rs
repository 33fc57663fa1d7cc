//! Who belongs to a cluster of the Go etcd, as one of its members remembers it: written down from time to time beside
//! the log, and then changed by entries of the log. The rows in the database are not kept up to date before 3.5.20.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde_json::Value;

use super::error::BackupError;
use super::go_log::{Entry, GoLog};
use super::go_snapshot::GoSnapshot;
use crate::consensus::Member;
use crate::types::ids::MemberId;

/// A change of members in the log.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Change {
    #[prost(int32, tag = "2")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "3")]
    pub(super) node: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) context: Bytes,
}

const ADD: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

/// What a change says of the member, and what is written down of one.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct MemberAttributes {
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    is_learner: bool,
    name: String,
    #[serde(rename = "isPromote")]
    is_promote: bool,
}

/// A change that etcd carried out, by member ID.
#[derive(Clone, Copy, Debug)]
pub(super) enum MemberChange {
    Added(u64),
    /// Promoted, or given other peer URLs.
    Updated,
    Removed(u64),
}

/// Present and removed members.
#[derive(Debug, Default)]
pub(super) struct GoMembers {
    present: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    /// The changes since the snapshot file, by the index of their entries.
    pub(super) accepted: BTreeMap<u64, MemberChange>,
}

impl GoMembers {
    /// Applies the log to the snapshot file. `rows` and `removed` are what the database says.
    ///
    /// # Errors
    /// The snapshot file or an entry is damaged.
    pub(super) fn replay(
        snapshot: Option<&GoSnapshot>,
        log: &GoLog,
        rows: Vec<Member>,
        removed: &[MemberId],
    ) -> Result<Self, BackupError> {
        let removed: BTreeSet<u64> = removed.iter().map(|id| id.0).collect();
        let mut members = match snapshot {
            Some(GoSnapshot { path, tree, .. }) => {
                members_in(tree).map_err(|why| BackupError::File { path: path.clone(), why })?
            }
            // The log has every change since the cluster began.
            None if log.entries.get(&1).is_some_and(Entry::is_change_of_members) => Self::default(),
            None => Self {
                present: rows.iter().map(|row| (row.id.0, row.clone())).collect(),
                removed: removed.clone(),
                accepted: BTreeMap::new(),
            },
        };
        let ever_added = rows.iter().map(|row| row.id.0).chain(removed.iter().copied()).collect();
        let from = snapshot.map_or(0, |snapshot| snapshot.index);
        for entry in log.entries.values() {
            if entry.is_change_of_members() && entry.index > from {
                let damaged = |why: String| BackupError::Entry {
                    bucket: "the log",
                    key: entry.index.to_string(),
                    why,
                };
                let change = members.apply(entry.data.clone(), &ever_added).map_err(damaged)?;
                members.accepted.extend(change.map(|change| (entry.index, change)));
            }
        }
        // Members publish their names in other entries, which the rows reflect.
        for row in rows.into_iter().filter(|row| !row.name.is_empty()) {
            if let Some(member) = members.present.get_mut(&row.id.0)
                && (snapshot.is_none() || member.name.is_empty())
            {
                member.name = row.name;
            }
        }
        members.present.retain(|id, _| !removed.contains(id));
        members.removed.extend(removed);
        Ok(members)
    }

    /// The log also holds the changes that etcd refused: it validates them when it applies them, as this does.
    /// `ever_added` are the members that the database knows.
    fn apply(
        &mut self,
        change: Bytes,
        ever_added: &BTreeSet<u64>,
    ) -> Result<Option<MemberChange>, String> {
        let Change { kind, node, context } =
            Change::decode(change).map_err(|error| error.to_string())?;
        if kind == REMOVE {
            let removed = self.present.remove(&node).map(|_| node);
            self.removed.extend(removed);
            return Ok(removed.map(MemberChange::Removed));
        }
        let MemberAttributes { peer_urls, name, is_promote, .. } =
            serde_json::from_slice(&context).map_err(|error| error.to_string())?;
        let others = || self.present.values().filter(|other| other.id.0 != node);
        let is_url_taken = others().flat_map(|it| &it.peer_urls).any(|url| peer_urls.contains(url));
        // The limit is one learner, unless a flag raised it; then the database has the member.
        let is_learner = kind == ADD_LEARNER;
        let is_learner_too_many =
            is_learner && others().any(|other| other.is_learner) && !ever_added.contains(&node);
        let is_refused = is_url_taken || is_learner_too_many || self.removed.contains(&node);
        match (kind, self.present.get_mut(&node)) {
            (ADD | ADD_LEARNER, Some(member)) if is_promote && member.is_learner => {
                member.is_learner = false;
                Ok(Some(MemberChange::Updated))
            }
            (ADD | ADD_LEARNER, None) if !is_promote && !is_refused => {
                self.present
                    .insert(node, Member { id: MemberId(node), name, peer_urls, is_learner });
                Ok(Some(MemberChange::Added(node)))
            }
            (UPDATE, Some(member)) if !is_url_taken => {
                member.peer_urls = peer_urls;
                Ok(Some(MemberChange::Updated))
            }
            (ADD | ADD_LEARNER | UPDATE, _) => Ok(None),
            (other, _) => Err(format!("unknown change of members {other}")),
        }
    }

    /// The present ones, ascending by id.
    pub(super) fn present(&self) -> Vec<Member> {
        self.present.values().cloned().collect()
    }

    /// The ids of the removed ones.
    pub(super) fn removed(&self) -> Vec<MemberId> {
        self.removed.iter().map(|id| MemberId(*id)).collect()
    }
}

/// Reads the tree of a snapshot file.
pub(super) fn members_in(tree: &Value) -> Result<GoMembers, String> {
    let below = |name: &str| {
        tree.pointer(&format!("/Root/Children/0/Children/{name}/Children"))
            .and_then(Value::as_object)
            .cloned()
            .unwrap_or_default()
    };
    let id = |text: &str| {
        u64::from_str_radix(text, 16).map_err(|_| format!("{text:?} is no id of a member"))
    };
    let mut members = GoMembers::default();
    for (text, node) in below("members") {
        let value = |name: &str| -> Result<MemberAttributes, String> {
            let value = node.pointer(&format!("/Children/{name}/Value")).and_then(Value::as_str);
            let Some(value) = value.filter(|value| !value.is_empty()) else {
                return Ok(MemberAttributes::default());
            };
            serde_json::from_str(value).map_err(|error| error.to_string())
        };
        let (raft, own) = (value("raftAttributes")?, value("attributes")?);
        let (id, is_learner) = (id(&text)?, raft.is_learner);
        let (name, peer_urls) = (own.name, raft.peer_urls);
        members.present.insert(id, Member { id: MemberId(id), name, peer_urls, is_learner });
    }
    for text in below("removed_members").keys() {
        members.removed.insert(id(text)?);
    }
    Ok(members)
}
