//! Serves range requests from the cache, and invalidates the cache on writes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use prost::Message;
use tokio::time::timeout;
use tonic::Status;

use super::cache::{Cache, CacheKey, Lookup};
use super::leasing::Leasing;
use super::metadata::{Caller, forwarded_metadata};
use super::read_memory::reserve;
use super::response;
use super::services::{Call, Shared, framed, message_of};
use etcd_api::errors;
use etcd_api::grpc::Body;
use etcd_base::types::method::{Changes, Method};
use etcd_base::types::range::KeyRange;
use etcd_net::client::retry::is_transient;
use etcd_net::transport::Charge;
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::response_op::Response as OpResponse;
use etcd_proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, TxnRequest,
    TxnResponse,
};

/// How long to wait for the cluster before falling back to a stale cached response.
const STALE_FALLBACK_TIMEOUT: Duration = Duration::from_secs(1);
/// The `grpc-timeout` of such a read. A member's rate limit delays it by at most half of this, so
/// the delay does not pass for a member that hangs.
const STALE_FALLBACK_HEADER: HeaderValue = HeaderValue::from_static("1500m");

/// Fast path: the fresh cached response to a range request. Hands the request back on a miss, or if
/// leasing, call logging, `hasleader` or a lack of memory rules the fast path out.
pub(super) fn cached(
    shared: &Shared,
    headers: &HeaderMap,
    message: Bytes,
    charge: &mut Charge,
) -> Result<Bytes, Bytes> {
    let caller = Caller::of(headers);
    if caller.needs_leader || shared.leasing.is_some() || shared.logs_calls {
        return Err(message);
    }
    let cache_key = (caller.token, message);
    shared
        .cache
        .fresh(&cache_key)
        .filter(|response| reserve(charge, response.len()))
        .ok_or(cache_key.1)
}

/// Handles a range request; serializable ones go through the cache.
pub(super) async fn range(call: Call, message: Bytes) -> Result<Response<Body>, Status> {
    let caller = call.caller();
    let cache_key: CacheKey = (caller.token, message);
    if caller.needs_leader || call.shared.highest_revision.is_some() {
        return call.pass(cache_key.1).await;
    }
    let request =
        RangeRequest::decode(cache_key.1.clone()).map_err(|error| errors::undecodable(&error))?;
    if !request.serializable || request.key.is_empty() {
        return call.pass(cache_key.1).await;
    }
    let range = KeyRange::new(request.key, request.range_end);
    loop {
        let fetch = match call.shared.cache.look_up(&cache_key, range.clone()) {
            Lookup::Hit(response) => return reply(call, response, cache_key.1).await,
            Lookup::Wait(mut fetched) => {
                let received =
                    fetched.wait_for(Option::is_some).await.map(|received| received.clone());
                drop(fetched);
                match received {
                    Ok(Some(response)) => return reply(call, response, cache_key.1).await,
                    _ => continue,
                }
            }
            Lookup::Miss(fetch) => fetch,
        };
        let inside = call.shared.namespace.prefix_request(Method::Range, cache_key.1.clone())?;
        let stale = call.shared.cache.last(&cache_key);
        let metadata = forwarded_metadata(call.headers.clone());
        match fetch_once(&call.shared, metadata, &inside, stale.is_some()).await {
            Ok(received) => {
                let received = translate(&call.shared, received)?;
                fetch.complete(&received);
                drop(stale);
                return reply(call, received, cache_key.1).await;
            }
            Err(status) if is_transient(&status) => {
                // A stale response must not take a client past its limit or the audit log.
                let is_refused = errors::is_rate_limited(&status) || errors::is_unrecorded(&status);
                if let Some(stale) = stale.filter(|_| !is_refused) {
                    fetch.serve_stale(&stale);
                    return reply(call, stale, cache_key.1).await;
                }
                // Wake the calls waiting for the same range, then retry it without the cache.
                drop(fetch);
                return call.pass(cache_key.1).await;
            }
            Err(status) => {
                fetch.refused();
                return Err(status);
            }
        }
    }
}

/// Reads a range for the cache, without retries: with a stale response at hand, the client need not
/// wait for a member to come back.
async fn fetch_once(
    shared: &Shared,
    mut metadata: HeaderMap,
    request: &Bytes,
    has_stale: bool,
) -> Result<Bytes, Status> {
    if has_stale {
        metadata.insert("grpc-timeout", STALE_FALLBACK_HEADER);
    }
    let client = shared.upstream.client().once();
    let fetched = async {
        let received = shared.acknowledged.call(&client, Method::Range, metadata, request).await?;
        response::read_unary(received, shared.max_response_bytes).await
    };
    let limit = if has_stale { STALE_FALLBACK_TIMEOUT } else { Duration::MAX };
    timeout(limit, fetched).await.unwrap_or_else(|_| Err(errors::deadline_exceeded()))
}

/// Sends a response that is at hand. If the client's account has no room for it, the request is
/// forwarded instead, and waits for room there.
async fn reply(mut call: Call, response: Bytes, request: Bytes) -> Result<Response<Body>, Status> {
    if reserve(&mut call.charge, response.len()) {
        return call.reply(response);
    }
    drop(response);
    Box::pin(call.pass(request)).await
}

