//! The changes that make users and roles match a file, as `etcdctl auth apply` does under its own
//! mark. A member needs no login, so it needs none of that command's care for its caller.

use std::collections::{BTreeMap, BTreeSet};

use etcd_config::auth_file::{AuthFile, CHART_MARK, PermissionChanges, RoleChanges};
use etcd_proto::authpb::Permission;
use etcd_proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
};
use etcd_proto::internal::request::Op;
use etcd_state::auth::{Auth, ROOT, has_no_password};

/// The hashes of the passwords that are to be set, by user.
pub(super) type NewPasswords = BTreeMap<String, String>;

pub(in crate::server) struct Change {
    pub(in crate::server) op: Op,
    /// Such as "add the user shop".
    pub(in crate::server) text: String,
}

pub(super) fn changes(auth: &Auth, file: &AuthFile, passwords: &NewPasswords) -> Vec<Change> {
    let mut plan = Plan { auth, changes: Vec::new() };
    // Later, these users would briefly get what the file adds to their roles.
    for name in auth.users() {
        if auth.user(name).is_some_and(|user| file.drops(name, &user.roles, CHART_MARK)) {
            plan.delete_user(name);
        }
    }
    plan.add_role(ROOT);
    plan.set_role(CHART_MARK, &[]);
    for (role, permissions) in &file.roles {
        plan.set_role(role, permissions);
    }
    for (name, roles) in &file.users {
        let held = plan.set_user(name, passwords.get(name));
        plan.set_roles(name, held, roles);
    }
    plan.enable(passwords.get(ROOT));
    plan.changes
}

/// The changes that enable authentication with this hash of root's password; none if it is enabled.
pub(in crate::server) fn first_root(auth: &Auth, hash: &String) -> Vec<Change> {
    let mut plan = Plan { auth, changes: Vec::new() };
    if !auth.is_enabled() {
        plan.add_role(ROOT);
        plan.enable(Some(hash));
    }
    plan.changes
}

struct Plan<'a> {
    auth: &'a Auth,
    changes: Vec<Change>,
}

impl<'a> Plan<'a> {
    fn push(&mut self, op: Op, text: String) {
        self.changes.push(Change { op, text });
    }

    fn enable(&mut self, root_hash: Option<&String>) {
        let held = self.set_user(ROOT, root_hash);
        if !held.iter().any(|role| role == ROOT) {
            self.grant_role(ROOT, ROOT);
        }
        if !self.auth.is_enabled() {
            self.push(Op::AuthEnable(AuthEnableRequest {}), "enable authentication".to_owned());
        }
    }

    fn add_role(&mut self, role: &str) {
        if self.auth.role(role).is_none() {
            let request = AuthRoleAddRequest { name: role.to_owned() };
            self.push(Op::RoleAdd(request), format!("add the role {role}"));
        }
    }

    fn set_role(&mut self, role: &str, wanted: &[Permission]) {
        self.add_role(role);
        let held = self.auth.role(role).map_or(&[][..], |role| &role.key_permission);
        let changes = PermissionChanges::between(held, wanted);
        for one in changes.grants {
            let text = format!("give the role {role} a permission at {}", one.key.escape_ascii());
            let request =
                AuthRoleGrantPermissionRequest { name: role.to_owned(), perm: Some(one.clone()) };
            self.push(Op::RoleGrantPermission(request), text);
        }
        for (key, range_end) in changes.revocations {
            let text =
                format!("revoke the permission of the role {role} at {}", key.escape_ascii());
            let request = AuthRoleRevokePermissionRequest { role: role.to_owned(), key, range_end };
            self.push(Op::RoleRevokePermission(request), text);
        }
    }

    fn delete_user(&mut self, name: &str) {
        let request = AuthUserDeleteRequest { name: name.to_owned() };
        self.push(Op::UserDelete(request), format!("delete the user {name}"));
    }

    /// Adds the user or sets its password, and returns the roles that it then has.
    fn set_user(&mut self, name: &str, hash: Option<&String>) -> &'a [String] {
        match (self.auth.user(name), hash) {
            (Some(user), None) => return &user.roles,
            (Some(user), Some(hash)) if !has_no_password(user) => {
                let request = AuthUserChangePasswordRequest {
                    name: name.to_owned(),
                    hashed_password: hash.clone(),
                    ..AuthUserChangePasswordRequest::default()
                };
                self.push(Op::UserChangePassword(request), format!("set the password of {name}"));
                return &user.roles;
            }
            // A user that was added with `--no-password` can never get one.
            (Some(_), Some(_)) => self.delete_user(name),
            (None, _) => {}
        }
        // An empty hash matches no password, and can be replaced later.
        let request = AuthUserAddRequest {
            name: name.to_owned(),
            hashed_password: hash.cloned().unwrap_or_default(),
            ..AuthUserAddRequest::default()
        };
        self.push(Op::UserAdd(request), format!("add the user {name}"));
        &[]
    }

    fn grant_role(&mut self, name: &str, role: &str) {
        let request = AuthUserGrantRoleRequest { user: name.to_owned(), role: role.to_owned() };
        self.push(Op::UserGrantRole(request), format!("give {name} the role {role}"));
    }

    fn set_roles(&mut self, name: &str, held: &[String], wanted: &BTreeSet<String>) {
        let changes = RoleChanges::between(held, wanted, CHART_MARK);
        for role in changes.grants {
            self.grant_role(name, role);
        }
        for role in changes.revocations {
            let request =
                AuthUserRevokeRoleRequest { name: name.to_owned(), role: role.to_owned() };
            self.push(Op::UserRevokeRole(request), format!("revoke the role {role} of {name}"));
        }
    }
}
