//! What the audit log takes from each request. Fields are named one by one, so that no value,
//! password or token can get there.

use std::sync::Arc;

use bytes::Bytes;
use prost::{DecodeError, Message};

use crate::check;
use crate::grpc::services::read_only_txn::is_read_only;
use etcd_audit::{Access, Entry, Key, Kind};
use etcd_base::types::ids::MemberId;
use etcd_base::types::method::Method;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{self as pb, TxnRequest};
use etcd_proto::load::{self, subject};
use etcd_proto::members::ReplaceRequest;
use etcd_proto::{v3electionpb as election, v3lockpb as lock};

/// The keys of a larger transaction are listed only if it is valid: one with too many operations is
/// refused anyway, and its lines could fill the queue.
const SMALL_TXN_BYTES: usize = 1024;
/// Deeper branches are named by their outer ones, since every key repeats the name.
const MAX_BRANCH_DEPTH: usize = 3;

/// The kind of a method's requests; `None` for health checks, which are never recorded.
pub(crate) const fn kind(method: Method) -> Option<Kind> {
    use Method as M;
    Some(match method {
        M::HealthCheck | M::HealthWatch => return None,
        M::Range | M::RangeStream | M::Watch | M::Leader | M::Observe => Kind::Read,
        M::LeaseKeepAlive | M::LeaseTimeToLive | M::LeaseLeases => Kind::Read,
        M::MemberList | M::MemberEncryption | M::Status | M::Hash | M::HashKv => Kind::Read,
        M::AuthStatus | M::UserGet | M::UserList | M::RoleGet | M::RoleList => Kind::Read,
        M::Usage | M::List | M::Activity | M::Progress | M::LimitList => Kind::Read,
        M::Put | M::DeleteRange | M::Txn | M::LeaseGrant | M::LeaseRevoke => Kind::Write,
        M::Lock | M::Unlock | M::Campaign | M::Proclaim | M::Resign => Kind::Write,
        M::Compact | M::Alarm | M::Defragment | M::Snapshot | M::Downgrade => Kind::Admin,
        M::MemberAdd | M::MemberRemove | M::MemberUpdate | M::MemberPromote => Kind::Admin,
        M::MemberReplace | M::MoveLeader | M::LimitSet | M::LimitDelete => Kind::Admin,
        M::AuthEnable | M::AuthDisable | M::Authenticate | M::RecordBackup => Kind::Admin,
        M::UserAdd | M::UserDelete | M::UserChangePassword => Kind::Admin,
        M::UserGrantRole | M::UserRevokeRole | M::RoleAdd | M::RoleDelete => Kind::Admin,
        M::RoleGrantPermission | M::RoleRevokePermission => Kind::Admin,
    })
}

pub(super) fn describe(
    entry: &mut Entry,
    method: Method,
    message: Bytes,
    max_txn_ops: usize,
) -> Result<(), DecodeError> {
    match method {
        Method::Range | Method::RangeStream => {
            let request = pb::RangeRequest::decode(message)?;
            entry.key(Access::Get, request.key, request.range_end);
            if request.revision > 0 {
                entry.number("at_revision", request.revision);
            }
        }
        Method::Put => {
            let request = pb::PutRequest::decode(message)?;
            let range = KeyRange::Single(request.key);
            operation(entry, Key::new(Access::Put, range), request.prev_kv);
            lease(entry, request.lease);
        }
        Method::DeleteRange => {
            let request = pb::DeleteRangeRequest::decode(message)?;
            let range = KeyRange::new(request.key, request.range_end);
            operation(entry, Key::new(Access::Delete, range), request.prev_kv);
        }
        Method::Txn => {
            let is_large = message.len() > SMALL_TXN_BYTES;
            let request = TxnRequest::decode(message)?;
            if is_read_only(&request) {
                entry.kind = Kind::Read;
            }
            if is_large && check::txn(&request, max_txn_ops).is_err() {
                return Ok(());
            }
            txn(entry, request, None);
        }
        Method::LeaseRevoke => lease(entry, pb::LeaseRevokeRequest::decode(message)?.id),
        Method::LeaseTimeToLive => lease(entry, pb::LeaseTimeToLiveRequest::decode(message)?.id),
        _ => load_service(entry, method, message)?,
    }
    // These concern keys that they do not name.
    if !matches!(method, Method::LeaseRevoke | Method::Snapshot | Method::Activity) {
        entry.scope = None;
    }
    Ok(())
}