fn translate(shared: &Shared, received: Bytes) -> Result<Bytes, Status> {
    if !shared.namespace.rewrites_responses(Method::Range) {
        return Ok(received);
    }
    let inner = shared.namespace.strip_response(Method::Range, message_of(&received))?;
    Ok(framed(&inner))
}

/// Handles a request under `--experimental-leasing-prefix`: reads of owned keys are served locally,
/// and writes first revoke other owners. Returns the length-prefixed response, or `None` if the
/// request is to be forwarded as usual.
pub(super) async fn leased(
    shared: &Shared,
    leasing: &Arc<Leasing>,
    method: Method,
    metadata: HeaderMap,
    message: Bytes,
) -> Result<Option<Bytes>, Status> {
    let undecodable = |error| errors::undecodable(&error);
    let request = match method {
        Method::Range => {
            let request = RangeRequest::decode(message).map_err(undecodable)?;
            let received = leasing.range(&request, &metadata).await?;
            return Ok(received.map(|received| framed(&received.encode_to_vec())));
        }
        Method::Put => Request::RequestPut(Message::decode(message).map_err(undecodable)?),
        Method::DeleteRange => {
            Request::RequestDeleteRange(Message::decode(message).map_err(undecodable)?)
        }
        Method::Txn => Request::RequestTxn(Message::decode(message).map_err(undecodable)?),
        _ => return Ok(None),
    };
    let mut ranges = Vec::new();
    collect(&request, &mut ranges);
    if ranges.is_empty() {
        return Ok(None);
    }
    let touched = Touched::These(ranges.clone());
    let _invalidation = Invalidation { cache: Arc::clone(&shared.cache), touched };
    let (header, received) = leasing.write(&request, &ranges, &metadata).await?;
    shared.acknowledged.record(header.map_or(0, |header| header.revision));
    let received = match received {
        Some(OpResponse::ResponsePut(received)) => {
            PutResponse { header, ..received }.encode_to_vec()
        }
        Some(OpResponse::ResponseDeleteRange(received)) => {
            DeleteRangeResponse { header, ..received }.encode_to_vec()
        }
        Some(OpResponse::ResponseTxn(received)) => {
            TxnResponse { header, ..received }.encode_to_vec()
        }
        Some(OpResponse::ResponseRange(_)) | None => return Ok(None),
    };
    Ok(Some(framed(&received)))
}

/// Evicts, when dropped, the cache entries that a request may have changed.
pub(super) struct Invalidation {
    cache: Arc<Cache>,
    touched: Touched,
}

enum Touched {
    Nothing,
    These(Vec<KeyRange>),
    /// The request may change any key or any permission.
    Anything,
}

impl Drop for Invalidation {
    fn drop(&mut self) {
        match &self.touched {
            Touched::Nothing => {}
            Touched::These(ranges) => ranges.iter().for_each(|range| self.cache.forget(range)),
            Touched::Anything => self.cache.forget_all(),
        }
    }
}

/// Works out which cache entries a request may change.
pub(super) fn invalidation(shared: &Shared, method: Method, message: &Bytes) -> Invalidation {
    let message = message.clone();
    let touched = match method {
        Method::Put => {
            PutRequest::decode(message).map(|put| Touched::These(vec![KeyRange::Single(put.key)]))
        }
        Method::DeleteRange => DeleteRangeRequest::decode(message)
            .map(|delete| Touched::These(vec![KeyRange::new(delete.key, delete.range_end)])),
        Method::Txn => TxnRequest::decode(message).map(|txn| Touched::These(written_by(txn))),
        _ => Ok(match method.changes() {
            Changes::Keys | Changes::AnyRead => Touched::Anything,
            Changes::Nothing | Changes::Other => Touched::Nothing,
        }),
    };
    // The cluster will reject a request that cannot be decoded, so it changes nothing.
    Invalidation { cache: Arc::clone(&shared.cache), touched: touched.unwrap_or(Touched::Nothing) }
}

/// The keys that a transaction may write.
pub(super) fn written_by(txn: TxnRequest) -> Vec<KeyRange> {
    let mut ranges = Vec::new();
    collect(&Request::RequestTxn(txn), &mut ranges);
    ranges
}

/// Appends the key ranges that a request may write, including those of nested transactions.
fn collect(request: &Request, ranges: &mut Vec<KeyRange>) {
    match request {
        Request::RequestPut(put) => ranges.push(KeyRange::Single(put.key.clone())),
        Request::RequestDeleteRange(delete) => {
            ranges.push(KeyRange::new(delete.key.clone(), delete.range_end.clone()));
        }
        Request::RequestTxn(txn) => {
            let operations = txn.success.iter().chain(&txn.failure);
            let inner = operations.filter_map(|operation| operation.request.as_ref());
            inner.for_each(|request| collect(request, ranges));
        }
        Request::RequestRange(_) => {}
    }
}
