//! What a member of the Go etcd holds for API version 2. That is not in its database, but in the tree of its newest
//! snapshot file and in the entries of its log since.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use bytes::Bytes;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::error::BackupError;
use super::go_log::GoLog;
use super::go_members::GoMembers;
use super::go_snapshot::GoSnapshot;
use super::v2_tree::V2Tree;

/// A key or a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct V2Node {
    /// `None` for a directory.
    pub(super) value: Option<Bytes>,
    pub(super) created: i64,
    pub(super) modified: i64,
    /// Nanoseconds since 1970; zero for never.
    pub(super) expires: u64,
}

/// A time in Go's JSON as [`V2Node::expires`] has it. Go's zero time is before 1970.
pub(super) fn parse_expiry(text: &str) -> Result<u64, String> {
    let time = OffsetDateTime::parse(text, &Rfc3339);
    let time = time.map_err(|error| format!("{text:?} is not a time: {error}"))?;
    Ok(u64::try_from(time.unix_timestamp_nanos().max(0)).unwrap_or(u64::MAX))
}

/// The users and roles of version 2, which this program does not serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct V2Auth {
    /// How many users there are.
    pub users: usize,
    /// How many roles there are, beside the built-in `root`.
    pub roles: usize,
    /// Whether they guard the keys.
    pub enabled: bool,
}

impl V2Auth {
    /// Whether nothing is lost without them.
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

/// How many nodes there are of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct V2Counts {
    /// Nodes with a value.
    pub keys: usize,
    /// Directories, without the root.
    pub directories: usize,
    /// Keys and directories that expire.
    pub ttls: usize,
}

impl fmt::Display for V2Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { keys, directories, ttls } = self;
        write!(f, "v2 keys {keys}, v2 directories {directories}, v2 TTLs {ttls}")
    }
}

/// Everything that clients of version 2 have stored.
#[derive(Clone, Debug, Default)]
pub struct V2Content {
    /// By their paths as clients see them.
    pub(super) nodes: BTreeMap<String, V2Node>,
    /// The index of the last change.
    pub(super) index: i64,
    /// Whether clients are known to have written keys, if only ones that are gone.
    pub(super) is_used: bool,
    pub(super) auth: V2Auth,
}

impl V2Content {
    /// Reads the data directory of a member.
    ///
    /// # Errors
    /// Its log or its snapshot file is missing or damaged.
    pub fn read(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, BackupError> {
        let member = data_dir.join("member");
        let log = GoLog::read(wal_dir.unwrap_or(&member.join("wal")), u64::MAX)?;
        let snapshot = GoSnapshot::newest(&member.join("snap"), &log)?;
        let members = GoMembers::replay(snapshot.as_ref(), &log, Vec::new(), &[])?;
        Self::of(snapshot.as_ref(), &log, &members)
    }

    /// Applies the log to the tree of the snapshot file.
    pub(super) fn of(
        snapshot: Option<&GoSnapshot>,
        log: &GoLog,
        members: &GoMembers,
    ) -> Result<Self, BackupError> {
        let first = snapshot.map_or(0, |snapshot| snapshot.index).saturating_add(1);
        if log.complete_from > first {
            return Err(BackupError::V2Incomplete { first, last: log.complete_from - 1 });
        }
        let mut tree = match snapshot {
            Some(GoSnapshot { path, tree, .. }) => {
                V2Tree::parse(tree).map_err(|why| BackupError::File { path: path.clone(), why })?
            }
            None => V2Tree::new(),
        };
        for (index, entry) in log.entries.range(first..) {
            match members.accepted.get(index) {
                Some(change) => tree.change_members(*change),
                None => tree.apply(entry),
            }
        }
        Ok(tree.into_content())
    }

    /// Whether version 2 holds nothing of its users.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.auth.is_empty()
    }

    /// Counts its nodes.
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
