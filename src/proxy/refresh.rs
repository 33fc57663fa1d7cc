//! Asks again for cached keys that are in use, before their answers end: their clients never wait for the cluster, and
//! the cluster sees one transaction for many keys.
//!
//! It is made with the clients' token, so the cluster checks their permissions each time. If it fails, its answers end
//! as those of unused keys do, and the next call for each hears the reason.

use std::sync::Arc;

use futures::{StreamExt, stream};
use prost::Message;
use tokio::time::{sleep, timeout};

use super::answer;
use super::cache::{Due, FRESH, MAX_ANSWER_BYTES};
use super::metadata::Caller;
use super::services::{Shared, framed, message_of};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse};
use crate::tasks::Stop;
use crate::types::method::Method;

/// Keys of one transaction: half of what `--max-txn-ops` allows by default.
const KEYS: usize = 64;
/// Transactions under way.
const AT_ONCE: usize = 16;

/// Runs until `stop`.
pub(super) async fn keep_fresh(shared: Arc<Shared>, stop: Stop) {
    loop {
        tokio::select! {
            () = stop.stopped() => return,
            () = round(&shared) => {}
        }
    }
}

async fn round(shared: &Shared) {
    sleep(FRESH / 10).await;
    let mut due = shared.cache.take_due(FRESH * 7 / 10);
    due.sort_unstable_by(|one, other| one.cache_key.cmp(&other.cache_key));
    let by_token = due.chunk_by(|one, next| one.cache_key.0 == next.cache_key.0);
    let batches: Vec<_> =
        by_token.flat_map(|all| all.chunks(KEYS)).map(|keys| refresh(shared, keys)).collect();
    // What comes later has ended anyway.
    let _late = timeout(FRESH, stream::iter(batches).buffer_unordered(AT_ONCE).count()).await;
}

/// Replaces answers that were all given to one token.
async fn refresh(shared: &Shared, due: &[Due]) -> Option<()> {
    let range = |one: &Due| {
        let range = RangeRequest::decode(one.cache_key.1.clone()).ok()?;
        // Alone, a negative revision means the newest; in a transaction it counts as compacted.
        let range = RangeRequest { revision: range.revision.max(0), ..range };
        Some(RequestOp { request: Some(Request::RequestRange(range)) })
    };
    let success = due.iter().map(range).collect::<Option<_>>()?;
    let txn = TxnRequest { success, ..TxnRequest::default() };
    let txn = shared.namespace.enter(Method::Txn, txn.encode_to_vec().into()).ok()?;
    let caller = Caller { token: due.first()?.cache_key.0.clone(), needs_leader: false };
    let client = shared.upstream.client().once();
    let received =
        shared.acknowledged.call(&client, Method::Txn, caller.metadata(), &txn).await.ok()?;
    let limit = shared.max_response_bytes.min(MAX_ANSWER_BYTES);
    let received = answer::whole(received, limit).await.ok()?;
    let received = shared.namespace.leave(Method::Txn, message_of(&received)).ok()?;
    let TxnResponse { header, responses, .. } = TxnResponse::decode(received).ok()?;
    for (one, answer) in due.iter().zip(responses) {
        if let Some(Response::ResponseRange(range)) = answer.response {
            shared.cache.refresh(one, framed(&RangeResponse { header, ..range }.encode_to_vec()));
        }
    }
    Some(())
}
