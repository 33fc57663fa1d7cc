//! Reads and changes users, and reports each change.

use std::collections::{BTreeMap, BTreeSet};

use crate::session::Session;
use etcd_base::args::password::stripped;
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_config::auth_file::PermissionChanges;
use etcd_proto::authpb::{Permission, UserAddOptions};
use etcd_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleGetRequest, AuthRoleListRequest, AuthStatusRequest,
    AuthUserAddRequest, AuthUserDeleteRequest, AuthUserGetRequest, AuthUserGrantRoleRequest,
    AuthUserListRequest, AuthUserRevokeRoleRequest,
};

pub(super) struct Accounts {
    pub(super) is_enabled: bool,
    /// The roles of each user.
    pub(super) users: BTreeMap<String, Vec<String>>,
    pub(super) roles: BTreeSet<String>,
}

impl Accounts {
    pub(super) async fn read(session: &Session) -> Result<Self, Failure> {
        let mut auth = session.client.auth();
        let is_enabled = session.request(auth.auth_status(AuthStatusRequest {})).await?.enabled;
        let names = session.request(auth.user_list(AuthUserListRequest {})).await?.users;
        let roles = session.request(auth.role_list(AuthRoleListRequest {})).await?.roles;
        let mut users = BTreeMap::new();
        for name in names {
            let request = AuthUserGetRequest { name: name.clone() };
            users.insert(name, session.request(auth.user_get(request)).await?.roles);
        }
        Ok(Self { is_enabled, users, roles: roles.into_iter().collect() })
    }

    pub(super) fn roles_of(&self, user: &str) -> &[String] {
        self.users.get(user).map_or(&[], Vec::as_slice)
    }

    pub(super) fn holds(&self, user: &str, role: &str) -> bool {
        self.roles_of(user).iter().any(|held| held == role)
    }
}

/// Reads the permissions that an existing role has now, and compares them with `wanted`.
pub(super) async fn permission_changes<'a>(
    session: &Session,
    role: &str,
    wanted: &'a [Permission],
) -> Result<PermissionChanges<'a>, Failure> {
    let request = AuthRoleGetRequest { role: role.to_owned() };
    let held = session.request(session.client.auth().role_get(request)).await?.perm;
    Ok(PermissionChanges::between(&held, wanted))
}

pub(super) async fn add_role(session: &Session, role: &str) -> Result<(), Failure> {
    let request = AuthRoleAddRequest { name: role.to_owned() };
    session.request(session.client.auth().role_add(request)).await?;
    report(&format!("Role {role} created"))
}

pub(super) async fn grant_role(session: &Session, user: &str, role: &str) -> Result<(), Failure> {
    let request = AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    session.request(session.client.auth().user_grant_role(request)).await?;
    report(&format!("Role {role} is granted to user {user}"))
}

pub(super) async fn revoke_role(session: &Session, user: &str, role: &str) -> Result<(), Failure> {
    let request = AuthUserRevokeRoleRequest { name: user.to_owned(), role: role.to_owned() };
    session.request(session.client.auth().user_revoke_role(request)).await?;
    report(&format!("Role {role} is revoked from user {user}"))
}

pub(super) async fn delete_user(session: &Session, user: &str) -> Result<(), Failure> {
    let request = AuthUserDeleteRequest { name: user.to_owned() };
    session.request(session.client.auth().user_delete(request)).await?;
    report(&format!("User {user} deleted"))
}

pub(super) async fn add_user(
    session: &Session,
    user: &str,
    password: Option<&str>,
) -> Result<(), Failure> {
    let request = AuthUserAddRequest {
        name: user.to_owned(),
        password: password.map(stripped).unwrap_or_default().to_owned(),
        options: Some(UserAddOptions { no_password: password.is_none() }),
        ..AuthUserAddRequest::default()
    };
    session.request(session.client.auth().user_add(request)).await?;
    report(&format!("User {user} created"))
}

pub(super) fn report(line: &str) -> Result<(), Failure> {
    show(format!("{line}\n").as_bytes())
}
