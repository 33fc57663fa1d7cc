//! The `Auth` service: users, roles and logins.

use std::sync::Arc;

use tonic::Status;

use super::kv::wait_until_current;
use crate::backend::Backend;
use crate::grpc::Shared;
use crate::grpc::identity::CallCredentials;
use crate::grpc::propose::{decide, mismatch};
use crate::{errors, header};
use etcd_consensus::epoch_of;
use etcd_proto::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, AuthUserDeleteRequest, AuthUserDeleteResponse,
    AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse,
    AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse, ResponseHeader,
};
use etcd_proto::internal::Authenticate;
use etcd_proto::internal::request::Op;
use etcd_state::auth::{Auth, Caller, has_no_password};
use etcd_state::logins::{Provider, prefix};
use etcd_state::{Demand, Response};
use etcd_storage::bbolt::write::MAX_KEY_BYTES;

/// Proposes a change of users or roles.
async fn change(
    shared: &Arc<Shared>,
    credentials: &CallCredentials,
    op: Op,
) -> Result<Option<ResponseHeader>, Status> {
    // Names become bbolt keys in a snapshot file.
    if let Op::UserAdd(AuthUserAddRequest { name, .. }) | Op::RoleAdd(AuthRoleAddRequest { name }) =
        &op
        && name.len() > MAX_KEY_BYTES
    {
        return Err(errors::above_max("the length of the name", name.len(), MAX_KEY_BYTES));
    }
    let (revision, _) = decide(shared, credentials, op).await?;
    Ok(header::at(&shared.backend, revision))
}

/// Defines the handlers that only propose their request.
macro_rules! changes {
    ($($name:ident: $request:ident => $op:ident, $response:ident;)+) => {$(
        pub(crate) async fn $name(
            shared: Arc<Shared>,
            credentials: CallCredentials,
            request: $request,
        ) -> Result<$response, Status> {
            let header = change(&shared, &credentials, Op::$op(request)).await?;
            Ok($response { header })
        }
    )+};
}

changes! {
    enable: AuthEnableRequest => AuthEnable, AuthEnableResponse;
    disable: AuthDisableRequest => AuthDisable, AuthDisableResponse;
    user_delete: AuthUserDeleteRequest => UserDelete, AuthUserDeleteResponse;
    user_grant_role: AuthUserGrantRoleRequest => UserGrantRole, AuthUserGrantRoleResponse;
    user_revoke_role: AuthUserRevokeRoleRequest => UserRevokeRole, AuthUserRevokeRoleResponse;
    role_add: AuthRoleAddRequest => RoleAdd, AuthRoleAddResponse;
    role_delete: AuthRoleDeleteRequest => RoleDelete, AuthRoleDeleteResponse;
    role_grant_permission: AuthRoleGrantPermissionRequest => RoleGrantPermission,
        AuthRoleGrantPermissionResponse;
    role_revoke_permission: AuthRoleRevokePermissionRequest => RoleRevokePermission,
        AuthRoleRevokePermissionResponse;
}

/// Returns a linearizable view of users and roles, if the caller has the permission in `demand`. As
/// in etcd, the auth revision in the caller's token is not checked for this.
async fn authorized_view(
    shared: &Arc<Shared>,
    credentials: &CallCredentials,
    demand: Demand<'_>,
) -> Result<Arc<Auth>, Status> {
    let backend = &shared.backend;
    wait_until_current(backend, false).await?;
    let caller = credentials.resolve(backend).await?;
    backend.reader.auth_for(&caller, demand).map_err(errors::of_apply)
}

/// Hashes a password after the permission check, so that unauthorized callers cannot spend CPU on
/// bcrypt.
async fn hash(
    shared: &Arc<Shared>,
    credentials: &CallCredentials,
    password: &mut String,
) -> Result<String, Status> {
    authorized_view(shared, credentials, Demand::Administer).await?;
    let password = std::mem::take(password);
    let hashed = shared.backend.passwords.hash(credentials.address(), password).await;
    hashed.map_err(errors::of_password)
}

pub(crate) async fn user_add(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    mut request: AuthUserAddRequest,
) -> Result<AuthUserAddResponse, Status> {
    request.hashed_password = String::new();
    if !request.options.is_some_and(|options| options.no_password) {
        request.hashed_password = hash(&shared, &credentials, &mut request.password).await?;
    }
    request.password = String::new();
    let header = change(&shared, &credentials, Op::UserAdd(request)).await?;
    Ok(AuthUserAddResponse { header })
}

