//! Applies requests that change users and roles or issue tokens.

use std::sync::Arc;

use super::Apply;
use crate::error::ApplyError;
use crate::response::{Issued, Response};
use etcd_proto::internal::Authenticate;
use etcd_proto::internal::request::Op;

/// A change to the simple auth tokens, performed once the applied entries are committed to storage.
#[derive(Debug)]
pub(crate) enum TokenEvent {
    Issued {
        user: String,
        token: Issued,
    },
    User(String),
    /// Invalidates every token.
    All,
}

impl Apply<'_> {
    /// Applies a request that changes users, roles or whether authentication is enabled.
    pub(super) fn change_auth(&mut self, op: &Op) -> Result<Response, ApplyError> {
        // Readers hold the published store, so a batch copies it once. Every change checks all that
        // can reject it before it writes.
        let auth_of = Arc::make_mut(&mut self.tables.auth);
        let changes = &mut *self.changes;
        let ended = match op {
            Op::AuthEnable(_) => auth_of.enable(changes).map(|()| None)?,
            Op::AuthDisable(_) => auth_of.disable(changes).then_some(TokenEvent::All),
            Op::UserAdd(add) => auth_of.add_user(add, changes).map(|()| None)?,
            Op::UserDelete(delete) => {
                auth_of.delete_user(&delete.name, changes)?;
                Some(TokenEvent::User(delete.name.clone()))
            }
            Op::UserChangePassword(change) => {
                auth_of.change_password(change, changes)?;
                Some(TokenEvent::User(change.name.clone()))
            }
            Op::UserGrantRole(grant) => auth_of.grant_role(grant, changes).map(|()| None)?,
            Op::UserRevokeRole(revoke) => auth_of.revoke_role(revoke, changes).map(|()| None)?,
            Op::RoleAdd(add) => auth_of.add_role(&add.name, changes).map(|()| None)?,
            Op::RoleDelete(delete) => auth_of.delete_role(&delete.role, changes).map(|()| None)?,
            Op::RoleGrantPermission(grant) => {
                auth_of.grant_permission(grant, changes).map(|()| None)?
            }
            Op::RoleRevokePermission(revoke) => {
                auth_of.revoke_permission(revoke, changes).map(|()| None)?
            }
            _ => return Err(ApplyError::UnknownOperation),
        };
        self.tables.token_events.extend(ended);
        Ok(Response::Done)
    }

    /// Issues a simple token to a user whose password was verified. The token ends in the Raft
    /// index of the entry.
    pub(super) fn authenticate(&mut self, request: &Authenticate) -> Result<Response, ApplyError> {
        self.tables.auth.check_login(&request.name)?;
        let token = Issued(format!("{}.{}", request.token, self.index));
        let event = TokenEvent::Issued { user: request.name.clone(), token: token.clone() };
        self.tables.token_events.push(event);
        Ok(Response::Authenticate(token))
    }
}
