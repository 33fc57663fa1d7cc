//! The Go etcd's rules for users and roles, where a replay of its WAL needs them.
//!
//! Old releases store their applied index only with a change of keys. So their database may hold the
//! effects of later changes of users and roles, and applying those again can grant what was refused.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use etcd_proto::authpb::Permission;
use etcd_proto::internal::Request;
use etcd_proto::internal::request::Op;
use etcd_state::StateMetadata;
use etcd_state::auth::ROOT;

/// Grants a permission as the Go etcd does, which replaces only the first one with that key. Returns
/// whether the role now has the range once more.
pub(crate) fn grant(all: &mut Vec<Permission>, granted: &Permission) -> bool {
    let first = all.partition_point(|one| one.key < granted.key);
    let end = all.partition_point(|one| one.key <= granted.key);
    let same_key = all.get_mut(first..end).unwrap_or_default();
    let same_range = same_key.iter().position(|one| one.range_end == granted.range_end);
    match same_key.first_mut().filter(|_| same_range == Some(0)) {
        Some(one) => one.perm_type = granted.perm_type,
        None => all.insert(end, granted.clone()),
    }
    same_range.is_some_and(|position| position > 0)
}

pub(crate) fn is_change(request: &Request) -> bool {
    matches!(
        request.op,
        Some(
            Op::AuthEnable(_)
                | Op::AuthDisable(_)
                | Op::UserAdd(_)
                | Op::UserDelete(_)
                | Op::UserChangePassword(_)
                | Op::UserGrantRole(_)
                | Op::UserRevokeRole(_)
                | Op::RoleAdd(_)
                | Op::RoleDelete(_)
                | Op::RoleGrantPermission(_)
                | Op::RoleRevokePermission(_)
        )
    )
}

/// A logged change of users or roles, which may have been refused.
pub(crate) struct Change<'a> {
    request: &'a Request,
    /// Whether the password that it sets is the one in the database.
    has_stored_password: bool,
}

impl<'a> Change<'a> {
    pub(crate) fn new(request: &'a Request, password: &str, state: &StateMetadata) -> Self {
        let name = match &request.op {
            Some(Op::UserAdd(it)) => Some(&it.name),
            Some(Op::UserChangePassword(it)) => Some(&it.name),
            _ => None,
        };
        let user = name.and_then(|name| state.users.iter().find(|user| user.name == *name));
        let has_stored_password = user.is_some_and(|user| {
            bcrypt::verify(password, &text(&user.password)).unwrap_or(password.is_empty())
        });
        Self { request, has_stored_password }
    }
}

#[derive(Clone, Debug, PartialEq)]
struct User {
    has_stored_password: bool,
    roles: BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct GoAuth {
    enabled: bool,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Vec<Permission>>,
}

impl GoAuth {
    pub(crate) fn of(state: &StateMetadata) -> Self {
        let users = state.users.iter().map(|user| {
            (
                text(&user.name),
                User { has_stored_password: true, roles: user.roles.iter().cloned().collect() },
            )
        });
        let roles = state.roles.iter().map(|role| (text(&role.name), role.key_permission.clone()));
        Self { enabled: state.auth_enabled, users: users.collect(), roles: roles.collect() }
    }