pub(crate) async fn user_change_password(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    mut request: AuthUserChangePasswordRequest,
) -> Result<AuthUserChangePasswordResponse, Status> {
    request.hashed_password = String::new();
    // As in etcd, an empty password allows no login.
    if !request.password.is_empty() {
        request.hashed_password = hash(&shared, &credentials, &mut request.password).await?;
    }
    let header = change(&shared, &credentials, Op::UserChangePassword(request)).await?;
    Ok(AuthUserChangePasswordResponse { header })
}

pub(crate) async fn status(
    shared: Arc<Shared>,
    _: CallCredentials,
    _: AuthStatusRequest,
) -> Result<AuthStatusResponse, Status> {
    wait_until_current(&shared.backend, false).await?;
    let auth = shared.backend.reader.auth();
    Ok(AuthStatusResponse {
        header: header::now(&shared.backend),
        enabled: auth.is_enabled(),
        auth_revision: auth.revision(),
    })
}

pub(crate) async fn user_get(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: AuthUserGetRequest,
) -> Result<AuthUserGetResponse, Status> {
    let auth = authorized_view(&shared, &credentials, Demand::SeeUser(&request.name)).await?;
    let user = auth.user(&request.name).ok_or_else(errors::user_not_found)?;
    Ok(AuthUserGetResponse { header: header::now(&shared.backend), roles: user.roles.clone() })
}

pub(crate) async fn user_list(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    _: AuthUserListRequest,
) -> Result<AuthUserListResponse, Status> {
    let auth = authorized_view(&shared, &credentials, Demand::Administer).await?;
    let users = auth.users().map(str::to_owned).collect();
    Ok(AuthUserListResponse { header: header::now(&shared.backend), users })
}

pub(crate) async fn role_get(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: AuthRoleGetRequest,
) -> Result<AuthRoleGetResponse, Status> {
    let auth = authorized_view(&shared, &credentials, Demand::SeeRole(&request.role)).await?;
    let role = auth.role(&request.role).ok_or_else(errors::role_not_found)?;
    let perm = role.key_permission.clone();
    Ok(AuthRoleGetResponse { header: header::now(&shared.backend), perm })
}

pub(crate) async fn role_list(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    _: AuthRoleListRequest,
) -> Result<AuthRoleListResponse, Status> {
    let auth = authorized_view(&shared, &credentials, Demand::Administer).await?;
    let roles = auth.roles().map(str::to_owned).collect();
    Ok(AuthRoleListResponse { header: header::now(&shared.backend), roles })
}

/// Verifies a password and issues a token. Retries if users or roles change during the check.
pub(crate) async fn authenticate(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Status> {
    let backend = &shared.backend;
    wait_until_current(backend, false).await?;
    loop {
        let auth = backend.reader.auth();
        check_password(backend, &auth, &credentials, &request).await?;
        let (revision, token) = match &backend.provider {
            Provider::Nothing => return Err(errors::auth_failed()),
            Provider::Jwt(keys) => {
                let epoch = epoch_of(backend.reader.applied_index());
                let token = keys.sign(&request.name, auth.revision(), epoch);
                (backend.reader.revision(), token.map_err(|error| errors::of_signing(&error))?)
            }
            Provider::Simple(_) => issue(&shared, &request.name).await?,
        };
        if backend.reader.auth().revision() == auth.revision() {
            return Ok(AuthenticateResponse { header: header::at(backend, revision), token });
        }
        tracing::info!("revision when password checked became stale; retrying");
    }
}

async fn check_password(
    backend: &Backend,
    auth: &Auth,
    credentials: &CallCredentials,
    request: &AuthenticateRequest,
) -> Result<(), Status> {
    if !auth.is_enabled() {
        return Err(errors::auth_not_enabled());
    }
    let user = auth.user(&request.name);
    if user.is_some_and(has_no_password) {
        return Err(errors::no_password_user());
    }
    let hashed = user.map(|user| user.password.clone());
    let right =
        backend.passwords.verify(credentials.address(), request.password.clone(), hashed).await;
    if right.map_err(errors::of_password)? {
        return Ok(());
    }
    tracing::warn!(user = request.name, "invalid authentication was requested");
    Err(errors::auth_failed())
}

/// Issues a simple token through Raft, so that every member accepts it.
async fn issue(shared: &Arc<Shared>, name: &str) -> Result<(i64, String), Status> {
    let token = prefix().ok_or_else(|| errors::internal(&"the random number generator failed"))?;
    let op = Op::Authenticate(Authenticate { name: name.to_owned(), token });
    let proposed = shared.backend.proposer.propose_for(&Caller::Nobody, op).await;
    let outcome = proposed.map_err(errors::of_propose)?;
    match outcome.result.map_err(errors::of_apply)? {
        Response::Authenticate(issued) => Ok((outcome.revision, issued.0)),
        _ => Err(mismatch()),
    }
}
