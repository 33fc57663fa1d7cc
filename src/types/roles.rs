//! Roles that grant one task which otherwise needs the role `root`. They are created and granted like any other.

/// May take snapshots.
pub const SNAPSHOT: &str = "etcd:snapshot";
/// May add learners and promote them.
pub const JOIN: &str = "etcd:join";
