//! Roles that grant one task which otherwise needs the role `root`. They are created and granted like any other.

/// The role that may take snapshots.
pub const SNAPSHOT: &str = "etcd:snapshot";
/// The role that may add learners and promote them.
pub const JOIN: &str = "etcd:join";
