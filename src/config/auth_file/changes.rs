//! How the users and roles of a cluster differ from those of a file.
//!
//! `etcdctl auth apply` prints and sends these changes, and a pod proposes them. Both grant before
//! they revoke, so that access which both states allow is never interrupted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{AuthFile, MARK, ROOT, keys};
use etcd_proto::authpb::Permission;

impl AuthFile {
    /// Whether a user with the roles `held` was named by an earlier file, and is left out of this one.
    pub fn drops(&self, user: &str, held: &[String]) -> bool {
        user != ROOT && !self.users.contains_key(user) && held.iter().any(|role| role == MARK)
    }
}

/// The changes that give a role exactly the wanted permissions.
pub struct PermissionChanges<'a> {
    /// In the order of the file. A grant replaces the permission for the same keys.
    pub grants: Vec<&'a Permission>,
    /// The key and the range end of each permission, in ascending order.
    pub revocations: Vec<(Bytes, Bytes)>,
}

impl<'a> PermissionChanges<'a> {
    pub fn between(held: &[Permission], wanted: &'a [Permission]) -> Self {
        let mut surplus: BTreeMap<_, _> = held.iter().map(|it| (keys(it), it.perm_type)).collect();
        let missing = wanted.iter().filter(|it| surplus.remove(&keys(it)) != Some(it.perm_type));
        Self { grants: missing.collect(), revocations: surplus.into_keys().collect() }
    }

    pub fn is_empty(&self) -> bool {
        self.grants.is_empty() && self.revocations.is_empty()
    }
}

/// The changes that give a user exactly the wanted roles and [`MARK`].
pub struct RoleChanges<'a> {
    /// The mark comes first, so that an interrupted run leaves no unmarked user with permissions.
    pub grants: Vec<&'a str>,
    pub revocations: Vec<&'a str>,
}

impl<'a> RoleChanges<'a> {
    pub fn between(held: &'a [String], wanted: &'a BTreeSet<String>) -> Self {
        let all = [MARK].into_iter().chain(wanted.iter().map(String::as_str));
        let missing = all.filter(|role| !held.iter().any(|it| it == role));
        let surplus = held.iter().filter(|role| *role != MARK && !wanted.contains(*role));
        Self { grants: missing.collect(), revocations: surplus.map(String::as_str).collect() }
    }

    /// Whether the changes go beyond the mark, which permits nothing.
    pub fn affect_access(&self) -> bool {
        self.grants.iter().chain(&self.revocations).any(|role| *role != MARK)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth_file::parse;

    fn names(roles: &[&str]) -> Vec<String> {
        roles.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_a_marked_user_other_than_root_is_dropped() {
        let file = parse("users: {kept: []}").unwrap();
        let marked = names(&[MARK]);
        assert!(file.drops("gone", &marked));
        assert!(!file.drops("kept", &marked) && !file.drops(ROOT, &marked));
        assert!(!file.drops("by-hand", &names(&["app"])));
    }

    #[test]
    fn other_access_to_the_same_keys_is_granted_and_not_revoked() {
        let file = parse(
            "users: {}\nroles:\n  held: [{key: z, access: read}, {key: b, access: read}, \
             {prefix: c, access: read}, {key: d, access: read}]\n  wanted: [{key: d, access: write}, \
             {key: b, access: read}, {key: c, access: read}]\n",
        );
        let roles = file.unwrap().roles;
        let held = &roles["held"];
        let wanted = &roles["wanted"];
        let changes = PermissionChanges::between(held, wanted);
        assert_eq!(changes.grants, [&wanted[0], &wanted[2]]);
        assert_eq!(changes.revocations, [keys(&held[2]), keys(&held[0])]);
        assert!(!changes.is_empty() && PermissionChanges::between(held, held).is_empty());
    }

    #[test]
    fn the_mark_is_granted_first_and_never_revoked() {
        let wanted = BTreeSet::from_iter(names(&["a", "b"]));
        for (held, grants, revocations, affect_access) in [
            (&[][..], &[MARK, "a", "b"][..], &[][..], true),
            (&["a", "b"], &[MARK], &[], false),
            (&["a", "b", MARK], &[], &[], false),
            (&["a", "b", MARK, ROOT], &[], &[ROOT], true),
            (&["b", "c", MARK], &["a"], &["c"], true),
        ] {
            let held = names(held);
            let changes = RoleChanges::between(&held, &wanted);
            assert_eq!(changes.grants, grants, "{held:?}");
            assert_eq!(changes.revocations, revocations, "{held:?}");
            assert_eq!(changes.affect_access(), affect_access, "{held:?}");
        }
    }
}
