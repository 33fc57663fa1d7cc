//! The contents of a Go etcd member's v2 store. They are not in its database, but in its newest
//! `.snap` file and the WAL entries after it.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::entry::v2_request;
use super::log::GoLog;
use super::members::{GoMembers, StoredMembers};
use super::snapshot::GoSnapshot;
use super::v2_tree::V2Tree;
use crate::MigrationError;
use etcd_snapshot::SnapshotError;

/// A key or a directory of the v2 store.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct V2Node {
    /// The key's value; `None` for a directory.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub(crate) value: Option<Bytes>,
    #[prost(int64, tag = "2")]
    pub(crate) created: i64,
    #[prost(int64, tag = "3")]
    pub(crate) modified: i64,
    /// Expiry in nanoseconds since 1970; zero for never.
    #[prost(uint64, tag = "4")]
    pub(crate) expires: u64,
}

/// Parses an RFC 3339 time for [`V2Node::expires`]. Go's zero time is before 1970, and becomes
/// zero.
pub(crate) fn parse_expiry(text: &str) -> Result<u64, String> {
    let time = OffsetDateTime::parse(text, &Rfc3339);
    let time = time.map_err(|error| format!("{text:?} is not a time: {error}"))?;
    Ok(u64::try_from(time.unix_timestamp_nanos().max(0)).unwrap_or(u64::MAX))
}

/// Counts of the v2 API's users and roles, which this server does not support.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct V2Auth {
    pub users: usize,
    /// Number of roles, not counting the built-in `root`.
    pub roles: usize,
    pub enabled: bool,
}

impl V2Auth {
    /// Whether there are no v2 users or roles to lose.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for V2Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.enabled { "enabled" } else { "disabled" };
        write!(f, "v2 users {}, v2 roles {}, v2 authentication {state}", self.users, self.roles)
    }
}

/// The number of v2 nodes of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct V2Counts {
    pub keys: usize,
    /// Number of v2 directories, without the root.
    pub directories: usize,
    /// Number of v2 keys and directories that have a TTL.
    pub ttls: usize,
}

impl fmt::Display for V2Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { keys, directories, ttls } = self;
        write!(f, "v2 keys {keys}, v2 directories {directories}, v2 TTLs {ttls}")
    }
}

/// Everything that clients of the v2 API have stored.
#[derive(Clone, Debug, Default)]
pub struct V2Content {
    /// The v2 nodes, keyed by the path that clients see.
    pub(crate) nodes: BTreeMap<String, V2Node>,
    /// The v2 store's index (`X-Etcd-Index`) at its last change.
    pub(crate) index: i64,
    /// Whether clients are known to have written v2 keys, even if all are gone by now.
    pub(crate) is_used: bool,
    pub(crate) auth: V2Auth,
    /// Whether `etcdutl revert` began this store, so that the nodes among the v3 keys are old copies.
    pub(crate) is_reverted: bool,
    /// Whether a conversion in place carries it in, and not an import.
    pub(crate) is_converted: bool,
    /// Whether the cluster runs etcd 3.3, which has other defaults than later releases.
    pub(crate) is_of_3_3: bool,
    /// Whether the store names a release. After `etcdutl revert` it does once the Go etcd has served.
    pub(crate) has_version: bool,
}

impl V2Content {
    /// Reads the v2 store from a Go etcd member's data directory.
    pub fn read(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, MigrationError> {
        let member = data_dir.join("member");
        let log = GoLog::read(wal_dir.unwrap_or(&member.join("wal")), u64::MAX)?;
        let snapshot = GoSnapshot::newest(&member.join("snap"), &log)?;
        let members = GoMembers::replay(snapshot.as_ref(), &log, StoredMembers::default())?;
        Self::of(snapshot.as_ref(), &log, &members)
    }

    /// Rebuilds a Go etcd's v2 store by replaying its WAL on top of its `.snap` file.
    pub(crate) fn of(
        snapshot: Option<&GoSnapshot>,
        log: &GoLog,
        members: &GoMembers,
    ) -> Result<Self, MigrationError> {
        let first = snapshot.map_or(0, |snapshot| snapshot.index).saturating_add(1);
        if log.complete_from > first {
            return Err(MigrationError::V2Incomplete { first, last: log.complete_from - 1 });
        }
        let mut tree = match snapshot {
            Some(GoSnapshot { path, tree, .. }) => V2Tree::parse(tree)
                .map_err(|why| SnapshotError::File { path: path.clone(), why })?,
            None => V2Tree::new(),
        };
        let mut requests = log.entries.range(first..).filter_map(|(_, entry)| v2_request(entry));
        tree.last_version = requests.rfind(|it| it.path == "/0/version").map(|it| it.value);
        for (index, entry) in log.entries.range(first..) {
            match members.accepted.get(index) {
                Some(change) => tree.change_members(*change),
                None => tree.apply(entry),
            }
        }
        Ok(tree.into_content())
    }

    /// Adds a node unless its directory is missing, as it is once that has expired.
    pub(crate) fn add_if_reachable(&mut self, path: String, node: V2Node) {
        let Some((above, name)) = path.rsplit_once('/') else { return };
        let is_directory =
            above.is_empty() || self.nodes.get(above).is_some_and(|it| it.value.is_none());
        if is_directory && !name.is_empty() {
            self.nodes.insert(path, node);
        }
    }

    /// Whether the v2 store has no keys, users or roles.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.auth.is_empty()
    }

    pub fn counts(&self) -> V2Counts {
        let keys = self.nodes.values().filter(|node| node.value.is_some()).count();
        let ttls = self.nodes.values().filter(|node| node.expires != 0).count();
        V2Counts { keys, directories: self.nodes.len() - keys, ttls }
    }
}

impl fmt::Display for V2Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", self.counts(), self.auth)
    }
}
