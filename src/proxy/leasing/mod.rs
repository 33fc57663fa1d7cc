//! `--experimental-leasing-prefix`: serves linearizable reads of single keys without a round trip,
//! by the protocol of etcd's `client/v3/leasing` package.
//!
//! A proxy owns `KEY` while the leasing key `PREFIX/KEY` exists, which it creates on a lease that
//! it keeps alive. No other client writes the key then, so the value that the owner has cached is
//! current. A writer puts the value `REVOKE` into the leasing key; the owner then drops its cached
//! value and deletes the leasing key. All writes of such keys have to follow this protocol: through
//! proxies with this flag, or through etcd's leasing client.

mod owned_keys;
mod session;
mod write;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use parking_lot::Mutex;
use prost::Message;
use tonic::Status;

use self::owned_keys::OwnedKeys;
use super::namespace::Namespace;
use super::response;
use super::services::message_of;
use super::upstream::{Upstream, send_message};
use etcd_api::errors;
use etcd_base::types::method::Method;
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::response_op::Response;
use etcd_proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};

/// The value of a leasing key whose owner is to release the key.
const REVOKE: &[u8] = b"REVOKE";

pub(super) struct Leasing {
    upstream: Arc<Upstream>,
    namespace: Namespace,
    prefix: Bytes,
    max_response_bytes: usize,
    owned_keys: Mutex<OwnedKeys>,
}

impl Leasing {
    pub(super) fn new(
        upstream: &Arc<Upstream>,
        namespace: Namespace,
        prefix: Bytes,
        max_response_bytes: usize,
    ) -> Arc<Self> {
        let upstream = Arc::clone(upstream);
        let owned_keys = Mutex::default();
        Arc::new(Self { upstream, namespace, prefix, max_response_bytes, owned_keys })
    }

    fn leasing_key(&self, key: &[u8]) -> Bytes {
        [&*self.prefix, key].concat().into()
    }

    /// Serves a range request from an owned key, or tries to acquire the key. `None` if the request
    /// is to be forwarded as usual.
    pub(super) async fn range(
        self: &Arc<Self>,
        request: &RangeRequest,
        metadata: &HeaderMap,
    ) -> Result<Option<RangeResponse>, Status> {
        // Requests with an auth token are forwarded, so that the cluster checks their permissions.
        if !is_plain(request)
            || ["token", "authorization"].iter().any(|name| metadata.contains_key(*name))
        {
            return Ok(None);
        }
        let key = &request.key;
        let now = Instant::now();
        let (read, unread) = {
            let owned_keys = self.owned_keys.lock();
            (owned_keys.read(key, now), owned_keys.unread(key, now))
        };
        if read.is_some() {
            return Ok(read);
        }
        if let Some(written) = unread {
            return self.read_again(request, written, metadata).await.map(Some);
        }
        let Some((lease, claim)) = self.claim(key) else { return Ok(None) };
        let leasing_key = PutRequest { key: self.leasing_key(key), lease, ..PutRequest::default() };
        let read = operation(Request::RequestRange(request.clone()));
        let txn = TxnRequest {
            compare: vec![created_at(self.leasing_key(key), 0)],
            success: vec![read.clone(), operation(Request::RequestPut(leasing_key))],
            failure: vec![read],
        };
        let received = self.txn(&txn, metadata).await?;
        let read = first_range(&received);
        if received.succeeded {
            claim.succeed(received.header.map_or(0, |header| header.revision), &read);
        }
        Ok(Some(read))
    }

    async fn read_again(
        &self,
        request: &RangeRequest,
        written: u64,
        metadata: &HeaderMap,
    ) -> Result<RangeResponse, Status> {
        let success = vec![operation(Request::RequestRange(request.clone()))];
        let received = self.txn(&TxnRequest { success, ..TxnRequest::default() }, metadata).await?;
        let read = first_range(&received);
        self.owned_keys.lock().keep(&request.key, written, &read);
        Ok(read)
    }

    /// Runs a transaction inside the proxy's namespace.
    async fn txn(&self, txn: &TxnRequest, metadata: &HeaderMap) -> Result<TxnResponse, Status> {
        let message = self.namespace.prefix_request(Method::Txn, txn.encode_to_vec().into())?;
        let client = self.upstream.client();
        let received = send_message(&client, Method::Txn, metadata.clone(), &message).await?;
        let received = message_of(&response::read_unary(received, self.max_response_bytes).await?);
        let received = self.namespace.strip_response(Method::Txn, received)?;
        TxnResponse::decode(received).map_err(|error| errors::undecodable(&error))
    }
}

/// The response to the first operation of a transaction, which must be a range.
fn first_range(received: &TxnResponse) -> RangeResponse {
    let first = received.responses.first().and_then(|first| first.response.clone());
    let Some(Response::ResponseRange(read)) = first else { return RangeResponse::default() };
    RangeResponse { header: received.header, ..read }
}

/// Whether a range request reads one key at the current revision, without any option.
fn is_plain(request: &RangeRequest) -> bool {
    let plain = RangeRequest { key: request.key.clone(), ..RangeRequest::default() };
    !request.key.is_empty() && *request == plain
}

fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// A comparison of a key's create revision; zero means that the key does not exist.
fn created_at(key: Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key,
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    }
}
