//! Ranges, and what writes mean for the answers that are kept.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Response};
use prost::Message;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::answer;
use super::cache::{Cache, CacheKey, Lookup};
use super::leasing::Leasing;
use super::metadata::{Caller, forwarded_metadata};
use super::services::{Call, Shared, framed, message_of};
use crate::api::grpc::Body;
use crate::api::status;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response as Answer;
use crate::proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, TxnRequest,
    TxnResponse,
};
use crate::types::method::{Changes, Method};
use crate::types::range::KeyRange;

/// How long the cluster may take for a range while there is an old answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// The fresh answer to a range that was asked for before, unless the proxy may own its key or has to log the call.
///
/// # Errors
/// The message, if there is none.
pub(super) fn cached(shared: &Shared, headers: &HeaderMap, message: Bytes) -> Result<Bytes, Bytes> {
    let caller = Caller::of(headers);
    if caller.needs_leader || shared.leasing.is_some() || shared.logs_calls {
        return Err(message);
    }
    let asked = (caller.token, message);
    shared.cache.fresh(&asked).ok_or(asked.1)
}

/// A range: from the cache if any member's answer will do.
pub(super) async fn range(call: Call, message: Bytes) -> Result<Response<Body>, Status> {
    let caller = call.caller();
    let asked: CacheKey = (caller.token, message);
    if caller.needs_leader || call.shared.highest_revision.is_some() {
        return call.pass(asked.1).await;
    }
    let request =
        RangeRequest::decode(asked.1.clone()).map_err(|error| status::undecodable(&error))?;
    if !request.serializable || request.key.is_empty() {
        return call.pass(asked.1).await;
    }
    let range = KeyRange::new(request.key, request.range_end);
    loop {
        let fetch = match call.shared.cache.look_up(&asked, range.clone()) {
            Lookup::Hit(answer) => return call.reply(answer),
            Lookup::Wait(mut received) => {
                let received =
                    received.wait_for(Option::is_some).await.map(|received| received.clone());
                match received {
                    Ok(Some(answer)) => return call.reply(answer),
                    _ => continue,
                }
            }
            Lookup::Miss(fetch) => fetch,
        };
        let inside = call.shared.namespace.enter(Method::Range, asked.1.clone())?;
        // Once: if there is an old answer, the client need not wait for a member that comes back.
        let client = call.shared.upstream.client().once();
        let metadata = forwarded_metadata(call.headers.clone());
        let asked_for = async {
            let received =
                call.shared.acknowledged.call(&client, Method::Range, metadata, &inside).await?;
            answer::whole(received, call.shared.max_response_bytes).await
        };
        let old = call.shared.cache.last(&asked);
        let patience = if old.is_some() { PATIENCE } else { Duration::MAX };
        let received = timeout(patience, asked_for).await;
        match received.unwrap_or_else(|_| Err(status::deadline_exceeded())) {
            Ok(received) => {
                let received = translate(&call.shared, received)?;
                fetch.answer(&received);
                return call.reply(received);
            }
            Err(status) if is_silence(&status) => {
                if let Some(old) = old {
                    fetch.unanswered(&old);
                    return call.reply(old);
                }
                // Other calls need not wait for this one.
                drop(fetch);
                return call.pass(asked.1).await;
            }
            Err(status) => {
                fetch.refused();
                return Err(status);
            }
        }
    }
}

/// Whether no member has answered.
fn is_silence(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
}

fn translate(shared: &Shared, received: Bytes) -> Result<Bytes, Status> {
    if !shared.namespace.changes_answers(Method::Range) {
        return Ok(received);
    }
    let inner = shared.namespace.leave(Method::Range, message_of(&received))?;
    Ok(framed(&inner))
}

/// What may be answered from keys that the proxy owns, or must ask their owners first; with its prefix.
pub(super) async fn leased(
    shared: &Shared,
    leasing: &Arc<Leasing>,
    method: Method,
    metadata: HeaderMap,
    message: Bytes,
) -> Result<Option<Bytes>, Status> {
    let undecodable = |error| status::undecodable(&error);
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
    let _written = Written { cache: Arc::clone(&shared.cache), touched };
    let (header, received) = leasing.write(&request, &ranges, &metadata).await?;
    shared.acknowledged.record(header.map_or(0, |header| header.revision));
    let received = match received {
        Some(Answer::ResponsePut(received)) => PutResponse { header, ..received }.encode_to_vec(),
        Some(Answer::ResponseDeleteRange(received)) => {
            DeleteRangeResponse { header, ..received }.encode_to_vec()
        }
        Some(Answer::ResponseTxn(received)) => TxnResponse { header, ..received }.encode_to_vec(),
        Some(Answer::ResponseRange(_)) | None => return Ok(None),
    };
    Ok(Some(framed(&received)))
}

/// What a call may change, which is forgotten when this is dropped.
pub(super) struct Written {
    cache: Arc<Cache>,
    touched: Touched,
}

enum Touched {
    Nothing,
    These(Vec<KeyRange>),
    /// Any key, or any permission.
    Anything,
}

impl Drop for Written {
    fn drop(&mut self) {
        match &self.touched {
            Touched::Nothing => {}
            Touched::These(ranges) => ranges.iter().for_each(|range| self.cache.forget(range)),
            Touched::Anything => self.cache.forget_all(),
        }
    }
}

/// What a call may change.
pub(super) fn written(shared: &Shared, method: Method, message: &Bytes) -> Written {
    let message = message.clone();
    let touched = match method {
        Method::Put => {
            PutRequest::decode(message).map(|put| Touched::These(vec![KeyRange::Single(put.key)]))
        }
        Method::DeleteRange => DeleteRangeRequest::decode(message)
            .map(|asked| Touched::These(vec![KeyRange::new(asked.key, asked.range_end)])),
        Method::Txn => TxnRequest::decode(message).map(|txn| Touched::These(written_by(txn))),
        _ => Ok(match method.changes() {
            Changes::Keys | Changes::AnyRead => Touched::Anything,
            Changes::Nothing | Changes::Other => Touched::Nothing,
        }),
    };
    // What cannot be read is refused by the cluster.
    Written { cache: Arc::clone(&shared.cache), touched: touched.unwrap_or(Touched::Nothing) }
}

/// The keys that a transaction may write.
pub(super) fn written_by(txn: TxnRequest) -> Vec<KeyRange> {
    let mut ranges = Vec::new();
    collect(&Request::RequestTxn(txn), &mut ranges);
    ranges
}

/// The keys that a request may write.
fn collect(request: &Request, ranges: &mut Vec<KeyRange>) {
    match request {
        Request::RequestPut(put) => ranges.push(KeyRange::Single(put.key.clone())),
        Request::RequestDeleteRange(asked) => {
            ranges.push(KeyRange::new(asked.key.clone(), asked.range_end.clone()));
        }
        Request::RequestTxn(txn) => {
            let operations = txn.success.iter().chain(&txn.failure);
            let inner = operations.filter_map(|operation| operation.request.as_ref());
            inner.for_each(|request| collect(request, ranges));
        }
        Request::RequestRange(_) => {}
    }
}