    /// How many of `changes`, which follow the stored index, this state already holds.
    pub(crate) fn count_applied(&self, changes: &[Change<'_>]) -> usize {
        (1..=changes.len()).rfind(|count| self.is_result_of(&changes[..*count])).unwrap_or(0)
    }

    /// Whether `changes` lead to each user and role as it is: from itself, or from before they
    /// created it.
    fn is_result_of(&self, changes: &[Change<'_>]) -> bool {
        let results = [self.clone(), self.before(changes)].map(|mut auth| {
            changes.iter().for_each(|change| _ = auth.apply(change));
            auth
        });
        let all = || results.iter().chain([self]);
        let has_user =
            |name| results.iter().any(|it| it.users.get::<str>(name) == self.users.get(name));
        let has_role =
            |name| results.iter().any(|it| it.permissions(name) == self.permissions(name));
        results.iter().any(|it| it.enabled == self.enabled)
            && all().flat_map(|it| it.users.keys()).map(String::as_str).all(has_user)
            && all().flat_map(|it| it.roles.keys()).map(String::as_str).all(has_role)
    }

    /// This state without the users and roles that `changes` add.
    fn before(&self, changes: &[Change<'_>]) -> Self {
        let mut auth = self.clone();
        for Change { request, .. } in changes.iter().rev() {
            match &request.op {
                Some(Op::UserAdd(it)) if self.is_admin(request) => _ = auth.users.remove(&it.name),
                Some(Op::RoleAdd(it)) if self.is_admin(request) => _ = auth.roles.remove(&it.name),
                // A request names its user only while authentication is enabled.
                Some(Op::AuthEnable(_) | Op::AuthDisable(_)) => {
                    auth.enabled = !request.user.is_empty()
                }
                _ => {}
            }
        }
        auth
    }

    fn permissions(&self, role: &str) -> Option<BTreeSet<(&Bytes, &Bytes, i32)>> {
        Some(
            self.roles.get(role)?.iter().map(|it| (&it.key, &it.range_end, it.perm_type)).collect(),
        )
    }

    fn is_root(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.roles.contains(ROOT))
    }

    /// Whether a request was allowed, if its lack of a user means that none was needed.
    fn is_admin(&self, request: &Request) -> bool {
        !self.enabled || request.user.is_empty() || self.is_root(&request.user)
    }

    /// `None` if the change is refused.
    fn apply(&mut self, change: &Change<'_>) -> Option<()> {
        let &Change { request, has_stored_password } = change;
        let is_allowed = !self.enabled || self.is_root(&request.user);
        let enabled = self.enabled;
        let is_kept = |name: &str| enabled && name == ROOT;
        match request.op.as_ref().filter(|_| is_allowed)? {
            Op::AuthEnable(_) => self.enabled |= self.is_root(ROOT),
            Op::AuthDisable(_) => self.enabled = false,
            Op::UserAdd(it) if !it.name.is_empty() => {
                let user = User { has_stored_password, roles: BTreeSet::new() };
                self.users.entry(it.name.clone()).or_insert(user);
            }
            Op::UserDelete(it) if !is_kept(&it.name) => _ = self.users.remove(&it.name),
            Op::UserChangePassword(it) => {
                self.users.get_mut(&it.name)?.has_stored_password = has_stored_password
            }
            Op::UserGrantRole(it) if it.role == ROOT || self.roles.contains_key(&it.role) => {
                self.users.get_mut(&it.user)?.roles.insert(it.role.clone());
            }
            Op::UserRevokeRole(it) if !(is_kept(&it.name) && it.role == ROOT) => {
                self.users.get_mut(&it.name)?.roles.remove(&it.role);
            }
            Op::RoleAdd(it) => _ = self.roles.entry(it.name.clone()).or_default(),
            Op::RoleDelete(it) if !is_kept(&it.role) => {
                self.roles.remove(&it.role)?;
                self.users.values_mut().for_each(|user| _ = user.roles.remove(&it.role));
            }
            Op::RoleGrantPermission(it) => {
                _ = grant(self.roles.get_mut(&it.name)?, it.perm.as_ref()?)
            }
            Op::RoleRevokePermission(it) => {
                let all = self.roles.get_mut(&it.role)?;
                all.retain(|one| one.key != it.key || one.range_end != it.range_end);
            }
            _ => return None,
        }
        Some(())
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_proto::etcdserverpb as rpc;

    fn random_request(random: &mut fastrand::Rng) -> Request {
        let name = random.char('a'..='b').to_string();
        let role = random.char('a'..='b').to_string();
        let range_end = Bytes::from(["", "d"][random.usize(..2)]);
        let perm = Some(Permission { perm_type: random.i32(0..2), key: "c".into(), range_end });
        let op = match random.u8(..9) {
            0 => Op::UserAdd(rpc::AuthUserAddRequest { name, ..Default::default() }),
            1 => Op::UserDelete(rpc::AuthUserDeleteRequest { name }),
            2 => Op::RoleAdd(rpc::AuthRoleAddRequest { name }),
            3 => Op::RoleDelete(rpc::AuthRoleDeleteRequest { role }),
            4 => Op::UserRevokeRole(rpc::AuthUserRevokeRoleRequest { name, role }),
            5 | 6 => Op::UserGrantRole(rpc::AuthUserGrantRoleRequest { user: name, role }),
            _ => Op::RoleGrantPermission(rpc::AuthRoleGrantPermissionRequest { name, perm }),
        };
        Request { op: Some(op), ..Request::default() }
    }

    #[test]
    fn wherever_the_database_stands_the_rest_of_the_log_leads_to_the_same_access() {
        for seed in 0..300 {
            let mut random = fastrand::Rng::with_seed(seed);
            let requests = Vec::from_iter((0..14).map(|_| random_request(&mut random)));
            let change = |request| Change { request, has_stored_password: true };
            let changes = Vec::from_iter(requests.iter().map(change));
            let after = |mut auth: GoAuth, changes: &[Change<'_>]| {
                changes.iter().for_each(|change| _ = auth.apply(change));
                auth
            };
            let expected = after(GoAuth::default(), &changes);
            for stored in 0..=changes.len() {
                let database = after(GoAuth::default(), &changes[..stored]);
                let count = database.count_applied(&changes);
                assert!(count >= stored, "seed {seed}: {count} of {stored}");
                let got = after(database, &changes[count..]);
                assert_eq!(got.users, expected.users, "seed {seed} at {stored}");
                for role in ["a", "b"] {
                    assert_eq!(
                        got.permissions(role),
                        expected.permissions(role),
                        "seed {seed} at {stored}"
                    );
                }
            }
        }
    }
}
