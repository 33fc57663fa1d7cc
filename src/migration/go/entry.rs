//! Decodes the requests in the Go etcd's WAL entries.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_128;

use super::alarms::Alarm;
use super::log::Entry;
use etcd_proto::etcdserverpb as rpc;
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::internal::Request;
use etcd_proto::internal::request::Op;
use etcd_snapshot::schema::TAKEOVER;

/// The Go etcd's default for `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

/// `etcdserverpb.InternalRaftRequest`.
#[derive(Clone, PartialEq, Message)]
struct V3Request {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, optional, tag = "4")]
    put: Option<rpc::PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete_range: Option<rpc::DeleteRangeRequest>,
    #[prost(message, optional, tag = "6")]
    txn: Option<rpc::TxnRequest>,
    #[prost(message, optional, tag = "7")]
    compaction: Option<rpc::CompactionRequest>,
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<rpc::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<rpc::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "10")]
    alarm: Option<rpc::AlarmRequest>,
    #[prost(message, optional, tag = "11")]
    lease_checkpoint: Option<rpc::LeaseCheckpointRequest>,
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(message, optional, tag = "1000")]
    auth_enable: Option<rpc::AuthEnableRequest>,
    #[prost(message, optional, tag = "1011")]
    auth_disable: Option<rpc::AuthDisableRequest>,
    #[prost(message, optional, tag = "1100")]
    user_add: Option<rpc::AuthUserAddRequest>,
    #[prost(message, optional, tag = "1101")]
    user_delete: Option<rpc::AuthUserDeleteRequest>,
    #[prost(message, optional, tag = "1103")]
    user_change_password: Option<rpc::AuthUserChangePasswordRequest>,
    #[prost(message, optional, tag = "1104")]
    user_grant_role: Option<rpc::AuthUserGrantRoleRequest>,
    #[prost(message, optional, tag = "1105")]
    user_revoke_role: Option<rpc::AuthUserRevokeRoleRequest>,
    #[prost(message, optional, tag = "1200")]
    role_add: Option<rpc::AuthRoleAddRequest>,
    #[prost(message, optional, tag = "1201")]
    role_delete: Option<rpc::AuthRoleDeleteRequest>,
    #[prost(message, optional, tag = "1203")]
    role_grant_permission: Option<rpc::AuthRoleGrantPermissionRequest>,
    #[prost(message, optional, tag = "1204")]
    role_revoke_permission: Option<rpc::AuthRoleRevokePermissionRequest>,
    // The remaining `InternalRaftRequest` fields only read, or set versions and client URLs, which
    // members publish again after an import.
    #[prost(bytes = "bytes", optional, tag = "3")]
    range: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1012")]
    authenticate: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1013")]
    auth_status: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1102")]
    user_get: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1106")]
    user_list: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1107")]
    role_list: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1202")]
    role_get: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1300")]
    cluster_version: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1301")]
    member_attributes: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1302")]
    downgrade: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "9900")]
    downgrade_test: Option<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    username: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

/// The fields of `etcdserverpb.Request` that matter to writes.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct V2Request {
    #[prost(string, tag = "2")]
    pub(crate) method: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) value: Bytes,
    #[prost(bool, tag = "5")]
    pub(crate) dir: bool,
    #[prost(bytes = "bytes", tag = "6")]
    pub(crate) prev_value: Bytes,
    #[prost(uint64, tag = "7")]
    pub(crate) prev_index: u64,
    #[prost(bool, optional, tag = "8")]
    pub(crate) prev_exist: Option<bool>,
    #[prost(int64, tag = "9")]
    pub(crate) expiration: i64,
    #[prost(bool, tag = "12")]
    pub(crate) recursive: bool,
    /// The leader's time, in a `SYNC` request.
    #[prost(int64, tag = "15")]
    pub(crate) time: i64,
    #[prost(bool, tag = "17")]
    pub(crate) refresh: bool,
}

impl V2Request {
    pub(crate) fn has_condition(&self) -> bool {
        self.prev_index != 0 || !self.prev_value.is_empty()
    }

    /// The value that a v2 request stores; `None` for a directory.
    pub(crate) fn new_value(&self) -> Option<Bytes> {
        (!self.dir).then(|| self.value.clone())
    }

    /// The expiry in nanoseconds since 1970. A TTL that overflowed Go's time counts as none.
    pub(crate) fn expires(&self) -> u64 {
        u64::try_from(self.expiration).unwrap_or_default()
    }
}

/// The fields of `InternalRaftRequest` that write to the store of version 2.
#[derive(Clone, PartialEq, Message)]
struct V2Envelope {
    #[prost(message, optional, tag = "2")]
    v2: Option<V2Request>,
    #[prost(message, optional, tag = "1300")]
    cluster_version: Option<ClusterVersion>,
    #[prost(message, optional, tag = "1301")]
    member_attributes: Option<MemberAttributes>,
}

#[derive(Clone, PartialEq, Message)]
struct ClusterVersion {
    #[prost(bytes = "bytes", tag = "1")]
    version: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct MemberAttributes {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(message, optional, tag = "2")]
    attributes: Option<Attributes>,
}

#[derive(Clone, PartialEq, Message)]
struct Attributes {
    #[prost(string, tag = "1")]
    name: String,
}

