//! How the users and roles of a cluster differ from those of a file.
//!
//! `etcdctl auth apply` prints and sends these changes, and a pod proposes them. Both grant before
//! they revoke, so that access which both states allow is never interrupted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{APPLY_MARK, AuthFile, CHART_MARK, ROOT, keys};
use etcd_proto::authpb::Permission;

impl AuthFile {
    /// Whether a user with the roles `held` is managed under this mark, and is left out of the file.
    pub fn drops(&self, user: &str, held: &[String], mark: &str) -> bool {
        user != ROOT && !self.users.contains_key(user) && held.iter().any(|role| role == mark)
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

/// The changes that give a user exactly the wanted roles and one mark. The other mark is revoked,
/// so only the source that has last declared a user can delete it.
pub struct RoleChanges<'a> {
    /// The mark comes first, so that an interrupted run leaves no unmarked user with permissions.
    pub grants: Vec<&'a str>,
    pub revocations: Vec<&'a str>,
}

impl<'a> RoleChanges<'a> {
    pub fn between(held: &'a [String], wanted: &'a BTreeSet<String>, mark: &'a str) -> Self {
        let all = [mark].into_iter().chain(wanted.iter().map(String::as_str));
        let missing = all.filter(|role| !held.iter().any(|it| it == role));
        let surplus = held.iter().filter(|role| *role != mark && !wanted.contains(*role));
        Self { grants: missing.collect(), revocations: surplus.map(String::as_str).collect() }
    }

    /// Whether the changes go beyond the marks, which permit nothing.
    pub fn affect_access(&self) -> bool {
        let mut roles = self.grants.iter().chain(&self.revocations);
        roles.any(|role| ![APPLY_MARK, CHART_MARK].contains(role))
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
    fn only_a_user_with_the_own_mark_other_than_root_is_dropped() {
        let file = parse("users: {kept: []}").unwrap();
        for (own, other) in [(APPLY_MARK, CHART_MARK), (CHART_MARK, APPLY_MARK)] {
            let marked = names(&[own]);
            assert!(file.drops("gone", &marked, own));
            assert!(!file.drops("kept", &marked, own) && !file.drops(ROOT, &marked, own));
            assert!(!file.drops("by-hand", &names(&["app"]), own));
            assert!(!file.drops("foreign", &names(&[other]), own));
        }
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
    fn the_own_mark_is_granted_first_and_replaces_the_other() {
        let wanted = BTreeSet::from_iter(names(&["a", "b"]));
        for (held, grants, revocations, affect_access) in [
            (&[][..], &[APPLY_MARK, "a", "b"][..], &[][..], true),
            (&["a", "b"], &[APPLY_MARK], &[], false),
            (&["a", "b", APPLY_MARK], &[], &[], false),
            (&["a", "b", CHART_MARK], &[APPLY_MARK], &[CHART_MARK], false),
            (&["a", "b", APPLY_MARK, ROOT], &[], &[ROOT], true),
            (&["b", "c", APPLY_MARK], &["a"], &["c"], true),
        ] {
            let held = names(held);
            let changes = RoleChanges::between(&held, &wanted, APPLY_MARK);
            assert_eq!(changes.grants, grants, "{held:?}");
            assert_eq!(changes.revocations, revocations, "{held:?}");
            assert_eq!(changes.affect_access(), affect_access, "{held:?}");
        }
    }
}
