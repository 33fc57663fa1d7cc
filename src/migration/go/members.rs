//! Reconstructs a Go etcd cluster's membership from one member's `.snap` file and the WAL entries
//! after it. The database's `members` bucket is not kept up to date before etcd 3.5.20.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde_json::Value;

use super::entry::v2_request;
use super::log::{Entry, GoLog};
use super::snapshot::GoSnapshot;
use crate::MigrationError;
use etcd_base::types::go_formats::nil_as_empty;
use etcd_base::types::ids::MemberId;
use etcd_consensus::Member;
use etcd_snapshot::SnapshotError;

/// `raftpb.ConfChange`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Change {
    #[prost(int32, tag = "2")]
    pub(crate) kind: i32,
    #[prost(uint64, tag = "3")]
    pub(crate) node: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) context: Bytes,
}

const ADD: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

/// A member's JSON attributes, as found in a `ConfChange` and in a `.snap` file.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct MemberAttributes {
    #[serde(rename = "peerURLs", deserialize_with = "nil_as_empty")]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    is_learner: bool,
    name: String,
    #[serde(rename = "clientURLs", deserialize_with = "nil_as_empty")]
    client_urls: Vec<String>,
    #[serde(rename = "isPromote")]
    is_promote: bool,
}

/// A membership change that etcd accepted, with the member's ID.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MemberChange {
    Added(u64),
    /// A learner was promoted, or a member got other peer URLs.
    Updated,
    Removed(u64),
}

/// The members that a database lists.
#[derive(Debug, Default)]
pub(crate) struct StoredMembers {
    pub(crate) rows: Vec<Member>,
    pub(crate) removed: Vec<MemberId>,
    /// The last entry whose change they are sure to reflect.
    pub(crate) index: u64,
}

/// The present and the removed members of a Go etcd cluster.
#[derive(Debug, Default)]
pub(crate) struct GoMembers {
    present: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    /// The members that have client URLs in the `.snap` file.
    published: BTreeSet<MemberId>,
    /// The membership changes accepted since the `.snap` file, by log index.
    pub(crate) accepted: BTreeMap<u64, MemberChange>,
}

impl GoMembers {
    /// Applies the WAL's membership changes to the `.snap` file. `stored` counts only if there is
    /// nothing else: a restore by etcd 3.3 or 3.4 leaves the old cluster's members in the database,
    /// whose IDs the new one may use again.
    pub(crate) fn replay(
        snapshot: Option<&GoSnapshot>,
        log: &GoLog,
        stored: StoredMembers,
    ) -> Result<Self, MigrationError> {
        let rows = stored.rows;
        let removed: BTreeSet<u64> = stored.removed.iter().map(|id| id.0).collect();
        let from = match snapshot {
            Some(snapshot) => snapshot.index,
            None if log.is_whole() => 0,
            None => stored.index,
        };
        let mut members = match snapshot {
            Some(GoSnapshot { path, tree, .. }) => {
                members_in(tree).map_err(|why| SnapshotError::File { path: path.clone(), why })?
            }
            // No `.snap` file is needed: the WAL has every membership change since entry 1.
            None if log.is_whole() => Self::default(),
            None => Self {
                present: rows.iter().map(|row| (row.id.0, row.clone())).collect(),
                removed: removed.clone(),
                ..Self::default()
            },
        };
        let ever_added = rows.iter().map(|row| row.id.0).chain(removed.iter().copied()).collect();
        for entry in log.entries.values() {
            if entry.is_change_of_members() && entry.index > from {
                let damaged = |why: String| SnapshotError::Entry {
                    bucket: "the log",
                    key: entry.index.to_string(),
                    why,
                };
                let change = members.apply(entry.data.clone(), &ever_added).map_err(damaged)?;
                members.accepted.extend(change.map(|change| (entry.index, change)));
            }
        }
        // `member add` gives no name. The member publishes it later, in an entry that etcd before
        // 3.5.20 may not apply to the database.
        for row in rows.into_iter().filter(|row| !row.name.is_empty()) {
            if let Some(member) = members.present.get_mut(&row.id.0)
                && (snapshot.is_none() || member.name.is_empty())
            {
                member.name = row.name;
            }
        }
        for (id, name) in log.entries.values().rev().filter_map(publication) {
            if let Some(member) = members.present.get_mut(&id.0).filter(|it| it.name.is_empty()) {
                member.name = name;
            }
        }
        Ok(members)
    }

