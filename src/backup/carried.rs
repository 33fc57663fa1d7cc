//! The count of what was carried over into a new data directory.

use std::collections::HashSet;
use std::fmt;

use prost::Message;
use xxhash_rust::xxh3::xxh3_128;

use super::contents::Contents;
use super::error::BackupError;
use super::go_v2::V2Counts;
use crate::proto::mvccpb::KeyValue;
use crate::state::{Reader, StateMetadata};
use crate::types::revision::Revision;

/// How many things of each kind came along.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Carried {
    /// Keys of API version 3 that exist at the newest revision.
    pub keys: u64,
    /// Leases.
    pub leases: usize,
    /// Users.
    pub users: usize,
    /// Roles.
    pub roles: usize,
    /// Nodes of API version 2.
    pub v2: V2Counts,
}

impl Carried {
    pub(super) fn of(metadata: &StateMetadata, keys: u64) -> Self {
        let StateMetadata { leases, users, roles, .. } = metadata;
        let (leases, users, roles) = (leases.len(), users.len(), roles.len());
        Self { keys, leases, users, roles, v2: V2Counts::default() }
    }

    pub(super) fn read(reader: &Reader) -> Self {
        let (keys, leases, auth) = (reader.key_counts().0, reader.leases().len(), reader.auth());
        let (users, roles) = (auth.users().count(), auth.roles().count());
        Self { keys, leases, users, roles, v2: V2Counts::default() }
    }
}

impl fmt::Display for Carried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { keys, leases, users, roles, v2 } = self;
        write!(f, "keys {keys}, leases {leases}, users {users}, roles {roles}, {v2}")
    }
}

/// How many keys exist at the newest revision of a database. Needs far less memory than an index.
pub(super) fn count_keys(contents: &Contents) -> Result<u64, BackupError> {
    let mut live = HashSet::new();
    for pair in contents.records()? {
        let (at, record) = pair?;
        // Building the state has checked both. A restore with a bump leaves a record without a key.
        let is_tombstone = Revision::from_bytes(&at).is_some_and(|(_, tombstone)| tombstone);
        let key = KeyValue::decode(record).unwrap_or_default().key;
        if is_tombstone {
            live.remove(&xxh3_128(&key));
        } else if !key.is_empty() {
            live.insert(xxh3_128(&key));
        }
    }
    Ok(live.len() as u64)
}
