//! Users, roles and their permissions.
//!
//! [`Auth`] is replicated state: log entries change it, and it is part of snapshots and of the
//! rolling hash. `state/apply/check_permission.rs` makes all authorization decisions from it.
//! Tokens are kept elsewhere, because they are per member and temporary.

mod change;
mod name_map;
mod range_permissions;
mod read_access;
mod store;
mod stored_role;

use std::sync::Arc;

pub use change::has_no_password;
pub use read_access::ReadAccess;
pub use store::Auth;
pub(super) use store::KeyAccess;

use etcd_proto::internal::Request;

/// The name of the user, and of the role, that may do everything.
pub const ROOT: &str = "root";

/// The identity behind a request, as authenticated by the member that received it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A cluster member acting for itself, with all permissions.
    Member,
    /// The holder of an administrator's certificate with this name, who needs no user. The log
    /// records it as a [`Self::Member`], so no user or role takes part when it is applied.
    Administrator(Arc<str>),
    /// Not logged in: no token and no usable client certificate.
    Nobody,
    /// A named user, which need not exist in the auth store.
    User {
        name: Arc<str>,
        /// The auth revision at which the user was authenticated.
        revision: u64,
    },
}

impl Caller {
    /// Who made this request, as recorded in its Raft log entry.
    pub fn of(request: &Request) -> Self {
        if request.internal {
            return Self::Member;
        }
        // Auth revisions start at 1, so 0 means that no user was recorded.
        if request.user.is_empty() && request.auth_revision == 0 {
            return Self::Nobody;
        }
        Self::User { name: request.user.as_str().into(), revision: request.auth_revision }
    }

    /// Records this identity in a request for the Raft log.
    pub fn sign(&self, request: &mut Request) {
        match self {
            Self::Member => request.internal = true,
            Self::Administrator(name) => {
                request.internal = true;
                name.as_ref().clone_into(&mut request.user);
            }
            Self::Nobody => {}
            Self::User { name, revision } => {
                name.as_ref().clone_into(&mut request.user);
                request.auth_revision = *revision;
            }
        }
    }

    /// Whether the caller may do everything, whatever the users and roles are.
    pub fn is_unrestricted(&self) -> bool {
        matches!(self, Self::Member | Self::Administrator(_))
    }

    pub fn name(&self) -> Option<&Arc<str>> {
        match self {
            Self::User { name, .. } | Self::Administrator(name) => Some(name),
            Self::Member | Self::Nobody => None,
        }
    }

    pub fn revision(&self) -> Option<u64> {
        match self {
            Self::User { revision, .. } => Some(*revision),
            Self::Member | Self::Administrator(_) | Self::Nobody => None,
        }
    }
}