    /// Applies a `ConfChange` if etcd's validation accepts it; the WAL also holds refused ones.
    /// `ever_added` lists the members that the database knows.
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
        // etcd refuses a second learner unless a flag raised the limit; if it accepted one, the
        // bbolt database lists that member.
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
            (other, _) => Err(format!("unknown membership change type {other}")),
        }
    }

    /// The current members, sorted by ID.
    pub(crate) fn present(&self) -> Vec<Member> {
        self.present.values().cloned().collect()
    }

    /// The members that have published their attributes, by the `.snap` file or by `log`.
    pub(crate) fn published(&self, log: &GoLog) -> BTreeSet<MemberId> {
        let publishers = log.entries.values().filter_map(publication).map(|(id, _)| id);
        publishers.chain(self.published.iter().copied()).collect()
    }

    pub(crate) fn removed(&self) -> Vec<MemberId> {
        self.removed.iter().map(|id| MemberId(*id)).collect()
    }
}

/// The member that publishes its attributes in an entry, and its name.
fn publication(entry: &Entry) -> Option<(MemberId, String)> {
    let request = v2_request(entry)?;
    let id = str::from_utf8(&request.path).ok()?.strip_prefix("/0/members/")?;
    let id = u64::from_str_radix(id.strip_suffix("/attributes")?, 16).ok()?;
    let attributes: MemberAttributes = serde_json::from_slice(&request.value).unwrap_or_default();
    Some((MemberId(id), attributes.name))
}

/// Extracts the membership from the v2 tree of a `.snap` file.
pub(crate) fn members_in(tree: &Value) -> Result<GoMembers, String> {
    let below = |name: &str| {
        tree.pointer(&format!("/Root/Children/0/Children/{name}/Children"))
            .and_then(Value::as_object)
            .cloned()
            .unwrap_or_default()
    };
    let id = |text: &str| {
        u64::from_str_radix(text, 16).map_err(|_| format!("{text:?} is not a member ID"))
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
        let raft = value("raftAttributes")?;
        let own = value("attributes")?;
        let id = id(&text)?;
        if !own.client_urls.is_empty() {
            members.published.insert(MemberId(id));
        }
        let is_learner = raft.is_learner;
        let name = own.name;
        let peer_urls = raft.peer_urls;
        members.present.insert(id, Member { id: MemberId(id), name, peer_urls, is_learner });
    }
    for text in below("removed_members").keys() {
        members.removed.insert(id(text)?);
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_has_null_for_the_peer_urls() {
        let mut members = GoMembers::default();
        for (kind, context) in [
            (
                ADD_LEARNER,
                r#"{"id":7,"peerURLs":["http://a:1"],"isLearner":true,"clientURLs":null}"#,
            ),
            (ADD, r#"{"id":7,"peerURLs":null,"isPromote":true}"#),
        ] {
            let change = Change { kind, node: 7, context: context.into() }.encode_to_vec();
            assert!(members.apply(change.into(), &BTreeSet::new()).unwrap().is_some());
        }
        let promoted = &members.present()[0];
        assert_eq!(
            (promoted.is_learner, promoted.peer_urls.join(",")),
            (false, "http://a:1".into())
        );
    }

    #[test]
    fn without_a_snap_file_only_changes_that_the_database_lacks_are_applied() {
        let mut log = GoLog::default();
        log.complete_from = 5;
        for (index, node) in [(5, 2), (7, 3)] {
            let context = format!(r#"{{"peerURLs":["http://a:{node}"]}}"#).into();
            let data = Change { kind: ADD, node, context }.encode_to_vec().into();
            log.entries.insert(index, Entry { kind: 1, term: 1, index, data });
        }
        let stored = StoredMembers { index: 6, ..StoredMembers::default() };
        let members = GoMembers::replay(None, &log, stored).unwrap().present();
        assert_eq!(Vec::from_iter(members.iter().map(|it| it.id.0)), [3]);
    }

    #[test]
    fn whatever_the_database_lists_the_members_are_those_of_the_log() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut log = GoLog::default();
            let mut present = BTreeSet::new();
            let mut removed = BTreeSet::new();
            for index in 1..12 {
                let node = random.u64(1..7);
                let kind = if random.u8(..3) == 0 { REMOVE } else { ADD };
                if kind == REMOVE {
                    removed.extend(present.take(&MemberId(node)));
                } else if !removed.contains(&MemberId(node)) {
                    present.insert(MemberId(node));
                }
                let context = format!(r#"{{"peerURLs":["http://a:{node}"]}}"#).into();
                let data = Change { kind, node, context }.encode_to_vec().into();
                log.entries.insert(index, Entry { kind: 1, term: 1, index, data });
            }
            let mut some = || Vec::from_iter((1..9).filter(|_| random.bool()).map(MemberId));
            let row =
                |id| Member { id, name: String::new(), peer_urls: Vec::new(), is_learner: false };
            let rows = some().into_iter().map(row).collect();
            let stored = StoredMembers { rows, removed: some(), index: 11 };
            let members = GoMembers::replay(None, &log, stored).unwrap();
            assert!(members.present().iter().map(|it| it.id).eq(present), "seed {seed}");
            assert!(members.removed().into_iter().eq(removed), "seed {seed}");
        }
    }
}