/// The v2 store request in an entry, if it holds one.
pub(crate) fn v2_request(entry: &Entry) -> Option<V2Request> {
    if entry.is_change_of_members() {
        return None;
    }
    let is_known =
        |it: &V2Request| ["PUT", "POST", "DELETE", "QGET", "SYNC"].contains(&&*it.method);
    if let Some(request) = V2Request::decode(entry.data.clone()).ok().filter(is_known) {
        return Some(request);
    }
    let put = |path: String, value| V2Request {
        method: "PUT".to_owned(),
        path: path.into(),
        value,
        ..V2Request::default()
    };
    match V2Envelope::decode(entry.data.clone()).ok()? {
        V2Envelope { cluster_version: Some(ClusterVersion { version }), .. } => {
            Some(put("/0/version".to_owned(), version))
        }
        V2Envelope { member_attributes: Some(MemberAttributes { member, attributes }), .. } => {
            let value = json!({ "name": attributes.unwrap_or_default().name }).to_string();
            Some(put(format!("/0/members/{member:x}/attributes"), value.into()))
        }
        V2Envelope { v2, .. } => v2.filter(is_known),
    }
}

/// The one field of `InternalRaftRequest` that changes an alarm.
#[derive(Clone, Copy, PartialEq, Message)]
struct AlarmEnvelope {
    #[prost(message, optional, tag = "10")]
    alarm: Option<rpc::AlarmRequest>,
}

/// The alarm that an entry raises (`true`) or clears.
pub(crate) fn alarm_change(entry: &Entry) -> Option<(Alarm, bool)> {
    let request = AlarmEnvelope::decode(entry.data.clone()).ok()?.alarm?;
    let is_change = request.action() != AlarmAction::Get && request.alarm() != rpc::AlarmType::None;
    let change = ((request.member_id, request.alarm()), request.action() == AlarmAction::Activate);
    (is_change && !entry.is_change_of_members()).then_some(change)
}

/// Whether an entry sets (`true`) or clears the alarm of `etcdctl freeze`; `None` for any other.
pub(crate) fn freezes(entry: &Entry) -> Option<bool> {
    let ((member, _), is_raised) = alarm_change(entry)?;
    (member == TAKEOVER).then_some(is_raised)
}

/// Converts a Go etcd WAL entry to our request; `None` if it changes nothing in our state, as with
/// membership changes and v2 requests, which are applied elsewhere. Fails on an unknown request or
/// field.
pub(crate) fn request(entry: &Entry) -> Result<Option<Request>, String> {
    if entry.is_change_of_members() || entry.data.is_empty() || v2_request(entry).is_some() {
        return Ok(None);
    }
    let mut go_request =
        V3Request::decode(entry.data.clone()).map_err(|error| error.to_string())?;
    // prost skips unknown fields at any depth, so detect them by the shorter re-encoding.
    if go_request.encoded_len() < entry.data.len() {
        return Err("an unknown request or field".to_owned());
    }
    let Header { id, username: user, auth_revision } = go_request.header.take().unwrap_or_default();
    let salt = xxh3_128(&[id, entry.term, entry.index].map(u64::to_be_bytes).concat());
    if let Some(add) = &mut go_request.user_add {
        hash_password(&mut add.password, &mut add.hashed_password, salt)?;
    }
    if let Some(change) = &mut go_request.user_change_password {
        hash_password(&mut change.password, &mut change.hashed_password, salt)?;
    }
    Ok(op(go_request).map(|op| Request { op: Some(op), user, auth_revision, internal: false }))
}

/// The password that an entry sets, as logged by etcd before 3.5.
pub(crate) fn plain_password(entry: &Entry) -> Option<String> {
    let request = V3Request::decode(entry.data.clone()).ok()?;
    request.user_add.map(|it| it.password).or(request.user_change_password.map(|it| it.password))
}

/// Hashes a plain-text password, as logged by etcd before 3.5. The salt derives from the entry, so
/// that every imported member gets the same hash.
fn hash_password(plain: &mut String, hashed: &mut String, salt: u128) -> Result<(), String> {
    let plain = std::mem::take(plain);
    if !plain.is_empty() && hashed.is_empty() {
        let hash = bcrypt::hash_with_salt(plain, BCRYPT_COST, salt.to_be_bytes());
        let hash = hash.map_err(|error| error.to_string())?;
        *hashed = STANDARD.encode(hash.format_for_version(bcrypt::Version::TwoA));
    }
    Ok(())
}

fn op(go_request: V3Request) -> Option<Op> {
    let keys = go_request.put.map(Op::Put).or(go_request.delete_range.map(Op::DeleteRange));
    let keys = keys.or(go_request.txn.map(Op::Txn)).or(go_request.compaction.map(Op::Compaction));
    let leases =
        go_request.lease_grant.map(Op::LeaseGrant).or(go_request.lease_revoke.map(Op::LeaseRevoke));
    let leases = leases.or(go_request.lease_checkpoint.map(Op::LeaseCheckpoint));
    let users = go_request.user_add.map(Op::UserAdd).or(go_request.user_delete.map(Op::UserDelete));
    let users = users.or(go_request.user_change_password.map(Op::UserChangePassword));
    let users = users.or(go_request.user_grant_role.map(Op::UserGrantRole));
    let users = users.or(go_request.user_revoke_role.map(Op::UserRevokeRole));
    let roles = go_request.role_add.map(Op::RoleAdd).or(go_request.role_delete.map(Op::RoleDelete));
    let roles = roles.or(go_request.role_grant_permission.map(Op::RoleGrantPermission));
    let roles = roles.or(go_request.role_revoke_permission.map(Op::RoleRevokePermission));
    let auth =
        go_request.auth_enable.map(Op::AuthEnable).or(go_request.auth_disable.map(Op::AuthDisable));
    keys.or(leases).or(go_request.alarm.map(Op::Alarm)).or(auth).or(users).or(roles)
}
