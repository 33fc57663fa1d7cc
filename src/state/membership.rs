//! Replicated membership data: current and removed members, their published attributes, and the
//! cluster version.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use super::logins::FirstAuthRevision;
use super::persistence::changes::Changes;
use etcd_base::types::ids::MemberId;
use etcd_lifecycle::history::HistoryId;
use etcd_proto::internal::MemberAttributes;
use etcd_storage::engine::Space;

/// The attributes that a member publishes once it serves. Peer URLs are part of the Raft membership
/// instead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Published {
    pub name: String,
    pub client_urls: Vec<String>,
    /// The log format level that the member supports; see [`LEVEL`].
    pub level: u32,
}

/// Membership data in the state machine. Readers get an immutable copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    published: BTreeMap<MemberId, Published>,
    cluster_version: Option<String>,
    /// The members of the newest configuration; empty if an earlier release applied that
    /// configuration.
    present: BTreeSet<MemberId>,
    removed: BTreeSet<MemberId>,
}

/// The log format level: 1 added users and roles, 2 trims of the v2 API's history, and 3 limits. A member
/// of 1.0.2 proposes these only once all members have published their level. A new kind of request
/// needs a higher level and such a check, because a member that skipped the request would diverge.
pub const LEVEL: u32 = 3;

/// Storage key of the cluster version, in the same keyspace as the 8-byte member IDs.
const VERSION_KEY: &[u8] = b"cluster_version";
/// Storage keys of the sorted ID lists of current and of removed members.
const PRESENT_KEY: &[u8] = b"present";
const REMOVED_KEY: &[u8] = b"removed";

/// The ID of the history is stored as the name of this member, which no cluster has. The record is
/// applied and hashed like any other, and never listed.
const HISTORY: MemberId = MemberId(0);

/// The attributes that set the ID of the history. Their level holds back no kind of entry.
pub fn history_attributes(id: HistoryId) -> MemberAttributes {
    let name = id.to_string();
    MemberAttributes { member_id: HISTORY.0, name, client_urls: Vec::new(), level: u32::MAX }
}

/// The newest backup is stored in the same way.
const BACKUP: MemberId = MemberId(u64::MAX);

/// The backup that was recorded last. The order of the log decides that, and no clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastBackup {
    /// Unix seconds, by the clock of `member`.
    pub time: i64,
    /// The member that has sent the snapshot.
    pub member: MemberId,
    pub location: String,
}

/// The attributes that record a backup, or that there is none.
pub fn backup_attributes(backup: Option<LastBackup>) -> MemberAttributes {
    let name =
        backup.map(|it| format!("{} {} {}", it.time, it.member.0, it.location)).unwrap_or_default();
    MemberAttributes { member_id: BACKUP.0, name, client_urls: Vec::new(), level: u32::MAX }
}

/// So is the auth revision with which a converted cluster begins.
const AUTH_REVISION: MemberId = MemberId(u64::MAX - 1);

/// The attributes that give all members of a converted cluster one auth revision. The Go etcd before
/// 3.5 raises it again when it replays its log, and a member with a higher one would refuse the
/// writes that the others apply.
pub fn auth_revision_attributes(first: FirstAuthRevision) -> MemberAttributes {
    MemberAttributes {
        member_id: AUTH_REVISION.0,
        name: first.revision.to_string(),
        client_urls: vec![first.time.to_string()],
        level: u32::MAX,
    }
}

impl Members {
    /// Whether [`auth_revision_attributes`] take effect: once, and before any member serves, so that
    /// they undo no change of users.
    pub fn accepts_auth_revision(&self) -> bool {
        self.get(AUTH_REVISION).is_none() && self.iter().next().is_none()
    }

    /// The auth revision that `attributes` set, if they do.
    pub(crate) fn auth_revision_of(&self, attributes: &MemberAttributes) -> Option<u64> {
        let sets = attributes.member_id == AUTH_REVISION.0 && self.accepts_auth_revision();
        attributes.name.parse().ok().filter(|_| sets)
    }

    /// `None` unless the cluster was converted, and the record of that has a time.
    pub fn first_auth_revision(&self) -> Option<FirstAuthRevision> {
        let record = self.get(AUTH_REVISION)?;
        Some(FirstAuthRevision {
            revision: record.name.parse().ok()?,
            time: record.client_urls.first()?.parse().ok()?,
        })
    }

    pub fn last_backup(&self) -> Option<LastBackup> {
        let mut fields = self.get(BACKUP)?.name.splitn(3, ' ');
        Some(LastBackup {
            time: fields.next()?.parse().ok()?,
            member: MemberId(fields.next()?.parse().ok()?),
            location: fields.next()?.to_owned(),
        })
    }

    /// The committed ID of the history. A cluster that has always had one member has none.
    pub fn history(&self) -> Option<HistoryId> {
        HistoryId::parse(&self.get(HISTORY)?.name)
    }

    pub fn get(&self, id: MemberId) -> Option<&Published> {
        self.published.get(&id)
    }

