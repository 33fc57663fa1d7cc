//! Refreshes cached keys that are in use before they go stale, so that their clients never wait for
//! the cluster and the cluster sees one transaction for many keys.
//!
//! The transaction carries the clients' auth token, so the cluster checks their permissions each
//! time. If it fails, the entries go stale, and the next call for each key gets the error.

use std::sync::Arc;

use futures::{StreamExt, stream};
use prost::Message;
use tokio::time::{sleep, timeout};

use super::cache::{Due, FRESH, MAX_RESPONSE_BYTES};
use super::metadata::Caller;
use super::response;
use super::services::{Shared, framed, message_of};
use etcd_base::types::method::Method;
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::response_op::Response;
use etcd_proto::etcdserverpb::{RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse};

/// Maximum keys in one cache refresh transaction: half of the default `--max-txn-ops`.
const KEYS_PER_TXN: usize = 64;
/// Maximum cache refresh transactions in flight.
const MAX_CONCURRENT: usize = 16;

pub(super) async fn keep_fresh(shared: Arc<Shared>) {
    loop {
        round(&shared).await;
    }
}

async fn round(shared: &Shared) {
    sleep(FRESH / 10).await;
    let mut due = shared.cache.take_due(FRESH * 7 / 10);
    due.sort_unstable_by(|one, other| one.cache_key.cmp(&other.cache_key));
    let by_token = due.chunk_by(|one, next| one.cache_key.0 == next.cache_key.0);
    let batches: Vec<_> = by_token
        .flat_map(|all| all.chunks(KEYS_PER_TXN))
        .map(|keys| refresh(shared, keys))
        .collect();
    // Give up on a cache refresh after `FRESH`: a later response would already be stale.
    let _late =
        timeout(FRESH, stream::iter(batches).buffer_unordered(MAX_CONCURRENT).count()).await;
}

/// Refreshes, in one transaction, cache entries that share an auth token.
async fn refresh(shared: &Shared, due: &[Due]) -> Option<()> {
    let range = |one: &Due| {
        let range = RangeRequest::decode(one.cache_key.1.clone()).ok()?;
        // In a plain range request a negative revision means the newest; in a transaction it counts
        // as compacted.
        let range = RangeRequest { revision: range.revision.max(0), ..range };
        Some(RequestOp { request: Some(Request::RequestRange(range)) })
    };
    let success = due.iter().map(range).collect::<Option<_>>()?;
    let txn = TxnRequest { success, ..TxnRequest::default() };
    let txn = shared.namespace.prefix_request(Method::Txn, txn.encode_to_vec().into()).ok()?;
    let caller = Caller { token: due.first()?.cache_key.0.clone(), needs_leader: false };
    let client = shared.upstream.client().once();
    let received =
        shared.acknowledged.call(&client, Method::Txn, caller.metadata(), &txn).await.ok()?;
    let limit = shared.max_response_bytes.min(MAX_RESPONSE_BYTES);
    let received = response::read_unary(received, limit).await.ok()?;
    let received = shared.namespace.strip_response(Method::Txn, message_of(&received)).ok()?;
    let TxnResponse { header, responses, .. } = TxnResponse::decode(received).ok()?;
    for (one, operation) in due.iter().zip(responses) {
        if let Some(Response::ResponseRange(range)) = operation.response {
            shared.cache.refresh(one, framed(&RangeResponse { header, ..range }.encode_to_vec()));
        }
    }
    Some(())
}
