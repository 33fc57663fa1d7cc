//! Counts what an import or a live migration carried into the new data directory.

use std::fmt;

use crate::go::v2::V2Counts;
use etcd_state::{Reader, StateMetadata};

/// The number of imported objects of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Carried {
    /// Keys of API version 3 that exist at the newest revision.
    pub keys: u64,
    pub leases: usize,
    pub users: usize,
    pub roles: usize,
    pub v2: V2Counts,
}

impl Carried {
    pub(crate) fn of(metadata: &StateMetadata, keys: u64) -> Self {
        let StateMetadata { leases, users, roles, .. } = metadata;
        let leases = leases.len();
        let users = users.len();
        let roles = roles.len();
        Self { keys, leases, users, roles, v2: V2Counts::default() }
    }

    pub(crate) fn read(reader: &Reader) -> Self {
        let keys = reader.key_counts().0;
        let leases = reader.leases().len();
        let auth = reader.auth();
        let users = auth.users().count();
        let roles = auth.roles().count();
        Self { keys, leases, users, roles, v2: V2Counts::default() }
    }
}

impl fmt::Display for Carried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { keys, leases, users, roles, v2 } = self;
        write!(f, "keys {keys}, leases {leases}, users {users}, roles {roles}, {v2}")
    }
}
