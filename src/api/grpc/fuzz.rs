//! Fuzz targets for the gRPC API.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use futures::stream;
use http::HeaderMap;
use prost::Message;

use super::framing::decoded_size::decoded_size;
use super::framing::frame::{self, Frames};

use crate::check;
use crate::peer::HashRequest;
use etcd_base::types::fuzz::Seed;
use etcd_base::types::method::Method;
use etcd_net::transport::{Memory, Purpose};
use etcd_proto::etcdserverpb as pb;
use etcd_proto::health::HealthCheckRequest;
use etcd_proto::load;
use etcd_proto::members::{EncryptionRequest, RecordBackupRequest, ReplaceRequest};
use etcd_proto::v3electionpb::{CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest};
use etcd_proto::v3lockpb::{LockRequest, UnlockRequest};

const MAX_OPS: usize = 128;

/// Frames a request body, split into chunks whose length is the first input byte.
pub fn frames(bytes: &[u8]) {
    let Some((size, body)) = bytes.split_first() else { return };
    let chunks: Vec<_> = body
        .chunks(usize::from(*size).max(1))
        .map(|chunk| Ok::<_, std::io::Error>(Bytes::copy_from_slice(chunk)))
        .collect();
    let body = axum::body::Body::from_stream(stream::iter(chunks));
    let account = Memory::default().account();
    let mut frames = Frames::new(body, 4096, account.clone());
    loop {
        let next = pin!(frames.next()).poll(&mut Context::from_waker(Waker::noop()));
        match next {
            Poll::Ready(Some(Ok(message))) => assert!(message.len() <= 4096),
            Poll::Ready(Some(Err(_)) | None) => break,
            // The body is fully available, so reading it must not block.
            Poll::Pending => assert_eq!(size, &u8::MAX, "a body that is there was waited for"),
        }
    }
    drop(frames);
    assert_eq!(account.reserved(Purpose::Request), 0);
}

/// Sizes, decodes and validates a request of the method that the first input byte selects.
pub fn request(bytes: &[u8]) {
    let Some((number, message)) = bytes.split_first() else { return };
    let Some(method) = Method::ALL.get(usize::from(*number) % Method::ALL.len()) else { return };
    if decoded_size(*method, message, MAX_OPS).is_ok_and(|weight| weight < 64 << 20) {
        decode(*method, Bytes::copy_from_slice(message));
    }
}

fn whole<M: Message + Default, T>(message: Bytes, check: impl FnOnce(&M) -> T) {
    if let Ok(request) = M::decode(message) {
        let _ = check(&request);
        assert!(M::decode(Bytes::from(request.encode_to_vec())).is_ok());
    }
}

fn plain<M: Message + Default>(message: Bytes) {
    whole::<M, ()>(message, |_| {});
}

fn decode(method: Method, message: Bytes) {
    match method {
        Method::Range | Method::RangeStream => {
            whole(message, |range: &pb::RangeRequest| check::range(range));
        }
        Method::Put => whole(message, |put: &pb::PutRequest| check::put(put)),
        Method::DeleteRange => {
            whole(message, |delete: &pb::DeleteRangeRequest| check::delete_range(delete));
        }
        Method::Txn => whole(message, |txn: &pb::TxnRequest| check::txn(txn, MAX_OPS)),
        Method::Compact => plain::<pb::CompactionRequest>(message),
        Method::Watch => plain::<pb::WatchRequest>(message),
        Method::LeaseGrant => plain::<pb::LeaseGrantRequest>(message),
        Method::LeaseRevoke => plain::<pb::LeaseRevokeRequest>(message),
        Method::LeaseKeepAlive => plain::<pb::LeaseKeepAliveRequest>(message),
        Method::LeaseTimeToLive => plain::<pb::LeaseTimeToLiveRequest>(message),
        Method::LeaseLeases => plain::<pb::LeaseLeasesRequest>(message),
        Method::MemberAdd => plain::<pb::MemberAddRequest>(message),
        Method::MemberRemove => plain::<pb::MemberRemoveRequest>(message),
        Method::MemberUpdate => plain::<pb::MemberUpdateRequest>(message),
        Method::MemberList => plain::<pb::MemberListRequest>(message),
        Method::MemberPromote => plain::<pb::MemberPromoteRequest>(message),
        Method::MemberReplace => plain::<ReplaceRequest>(message),
        Method::RecordBackup => plain::<RecordBackupRequest>(message),
        Method::MemberEncryption => plain::<EncryptionRequest>(message),
        Method::Alarm => plain::<pb::AlarmRequest>(message),
        Method::Status => plain::<pb::StatusRequest>(message),
        Method::Defragment => plain::<pb::DefragmentRequest>(message),
        Method::Hash => plain::<pb::HashRequest>(message),
        Method::HashKv => plain::<pb::HashKvRequest>(message),
        Method::Snapshot => plain::<pb::SnapshotRequest>(message),
        Method::MoveLeader => plain::<pb::MoveLeaderRequest>(message),
        Method::Downgrade => plain::<pb::DowngradeRequest>(message),
        Method::AuthEnable => plain::<pb::AuthEnableRequest>(message),
        Method::AuthDisable => plain::<pb::AuthDisableRequest>(message),
        Method::AuthStatus => plain::<pb::AuthStatusRequest>(message),
        Method::Authenticate => plain::<pb::AuthenticateRequest>(message),
        Method::UserAdd => plain::<pb::AuthUserAddRequest>(message),
        Method::UserGet => plain::<pb::AuthUserGetRequest>(message),
        Method::UserList => plain::<pb::AuthUserListRequest>(message),
        Method::UserDelete => plain::<pb::AuthUserDeleteRequest>(message),
        Method::UserChangePassword => plain::<pb::AuthUserChangePasswordRequest>(message),
        Method::UserGrantRole => plain::<pb::AuthUserGrantRoleRequest>(message),
        Method::UserRevokeRole => plain::<pb::AuthUserRevokeRoleRequest>(message),
        Method::RoleAdd => plain::<pb::AuthRoleAddRequest>(message),
        Method::RoleGet => plain::<pb::AuthRoleGetRequest>(message),
        Method::RoleList => plain::<pb::AuthRoleListRequest>(message),
        Method::RoleDelete => plain::<pb::AuthRoleDeleteRequest>(message),
        Method::RoleGrantPermission => plain::<pb::AuthRoleGrantPermissionRequest>(message),
        Method::RoleRevokePermission => plain::<pb::AuthRoleRevokePermissionRequest>(message),
        Method::Lock => plain::<LockRequest>(message),
        Method::Unlock => plain::<UnlockRequest>(message),
        Method::Campaign => plain::<CampaignRequest>(message),
        Method::Proclaim => plain::<ProclaimRequest>(message),
        Method::Leader | Method::Observe => plain::<LeaderRequest>(message),
        Method::Resign => plain::<ResignRequest>(message),
        Method::HealthCheck | Method::HealthWatch => plain::<HealthCheckRequest>(message),
        Method::Usage => plain::<load::UsageRequest>(message),
        Method::List => plain::<load::ListRequest>(message),
        Method::Activity => plain::<load::ActivityRequest>(message),
        Method::Progress => plain::<load::ProgressRequest>(message),
        Method::LimitSet => plain::<load::LimitSetRequest>(message),
        Method::LimitDelete => plain::<load::LimitDeleteRequest>(message),
        Method::LimitList => plain::<load::LimitListRequest>(message),
    }
}

