//! Shorthands for the requests that tests commonly send to one member.

use std::time::Duration;

use bytes::Bytes;
use etcd::client::Client;
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    MoveLeaderRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use tonic::{Response, Status};

use crate::support::session;
use crate::support::wait::within;

/// Timeout of a request that the test retries anyway.
const SOON: Duration = Duration::from_secs(2);

/// Awaits a gRPC call and returns its message; panics after the tests' general time limit.
pub(crate) async fn rpc<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    within("a response", call).await.map(Response::into_inner)
}

/// Like [`rpc`], but fails after a short timeout, for callers that retry.
pub(crate) async fn rpc_briefly<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let ended = tokio::time::timeout(SOON, call).await;
    ended
        .unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
        .map(Response::into_inner)
}

/// The code and message of a failed call; panics if it succeeded.
pub(crate) fn refusal<T: std::fmt::Debug>(response: Result<T, Status>) -> (tonic::Code, String) {
    let status = response.unwrap_err();
    (status.code(), status.message().to_owned())
}

/// Puts a key and returns the revision.
pub(crate) async fn put(client: &Client, key: &str, value: &str) -> i64 {
    try_put(client, session::put_request(key, value)).await.unwrap()
}

/// One attempt at a put; returns the revision.
pub(crate) async fn try_put(client: &Client, request: PutRequest) -> Result<i64, Status> {
    Ok(rpc(client.kv().put(request)).await?.header.unwrap().revision)
}

/// A request for one key.
pub(crate) fn one(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

/// A range request for all keys with a prefix.
pub(crate) fn prefix(prefix: &str) -> RangeRequest {
    RangeRequest { range_end: end(prefix), ..one(prefix) }
}

pub(crate) fn end(prefix: &str) -> Bytes {
    etcd::types::range::prefix_end(prefix.as_bytes()).unwrap()
}

/// Sends a range request, which is linearizable by default. Like etcd's client, it repeats one that
/// a change of leader has ended.
pub(crate) async fn range(client: &Client, request: RangeRequest) -> RangeResponse {
    let attempts = async {
        loop {
            match client.kv().range(request.clone()).await {
                Err(status) if status.message() == "etcdserver: leader changed" => {}
                response => return response,
            }
        }
    };
    rpc(attempts).await.unwrap()
}

/// Reads the value of a key linearizably.
pub(crate) async fn get(client: &Client, key: &str) -> Option<String> {
    value(&range(client, one(key)).await)
}

/// One attempt at a linearizable read, with a short timeout.
pub(crate) async fn try_get(client: &Client, key: &str) -> Result<Option<String>, Status> {
    Ok(value(&rpc_briefly(client.kv().range(one(key))).await?))
}

/// Sends a serializable range request, which reads the member's local state.
pub(crate) async fn local(client: &Client, request: RangeRequest) -> RangeResponse {
    range(client, RangeRequest { serializable: true, ..request }).await
}

/// The value of the first key in a range response.
pub(crate) fn value(response: &RangeResponse) -> Option<String> {
    response.kvs.first().map(|kv| String::from_utf8(kv.value.to_vec()).unwrap())
}

/// Deletes a key and returns whether it existed.
pub(crate) async fn delete(client: &Client, key: &str) -> bool {
    let request =
        DeleteRangeRequest { key: key.to_owned().into(), ..DeleteRangeRequest::default() };
    rpc(client.kv().delete_range(request)).await.unwrap().deleted == 1
}

pub(crate) async fn txn(client: &Client, request: TxnRequest) -> TxnResponse {
    rpc(client.kv().txn(request)).await.unwrap()
}

/// A request as an operation of a transaction.
pub(crate) fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// A put as an operation of a transaction.
pub(crate) fn put_op(key: &str, value: &str) -> RequestOp {
    op(Request::RequestPut(session::put_request(key, value)))
}

/// Grants a lease with this TTL in seconds.
pub(crate) async fn grant(client: &Client, ttl: i64) -> i64 {
    rpc(client.lease().lease_grant(LeaseGrantRequest { ttl, id: 0 })).await.unwrap().id
}

/// Puts a key that is attached to a lease.
pub(crate) async fn put_held(client: &Client, key: &str, lease: i64) -> i64 {
    let request = PutRequest { lease, ..session::put_request(key, "held") };
    try_put(client, request).await.unwrap()
}

/// The remaining TTL and the keys of a lease.
pub(crate) async fn time_to_live(client: &Client, id: i64) -> LeaseTimeToLiveResponse {
    let request = LeaseTimeToLiveRequest { id, keys: true };
    rpc(client.lease().lease_time_to_live(request)).await.unwrap()
}

/// Sends `MoveLeader` to a member.
pub(crate) async fn move_leader(client: &Client, target_id: u64) -> Result<(), Status> {
    rpc(client.maintenance().move_leader(MoveLeaderRequest { target_id })).await.map(drop)
}
