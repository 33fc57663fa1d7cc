//! Changes to users and roles, with etcd's validation rules in etcd's order
//! (`server/auth/store.go`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::{Auth, ROOT};
use crate::error::ApplyError;
use crate::persistence::changes::Changes;
use etcd_base::types::range::UNBOUNDED;
use etcd_proto::authpb::{Permission, Role, User, UserAddOptions};
use etcd_proto::etcdserverpb::{
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
};

type Changed = Result<(), ApplyError>;

impl Auth {
    /// Enables authentication; does nothing if it is enabled.
    pub(crate) fn enable(&mut self, changes: &mut Changes) -> Changed {
        if self.enabled {
            return Ok(());
        }
        let root = self.user(ROOT).ok_or(ApplyError::RootUserNotExist)?;
        if !root.roles.iter().any(|role| role == ROOT) {
            return Err(ApplyError::RootRoleNotExist);
        }
        self.set_enabled(true, changes);
        Ok(())
    }

    /// Disables authentication; returns whether it was enabled.
    pub(crate) fn disable(&mut self, changes: &mut Changes) -> bool {
        let was = self.enabled;
        if was {
            self.set_enabled(false, changes);
            self.bump_revision(changes);
        }
        was
    }

    /// Checks that a user whose password was verified may receive a token.
    pub(crate) fn check_login(&self, name: &str) -> Changed {
        if !self.enabled {
            return Err(ApplyError::AuthNotEnabled);
        }
        match self.user(name) {
            Some(user) if !has_no_password(user) => Ok(()),
            _ => Err(ApplyError::AuthFailed),
        }
    }

    pub(crate) fn add_user(
        &mut self,
        request: &AuthUserAddRequest,
        changes: &mut Changes,
    ) -> Changed {
        if request.name.is_empty() {
            return Err(ApplyError::UserEmpty);
        }
        if self.user(&request.name).is_some() {
            return Err(ApplyError::UserExists);
        }
        let options = request.options.unwrap_or_default();
        let password =
            if options.no_password { Bytes::new() } else { password(&request.hashed_password)? };
        let name = Bytes::from(request.name.clone());
        let user = User { name, password, roles: Vec::new(), options: Some(options) };
        self.put_user(user, changes)?;
        self.bump_revision(changes);
        Ok(())
    }

    pub(crate) fn delete_user(&mut self, name: &str, changes: &mut Changes) -> Changed {
        if self.enabled && name == ROOT {
            return Err(ApplyError::InvalidAuthMgmt);
        }
        if !self.remove_user(name, changes) {
            return Err(ApplyError::UserNotFound);
        }
        self.bump_revision(changes);
        Ok(())
    }

    pub(crate) fn change_password(
        &mut self,
        request: &AuthUserChangePasswordRequest,
        changes: &mut Changes,
    ) -> Changed {
        let user = self.user(&request.name).ok_or(ApplyError::UserNotFound)?;
        let password =
            if has_no_password(user) { Bytes::new() } else { password(&request.hashed_password)? };
        let user = User { password, ..user.clone() };
        self.put_user(user, changes)?;
        self.bump_revision(changes);
        Ok(())
    }

    pub(crate) fn grant_role(
        &mut self,
        request: &AuthUserGrantRoleRequest,
        changes: &mut Changes,
    ) -> Changed {
        let user = self.user(&request.user).ok_or(ApplyError::UserNotFound)?;
        // The root role can be granted even if it was never created.
        if request.role != ROOT && self.role(&request.role).is_none() {
            return Err(ApplyError::RoleNotFound);
        }
        let Err(position) = user.roles.binary_search(&request.role) else { return Ok(()) };
        let mut user = user.clone();
        user.roles.insert(position, request.role.clone());
        self.put_user(user, changes)?;
        self.bump_revision(changes);
        Ok(())
    }

    pub(crate) fn revoke_role(
        &mut self,
        request: &AuthUserRevokeRoleRequest,
        changes: &mut Changes,
    ) -> Changed {
        if self.enabled && request.name == ROOT && request.role == ROOT {
            return Err(ApplyError::InvalidAuthMgmt);
        }
        let user = self.user(&request.name).ok_or(ApplyError::UserNotFound)?;
        let position = user.roles.binary_search(&request.role);
        let position = position.map_err(|_| ApplyError::RoleNotGranted)?;
        let mut user = user.clone();
        user.roles.remove(position);
        self.put_user(user, changes)?;
        self.bump_revision(changes);
        Ok(())
    }

    pub(crate) fn add_role(&mut self, name: &str, changes: &mut Changes) -> Changed {
        if name.is_empty() {
            return Err(ApplyError::RoleEmpty);
        }
        if self.role(name).is_some() {
            return Err(ApplyError::RoleExists);
        }
        let role = Role { name: Bytes::from(name.to_owned()), key_permission: Vec::new() };
        self.put_role(role, changes)?;
        self.bump_revision(changes);
        Ok(())
    }

    pub(crate) fn delete_role(&mut self, name: &str, changes: &mut Changes) -> Changed {
        if self.enabled && name == ROOT {
            return Err(ApplyError::InvalidAuthMgmt);
        }
        if !self.remove_role(name, changes) {
            return Err(ApplyError::RoleNotFound);
        }
        self.bump_revision(changes);
        Ok(())
    }

    pub(crate) fn grant_permission(
        &mut self,
        request: &AuthRoleGrantPermissionRequest,
        changes: &mut Changes,
    ) -> Changed {
        let granted = request.perm.as_ref().ok_or(ApplyError::PermissionNotGiven)?;
        if !is_range(granted) {
            return Err(ApplyError::InvalidAuthMgmt);
        }
        self.edit_role(&request.name, changes, |role| Ok(role.grant(granted)))?;
        self.bump_revision(changes);
        Ok(())
    }

    pub(crate) fn revoke_permission(
        &mut self,
        request: &AuthRoleRevokePermissionRequest,
        changes: &mut Changes,
    ) -> Changed {
        self.edit_role(&request.role, changes, |role| {
            role.revoke(&request.key, &request.range_end).ok_or(ApplyError::PermissionNotGranted)
        })?;
        self.bump_revision(changes);
        Ok(())
    }
}

/// Whether the user was created with the `no_password` option.
pub fn has_no_password(user: &User) -> bool {
    user.options.is_some_and(|options: UserAddOptions| options.no_password)
}

/// Decodes the base64 password hash of a request.
fn password(hashed: &str) -> Result<Bytes, ApplyError> {
    STANDARD.decode(hashed).map(Bytes::from).map_err(|_| ApplyError::NoPasswordUser)
}

fn is_range(granted: &Permission) -> bool {
    let key = &granted.key;
    let end = &granted.range_end;
    !key.is_empty() && (end.is_empty() || end == UNBOUNDED || key < end)
}