    /// The published attributes of all members, sorted by ID.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, &Published)> {
        self.published
            .iter()
            .map(|(id, one)| (*id, one))
            .filter(|(id, _)| ![HISTORY, BACKUP, AUTH_REVISION].contains(id))
    }

    /// The version the cluster agreed on, such as `3.5.0`.
    pub fn cluster_version(&self) -> Option<&str> {
        self.cluster_version.as_deref()
    }

    pub fn present(&self) -> impl Iterator<Item = MemberId> {
        self.present.iter().copied()
    }

    /// Whether a member was removed. Removal is permanent: IDs are never reused.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    /// All removed members, ascending by id.
    pub fn removed(&self) -> impl Iterator<Item = MemberId> {
        self.removed.iter().copied()
    }

    /// Applies and stages a new configuration of voters and learners. Members left out of it count
    /// as removed and lose their attributes.
    pub(crate) fn configure(&mut self, members: &[MemberId], changes: &mut Changes) {
        let present: BTreeSet<MemberId> = members.iter().copied().collect();
        if present == self.present {
            return;
        }
        let gone: Vec<MemberId> = self.present.difference(&present).copied().collect();
        for id in &gone {
            if self.published.remove(id).is_some() {
                changes.delete(Space::Members, &id.0.to_be_bytes());
            }
        }
        if !gone.is_empty() {
            self.removed.extend(gone);
            changes.put(Space::Members, REMOVED_KEY, &write_ids(&self.removed));
        }
        changes.put(Space::Members, PRESENT_KEY, &write_ids(&present));
        self.present = present;
    }

    /// Stores a member's attributes. Ignored for a removed member, whose proposal may predate its
    /// removal.
    pub(crate) fn publish(&mut self, attributes: &MemberAttributes, changes: &mut Changes) {
        let id = attributes.member_id;
        if self.is_removed(MemberId(id)) {
            return;
        }
        let key = id.to_be_bytes();
        let value = attributes.encode_to_vec();
        if id == AUTH_REVISION.0 && !self.accepts_auth_revision() {
            // The hash has always covered such a proposal, although it has no effect.
            return changes.hash_without_writing(Space::Members, &key, &value);
        }
        changes.put(Space::Members, &key, &value);
        self.published.insert(MemberId(id), read(attributes.clone()));
    }

    /// Sets the cluster version and stages it for storage.
    pub(crate) fn set_cluster_version(&mut self, version: &str, changes: &mut Changes) {
        changes.put(Space::Members, VERSION_KEY, version.as_bytes());
        self.cluster_version = Some(version.to_owned());
    }

    /// Loads one stored membership record. Returns `false` if it is malformed.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        if key == VERSION_KEY {
            self.cluster_version = Some(String::from_utf8_lossy(value).into_owned());
            return true;
        }
        if key == PRESENT_KEY || key == REMOVED_KEY {
            let Some(ids) = read_ids(value) else { return false };
            *if key == PRESENT_KEY { &mut self.present } else { &mut self.removed } = ids;
            return true;
        }
        let Ok(id) = <[u8; 8]>::try_from(key) else { return false };
        let Ok(attributes) = MemberAttributes::decode(value) else { return false };
        self.published.insert(MemberId(u64::from_be_bytes(id)), read(attributes));
        true
    }
}

fn write_ids(ids: &BTreeSet<MemberId>) -> Vec<u8> {
    ids.iter().flat_map(|id| id.0.to_be_bytes()).collect()
}

fn read_ids(bytes: &[u8]) -> Option<BTreeSet<MemberId>> {
    let (ids, rest) = bytes.as_chunks::<8>();
    rest.is_empty().then(|| ids.iter().map(|id| MemberId(u64::from_be_bytes(*id))).collect())
}

fn read(attributes: MemberAttributes) -> Published {
    Published {
        name: attributes.name,
        client_urls: attributes.client_urls,
        level: attributes.level,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_a_backup_is_no_member() {
        let mut members = Members::default();
        let backup = LastBackup { time: 5, member: MemberId(7), location: "db1:/a b".into() };
        for backup in [Some(backup), None] {
            let stored = backup_attributes(backup.clone()).encode_to_vec();
            assert!(members.restore(&BACKUP.0.to_be_bytes(), &stored));
            assert_eq!(members.last_backup(), backup);
            assert_eq!(members.iter().count(), 0);
        }
    }

    #[test]
    fn records_read_back() {
        let attributes = MemberAttributes {
            member_id: 7,
            name: "one".into(),
            client_urls: vec!["http://localhost:2379".into()],
            level: LEVEL,
        };
        let mut members = Members::default();
        assert!(members.restore(&7u64.to_be_bytes(), &attributes.encode_to_vec()));
        assert!(members.restore(VERSION_KEY, b"3.5.0"));
        assert!(!members.restore(b"odd", b""));
        assert!(!members.restore(REMOVED_KEY, &[0; 9]));
        assert!(members.restore(REMOVED_KEY, &[3_u64, 9].map(u64::to_be_bytes).concat()));
        assert_eq!(members.removed().collect::<Vec<_>>(), [MemberId(3), MemberId(9)]);
        assert!(members.is_removed(MemberId(9)) && !members.is_removed(MemberId(7)));
        assert_eq!(members.get(MemberId(7)).map(|one| one.name.as_str()), Some("one"));
        assert_eq!(members.cluster_version(), Some("3.5.0"));
        assert_eq!(members.get(MemberId(7)).map(|one| one.level), Some(LEVEL));
    }
}
