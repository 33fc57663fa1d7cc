//! A shorthand for gRPC calls with and without tokens, runnable against any server.

use std::collections::HashMap;

use etcd::proto::authpb::permission::Type;
use etcd::proto::authpb::{Permission, UserAddOptions};
use etcd::proto::etcdserverpb::auth_client::AuthClient;
use etcd::proto::etcdserverpb::cluster_client::ClusterClient;
use etcd::proto::etcdserverpb::kv_client::KvClient;
use etcd::proto::etcdserverpb::lease_client::LeaseClient;
use etcd::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGetRequest, AuthRoleGrantPermissionRequest, AuthRoleListRequest,
    AuthRoleRevokePermissionRequest, AuthStatusRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest, AuthenticateRequest,
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
    WatchCreateRequest, WatchRequest,
};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::support::session::{Session, WatchSession};

#[derive(Clone, Debug)]
pub(super) enum Call {
    Enable,
    Disable,
    AuthStatus,
    /// Logs in with name and password, and stores the token under the name.
    Login(&'static str, &'static str),
    UserAdd(&'static str, &'static str),
    UserAddWithout(&'static str),
    UserDelete(&'static str),
    Password(&'static str, &'static str),
    Grant(&'static str, &'static str),
    Revoke(&'static str, &'static str),
    UserGet(&'static str),
    UserList,
    RoleAdd(&'static str),
    RoleDelete(&'static str),
    RoleGet(&'static str),
    RoleList,
    Allow(&'static str, Type, &'static str, &'static str),
    AllowNothing(&'static str),
    Forbid(&'static str, &'static str, &'static str),
    Get(&'static str, &'static str),
    GetLocal(&'static str, &'static str),
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(i64),
    LeaseGrant(i64),
    LeaseRevoke(i64),
    TimeToLive(i64, bool),
    Renew(i64),
    Leases,
    MemberList,
    MemberAdd(&'static str),
    MemberRemove,
    MemberUpdate(&'static str),
    MemberPromote,
    Alarms,
    Disarm,
    Status,
    Defragment,
    Hash,
    HashKv,
    Snapshot,
    MoveLeader,
    Downgrade,
    /// Takes the named lock with the given lease.
    Lock(&'static str, i64),
    Unlock(&'static str),
    Campaign(&'static str, i64),
    Leader(&'static str),
    Watch(&'static str, &'static str),
}

/// Sends a token with each call.
#[derive(Clone)]
pub(super) struct TokenInterceptor(Option<MetadataValue<Ascii>>);

impl TokenInterceptor {
    pub(super) fn token(token: &str) -> Self {
        Self(Some(token.parse().unwrap()))
    }
}

impl Interceptor for TokenInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

/// Tokens by user name. `nobody` sends no token, and a user who never logged in sends its name as
/// the token.
#[derive(Default)]
pub(super) struct Tokens(HashMap<String, String>);

impl Tokens {
    pub(super) fn of(&self, who: &str) -> TokenInterceptor {
        match self.0.get(who) {
            Some(token) => TokenInterceptor::token(token),
            None if who == "nobody" => TokenInterceptor(None),
            None => TokenInterceptor::token(who),
        }
    }
}

type TokenChannel = InterceptedService<Channel, TokenInterceptor>;

/// Makes each call as the given user and records the responses.
pub(super) async fn play(session: &mut Session, tokens: &mut Tokens, steps: &[(&str, Call)]) {
    for (who, call) in steps {
        session.note(format!("-- {who}"));
        one(session, tokens, who, call.clone()).await;
    }
}

async fn one(session: &mut Session, tokens: &mut Tokens, who: &str, call: Call) {
    let channel = session.channel();
    let interceptor = tokens.of(who);
    let service: TokenChannel = InterceptedService::new(channel.clone(), interceptor);
    match &call {
        Call::Login(name, password) => {
            let request =
                AuthenticateRequest { name: (*name).into(), password: (*password).into() };
            // Log in without a token, because an earlier one may be invalid by now.
            let response = AuthClient::new(channel).authenticate(request).await;
            if let Some(response) = session.keep(&call, response) {
                tokens.0.insert((*name).into(), response.token);
            }
        }
        Call::Watch(key, end) => {
            let create = WatchCreateRequest {
                key: (*key).into(),
                range_end: (*end).into(),
                ..WatchCreateRequest::default()
            };
            let mut client = etcd::proto::etcdserverpb::watch_client::WatchClient::new(service);
            let mut watch = WatchSession::begin(|requests| {
                Box::pin(async move { client.watch(requests).await })
            });
            let union = Some(RequestUnion::CreateRequest(create));
            watch.send(WatchRequest { request_union: union }).await;
            let response = watch.next().await;
            session.note(format!(
                "{call:?}\n      => {:?} {:?} {:?}",
                response.watch_id, response.canceled, response.cancel_reason
            ));
        }
        _ if is_about_users(&call) => about_users(session, AuthClient::new(service), call).await,
        _ if is_about_keys(&call) => about_keys(session, KvClient::new(service), call).await,
        _ if is_about_leases(&call) => about_leases(session, LeaseClient::new(service), call).await,
        _ if is_about_recipes(&call) => about_recipes(session, service, call).await,
        _ if is_about_members(&call) => {
            about_members(session, ClusterClient::new(service), call).await
        }
        _ => about_maintenance(session, MaintenanceClient::new(service), call).await,
    }
}

fn is_about_users(call: &Call) -> bool {
    use Call as A;
    matches!(
        call,
        A::Enable
            | A::Disable
            | A::AuthStatus
            | A::UserAdd(..)
            | A::UserAddWithout(_)
            | A::UserDelete(_)
            | A::Password(..)
            | A::Grant(..)
            | A::Revoke(..)
            | A::UserGet(_)
            | A::UserList
            | A::RoleAdd(_)
            | A::RoleDelete(_)
            | A::RoleGet(_)
            | A::RoleList
            | A::Allow(..)
            | A::AllowNothing(_)
            | A::Forbid(..)
    )
}

fn is_about_keys(call: &Call) -> bool {
    use Call as A;
    matches!(
        call,
        A::Get(..) | A::GetLocal(..) | A::Put(_) | A::Delete(_) | A::Txn(_) | A::Compact(_)
    )
}

fn is_about_leases(call: &Call) -> bool {
    use Call as A;
    matches!(
        call,
        A::LeaseGrant(_) | A::LeaseRevoke(_) | A::TimeToLive(..) | A::Renew(_) | A::Leases
    )
}

fn is_about_members(call: &Call) -> bool {
    use Call as A;
    matches!(
        call,
        A::MemberList | A::MemberAdd(_) | A::MemberRemove | A::MemberUpdate(_) | A::MemberPromote
    )
}

fn is_about_recipes(call: &Call) -> bool {
    matches!(call, Call::Lock(..) | Call::Unlock(_) | Call::Campaign(..) | Call::Leader(_))
}

/// Makes a call and records its response.
macro_rules! keep {
    ($session:ident, $client:ident.$method:ident, $call:ident, $request:expr) => {{
        let response = $client.$method($request).await;
        $session.keep(&$call, response);
    }};
}

mod admin;
mod recipes;
use admin::{about_leases, about_maintenance, about_members};
use recipes::about_recipes;

async fn about_users(session: &mut Session, mut auth: AuthClient<TokenChannel>, call: Call) {
    match &call {
        Call::Enable => keep!(session, auth.auth_enable, call, AuthEnableRequest {}),
        Call::Disable => keep!(session, auth.auth_disable, call, AuthDisableRequest {}),
        Call::AuthStatus => keep!(session, auth.auth_status, call, AuthStatusRequest {}),
        Call::UserAdd(name, password) => {
            let request = AuthUserAddRequest {
                name: (*name).into(),
                password: (*password).into(),
                ..AuthUserAddRequest::default()
            };
            keep!(session, auth.user_add, call, request);
        }
        Call::UserAddWithout(name) => {
            let options = Some(UserAddOptions { no_password: true });
            let request = AuthUserAddRequest {
                name: (*name).into(),
                options,
                ..AuthUserAddRequest::default()
            };
            keep!(session, auth.user_add, call, request);
        }
        Call::UserDelete(name) => {
            keep!(session, auth.user_delete, call, AuthUserDeleteRequest { name: (*name).into() });
        }
        Call::Password(name, password) => {
            let request = AuthUserChangePasswordRequest {
                name: (*name).into(),
                password: (*password).into(),
                ..AuthUserChangePasswordRequest::default()
            };
            keep!(session, auth.user_change_password, call, request);
        }
        Call::Grant(user, role) => {
            let request = AuthUserGrantRoleRequest { user: (*user).into(), role: (*role).into() };
            keep!(session, auth.user_grant_role, call, request);
        }
        Call::Revoke(user, role) => {
            let request = AuthUserRevokeRoleRequest { name: (*user).into(), role: (*role).into() };
            keep!(session, auth.user_revoke_role, call, request);
        }
        Call::UserGet(name) => {
            keep!(session, auth.user_get, call, AuthUserGetRequest { name: (*name).into() });
        }
        Call::UserList => keep!(session, auth.user_list, call, AuthUserListRequest {}),
        _ => about_roles(session, auth, call).await,
    }
}

async fn about_roles(session: &mut Session, mut auth: AuthClient<TokenChannel>, call: Call) {
    match &call {
        Call::RoleAdd(name) => {
            keep!(session, auth.role_add, call, AuthRoleAddRequest { name: (*name).into() });
        }
        Call::RoleDelete(role) => {
            keep!(session, auth.role_delete, call, AuthRoleDeleteRequest { role: (*role).into() });
        }
        Call::RoleGet(role) => {
            keep!(session, auth.role_get, call, AuthRoleGetRequest { role: (*role).into() });
        }
        Call::RoleList => keep!(session, auth.role_list, call, AuthRoleListRequest {}),
        Call::Allow(role, kind, key, end) => {
            let perm = Permission {
                perm_type: *kind as i32,
                key: (*key).into(),
                range_end: (*end).into(),
            };
            let request = AuthRoleGrantPermissionRequest { name: (*role).into(), perm: Some(perm) };
            keep!(session, auth.role_grant_permission, call, request);
        }
        Call::AllowNothing(role) => {
            let request = AuthRoleGrantPermissionRequest { name: (*role).into(), perm: None };
            keep!(session, auth.role_grant_permission, call, request);
        }
        Call::Forbid(role, key, end) => {
            let request = AuthRoleRevokePermissionRequest {
                role: (*role).into(),
                key: (*key).into(),
                range_end: (*end).into(),
            };
            keep!(session, auth.role_revoke_permission, call, request);
        }
        other => panic!("{other:?} is not about users or roles"),
    }
}

async fn about_keys(session: &mut Session, mut kv: KvClient<TokenChannel>, call: Call) {
    let range = |key: &'static str, end: &'static str, serializable| RangeRequest {
        key: key.into(),
        range_end: end.into(),
        serializable,
        ..RangeRequest::default()
    };
    match &call {
        Call::Get(key, end) => keep!(session, kv.range, call, range(key, end, false)),
        Call::GetLocal(key, end) => keep!(session, kv.range, call, range(key, end, true)),
        Call::Put(put) => keep!(session, kv.put, call, put.clone()),
        Call::Delete(delete) => keep!(session, kv.delete_range, call, delete.clone()),
        Call::Txn(txn) => keep!(session, kv.txn, call, txn.clone()),
        Call::Compact(revision) => {
            let request = CompactionRequest { revision: *revision, physical: false };
            keep!(session, kv.compact, call, request);
        }
        other => panic!("{other:?} is not about keys"),
    }
}