/// An operation that returns the previous values also reads its keys.
fn operation(entry: &mut Entry, key: Key, prev_kv: bool) {
    let read = prev_kv.then(|| Key { access: Access::Get, lease: 0, ..key.clone() });
    entry.keys.push(key);
    entry.keys.extend(read);
}

fn lease(entry: &mut Entry, id: i64) {
    if id != 0 {
        entry.lease(id);
    }
}

/// Lists the keys of both branches: which one runs is known only afterwards.
fn txn(entry: &mut Entry, request: TxnRequest, branch: Option<&Arc<str>>) {
    for compare in request.compare {
        let range = KeyRange::new(compare.key, compare.range_end);
        entry.keys.push(Key { branch: branch.cloned(), ..Key::new(Access::Compare, range) });
    }
    for (name, ops) in [("success", request.success), ("failure", request.failure)] {
        if ops.is_empty() {
            continue;
        }
        let branch: Arc<str> = match branch {
            None => name.into(),
            Some(outer) if outer.split('.').count() >= MAX_BRANCH_DEPTH => Arc::clone(outer),
            Some(outer) => format!("{outer}.{name}").into(),
        };
        for request in ops.into_iter().filter_map(|op| op.request) {
            let lease = if let Request::RequestPut(put) = &request { put.lease } else { 0 };
            let (access, key, end, prev_kv) = match request {
                Request::RequestRange(get) => (Access::Get, get.key, get.range_end, false),
                Request::RequestPut(put) => (Access::Put, put.key, Bytes::new(), put.prev_kv),
                Request::RequestDeleteRange(delete) => {
                    (Access::Delete, delete.key, delete.range_end, delete.prev_kv)
                }
                Request::RequestTxn(nested) => {
                    txn(entry, nested, Some(&branch));
                    continue;
                }
            };
            let range = KeyRange::new(key, end);
            let branch = Some(Arc::clone(&branch));
            operation(entry, Key { access, range, branch, lease }, prev_kv);
        }
    }
}

fn load_service(entry: &mut Entry, method: Method, message: Bytes) -> Result<(), DecodeError> {
    match method {
        Method::Usage => prefix(entry, Access::List, load::UsageRequest::decode(message)?.prefix),
        Method::List => {
            let request = load::ListRequest::decode(message)?;
            prefix(entry, Access::List, request.prefix);
            if request.revision > 0 {
                entry.number("at_revision", request.revision);
            }
        }
        Method::LimitSet => {
            let limit = load::LimitSetRequest::decode(message)?.limit.unwrap_or_default();
            limited(entry, limit.subject);
            for (field, amount) in [
                ("requests_per_second", limit.requests_per_second),
                ("bytes_per_second", limit.bytes_per_second),
                ("quota_bytes", limit.quota_bytes),
            ] {
                if amount > 0 {
                    entry.number(field, i64::try_from(amount).unwrap_or(i64::MAX));
                }
            }
            entry.flag("log_only", limit.log_only);
        }
        Method::LimitDelete => limited(entry, load::LimitDeleteRequest::decode(message)?.subject),
        _ => concurrency(entry, method, message)?,
    }
    Ok(())
}

fn prefix(entry: &mut Entry, access: Access, prefix: Bytes) {
    entry.keys.push(Key::new(access, KeyRange::prefix(prefix)));
}

fn limited(entry: &mut Entry, subject: Option<load::Subject>) {
    match subject.and_then(|subject| subject.kind) {
        Some(subject::Kind::User(name)) => entry.text("target_user", &name),
        Some(subject::Kind::Certificate(name)) => entry.text("target_certificate", &name),
        Some(subject::Kind::Prefix(start)) => prefix(entry, Access::Quota, start),
        None => {}
    }
}

/// Locks and elections, whose keys lie below `NAME/`.
fn concurrency(entry: &mut Entry, method: Method, message: Bytes) -> Result<(), DecodeError> {
    let below = |name: Bytes| KeyRange::prefix([&name[..], b"/"].concat().into());
    let own =
        |leader: Option<election::LeaderKey>| KeyRange::Single(leader.unwrap_or_default().key);
    let (access, range) = match method {
        Method::Lock => {
            let request = lock::LockRequest::decode(message)?;
            lease(entry, request.lease);
            (Access::Put, below(request.name))
        }
        Method::Campaign => {
            let request = election::CampaignRequest::decode(message)?;
            lease(entry, request.lease);
            (Access::Put, below(request.name))
        }
        Method::Unlock => {
            (Access::Delete, KeyRange::Single(lock::UnlockRequest::decode(message)?.key))
        }
        Method::Proclaim => (Access::Put, own(election::ProclaimRequest::decode(message)?.leader)),
        Method::Resign => (Access::Delete, own(election::ResignRequest::decode(message)?.leader)),
        Method::Leader => (Access::Get, below(election::LeaderRequest::decode(message)?.name)),
        Method::Observe => (Access::Watch, below(election::LeaderRequest::decode(message)?.name)),
        _ => return cluster(entry, method, message),
    };
    entry.keys.push(Key::new(access, range));
    Ok(())
}