/// Decodes the request body of the peer port's `/members/hashkv`.
pub fn hash_request(bytes: &[u8]) {
    let _ = serde_json::from_slice::<HashRequest>(bytes);
}

/// Parses the input as a request path and as a `grpc-timeout`.
pub fn head(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let _ = (Method::find(&text), super::unknown(&text));
    if let Ok(value) = http::HeaderValue::from_bytes(bytes) {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-timeout", value);
        let _ = super::deadline::timeout(&headers).map(super::Deadline::after);
    }
}

pub fn seeds() -> Vec<Seed> {
    let put = pb::PutRequest { key: "key".into(), value: "value".into(), ..Default::default() };
    let op = |request| pb::RequestOp { request: Some(request) };
    let inner = pb::TxnRequest {
        failure: vec![op(pb::request_op::Request::RequestPut(put.clone()))],
        ..Default::default()
    };
    let txn = pb::TxnRequest {
        compare: vec![pb::Compare { key: "key".into(), ..Default::default() }],
        success: vec![
            op(pb::request_op::Request::RequestTxn(inner)),
            op(pb::request_op::Request::RequestRange(pb::RangeRequest {
                key: "a".into(),
                range_end: "b".into(),
                ..Default::default()
            })),
        ],
        failure: vec![op(pb::request_op::Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: "key".into(),
            ..Default::default()
        }))],
    };
    let create =
        pb::WatchCreateRequest { key: "k".into(), filters: vec![0, 1], ..Default::default() };
    let watch = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    };
    let password = pb::AuthUserChangePasswordRequest {
        name: "user".into(),
        password: "secret".into(),
        ..Default::default()
    };
    let revoke = pb::AuthRoleRevokePermissionRequest {
        role: "role".into(),
        key: "a".into(),
        range_end: "b".into(),
    };
    let of = |method: Method, message: Vec<u8>| [vec![method as u8], message].concat();
    let mut body = BytesMut::from(&[7][..]);
    // Writing a gRPC frame fails only for messages above 4 GiB.
    let written = frame::write(&put, &mut body).and_then(|()| frame::write(&txn, &mut body));
    let mut seeds = vec![
        Seed::new("request", "put", of(Method::Put, put.encode_to_vec())),
        Seed::new("request", "txn", of(Method::Txn, txn.encode_to_vec())),
        Seed::new("request", "watch", of(Method::Watch, watch.encode_to_vec())),
        Seed::new("request", "password", of(Method::UserChangePassword, password.encode_to_vec())),
        Seed::new("request", "revoke", of(Method::RoleRevokePermission, revoke.encode_to_vec())),
        Seed::new("head", "path", b"/etcdserverpb.KV/Put".to_vec()),
        Seed::new("head", "timeout", b"5000m".to_vec()),
    ];
    seeds.extend(written.is_ok().then(|| Seed::new("frames", "two", body.to_vec())));
    seeds
}
