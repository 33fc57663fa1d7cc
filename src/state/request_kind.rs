//! What kinds of requests there are, under etcd's names.

use crate::proto::internal::request::Op;

/// How many there are.
pub const KINDS: usize = 23;

/// A place among the kinds and etcd's word for it.
pub const fn kind(op: &Op) -> (usize, &'static str) {
    match op {
        Op::Put(_) => (0, "Put"),
        Op::DeleteRange(_) => (1, "DeleteRange"),
        Op::Txn(_) => (2, "Txn"),
        Op::Compaction(_) => (3, "Compaction"),
        Op::LeaseGrant(_) => (4, "LeaseGrant"),
        Op::LeaseRevoke(_) => (5, "LeaseRevoke"),
        Op::LeaseCheckpoint(_) => (6, "LeaseCheckpoint"),
        Op::Alarm(_) => (7, "Alarm"),
        Op::MemberAttributes(_) => (8, "ClusterMemberAttrSet"),
        Op::ClusterVersion(_) => (9, "ClusterVersionSet"),
        Op::AuthEnable(_) => (10, "AuthEnable"),
        Op::AuthDisable(_) => (11, "AuthDisable"),
        Op::Authenticate(_) => (12, "Authenticate"),
        Op::UserAdd(_) => (13, "AuthUserAdd"),
        Op::UserDelete(_) => (14, "AuthUserDelete"),
        Op::UserChangePassword(_) => (15, "AuthUserChangePassword"),
        Op::UserGrantRole(_) => (16, "AuthUserGrantRole"),
        Op::UserRevokeRole(_) => (17, "AuthUserRevokeRole"),
        Op::RoleAdd(_) => (18, "AuthRoleAdd"),
        Op::RoleDelete(_) => (19, "AuthRoleDelete"),
        Op::RoleGrantPermission(_) => (20, "AuthRoleGrantPermission"),
        Op::RoleRevokePermission(_) => (21, "AuthRoleRevokePermission"),
        Op::TrimV2(_) => (22, "TrimV2"),
    }
}