fn cluster(entry: &mut Entry, method: Method, message: Bytes) -> Result<(), DecodeError> {
    let (member, peer_urls) = match method {
        Method::MemberAdd => (0, pb::MemberAddRequest::decode(message)?.peer_ur_ls),
        Method::MemberRemove => (pb::MemberRemoveRequest::decode(message)?.id, Vec::new()),
        Method::MemberPromote => (pb::MemberPromoteRequest::decode(message)?.id, Vec::new()),
        Method::MoveLeader => (pb::MoveLeaderRequest::decode(message)?.target_id, Vec::new()),
        Method::MemberUpdate => {
            let request = pb::MemberUpdateRequest::decode(message)?;
            (request.id, request.peer_ur_ls)
        }
        Method::MemberReplace => {
            let request = ReplaceRequest::decode(message)?;
            (request.id, request.peer_urls)
        }
        Method::Alarm => {
            let request = pb::AlarmRequest::decode(message)?;
            if request.action == AlarmAction::Get as i32 {
                entry.kind = Kind::Read;
            }
            entry.text("action", request.action().as_str_name());
            entry.text("alarm", request.alarm().as_str_name());
            (request.member_id, Vec::new())
        }
        Method::Downgrade => {
            let request = pb::DowngradeRequest::decode(message)?;
            entry.text("action", request.action().as_str_name());
            entry.text("version", &request.version);
            (0, Vec::new())
        }
        Method::Compact => {
            entry.number("at_revision", pb::CompactionRequest::decode(message)?.revision);
            (0, Vec::new())
        }
        _ => return auth(entry, method, message),
    };
    if member != 0 {
        entry.text("target_member", &MemberId(member).to_string());
    }
    if !peer_urls.is_empty() {
        entry.text("peer_urls", &peer_urls.join(","));
    }
    Ok(())
}

fn auth(entry: &mut Entry, method: Method, message: Bytes) -> Result<(), DecodeError> {
    let user = |name: String| (Some(name), None);
    let role = |name: String| (None, Some(name));
    let (user, role) = match method {
        Method::Authenticate => {
            entry.user = Some(pb::AuthenticateRequest::decode(message)?.name.into());
            (None, None)
        }
        Method::UserAdd => user(pb::AuthUserAddRequest::decode(message)?.name),
        Method::UserGet => user(pb::AuthUserGetRequest::decode(message)?.name),
        Method::UserDelete => user(pb::AuthUserDeleteRequest::decode(message)?.name),
        Method::UserChangePassword => {
            user(pb::AuthUserChangePasswordRequest::decode(message)?.name)
        }
        Method::UserGrantRole => {
            let request = pb::AuthUserGrantRoleRequest::decode(message)?;
            (Some(request.user), Some(request.role))
        }
        Method::UserRevokeRole => {
            let request = pb::AuthUserRevokeRoleRequest::decode(message)?;
            (Some(request.name), Some(request.role))
        }
        Method::RoleAdd => role(pb::AuthRoleAddRequest::decode(message)?.name),
        Method::RoleGet => role(pb::AuthRoleGetRequest::decode(message)?.role),
        Method::RoleDelete => role(pb::AuthRoleDeleteRequest::decode(message)?.role),
        Method::RoleGrantPermission => {
            let request = pb::AuthRoleGrantPermissionRequest::decode(message)?;
            if let Some(permission) = request.perm {
                entry.text("permission", permission.perm_type().as_str_name());
                entry.key(Access::Permission, permission.key, permission.range_end);
            }
            role(request.name)
        }
        Method::RoleRevokePermission => {
            let request = pb::AuthRoleRevokePermissionRequest::decode(message)?;
            entry.key(Access::Permission, request.key, request.range_end);
            role(request.role)
        }
        _ => (None, None),
    };
    for (field, name) in [("target_user", user), ("role", role)] {
        if let Some(name) = name {
            entry.text(field, &name);
        }
    }
    Ok(())
}
