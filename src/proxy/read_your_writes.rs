//! Ensures that no read through the proxy is older than a write that the proxy has acknowledged.
//!
//! Reads and writes may go to different members, and any member may serve a serializable read from
//! its own state. So the proxy remembers the highest revision it has acknowledged. If a response is
//! older, a linearizable read makes the member catch up, and the request is sent again.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, Response};
use hyper::body::{Body as HttpBody, Frame};
use prost::Message;
use tonic::Status;
use tonic::body::Body;

use super::kv::written_by;
use super::upstream::send_message;
use etcd_api::errors;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::method::{Changes, Method};
use etcd_net::client::Client;
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{RangeRequest, ResponseHeader, TxnRequest};
use etcd_proto::load::{ListRequest, UsageRequest};

/// Max attempts of a read whose response is stale; over two are needed only if the member changes.
const MAX_ATTEMPTS: usize = 4;
/// Enough bytes for the gRPC length prefix and the largest response header.
const HEAD_BYTES: usize = 64;
const NOT_CAUGHT_UP: &str = "no member has caught up with the writes made through this proxy";

/// An extension of a response: the length of its message with the gRPC prefix.
#[derive(Clone, Copy)]
pub(super) struct FramedLength(pub(super) usize);

/// The highest revision of any write that the proxy has acknowledged to a client.
#[derive(Debug, Default)]
pub(super) struct Acknowledged(AtomicI64);

impl Acknowledged {
    /// Records the revision of a write. Call this before the cache evicts the written keys, which
    /// in turn precedes the response to the client.
    pub(super) fn record(&self, revision: i64) {
        self.0.fetch_max(revision, Ordering::AcqRel);
    }

    /// As [`send_message`]. Records the revision of a write, and repeats a read whose response is
    /// too old.
    pub(super) async fn call(
        &self,
        client: &Client,
        method: Method,
        metadata: HeaderMap,
        message: &Bytes,
    ) -> Result<Response<Body>, Status> {
        match method {
            Method::Range | Method::Txn => self.read(client, method, &metadata, message).await,
            Method::RangeStream => {
                self.prepare_stream(client, &metadata, message).await?;
                send_message(client, method, metadata, message).await
            }
            Method::Usage | Method::List => self.walk(client, method, metadata, message).await,
            _ if matches!(method.changes(), Changes::Keys | Changes::AnyRead) => {
                let (revision, response) =
                    peek(send_message(client, method, metadata, message).await?).await;
                self.record(revision.unwrap_or(0));
                Ok(response)
            }
            _ => send_message(client, method, metadata, message).await,
        }
    }

    /// Makes sure that the member has caught up before a serializable `RangeStream`, whose revision
    /// arrives only with its last message.
    pub(super) async fn prepare_stream(
        &self,
        client: &Client,
        metadata: &HeaderMap,
        message: &Bytes,
    ) -> Result<(), Status> {
        let request = RangeRequest::decode(message.clone()).unwrap_or_default();
        if request.serializable {
            let test =
                self.read(client, Method::Range, metadata, &count(request.key, true)).await?;
            // A failed test read, as without a quorum, does not show that the member has caught up.
            if let (None, failed) = peek(test).await {
                let status = Status::from_header_map(failed.headers());
                return Err(status.unwrap_or_else(|| Status::unavailable(NOT_CAUGHT_UP)));
            }
        }
        Ok(())
    }

    /// Repeats a stale `Usage` or `List` as a linearizable one: its user may have no key for a probe.
    async fn walk(
        &self,
        client: &Client,
        method: Method,
        metadata: HeaderMap,
        message: &Bytes,
    ) -> Result<Response<Body>, Status> {
        let required = self.0.load(Ordering::Acquire);
        let (revision, response) =
            peek(send_message(client, method, metadata.clone(), message).await?).await;
        if !revision.map_or_else(|| is_future_revision(&response), |revision| revision < required) {
            return Ok(response);
        }
        drop(response);
        let linearizable = if method == Method::Usage {
            let request = UsageRequest::decode(message.clone());
            request.map(|request| UsageRequest { serializable: false, ..request }.encode_to_vec())
        } else {
            let request = ListRequest::decode(message.clone());
            request.map(|request| ListRequest { serializable: false, ..request }.encode_to_vec())
        };
        let linearizable = linearizable.map_err(|error| errors::undecodable(&error))?;
        send_message(client, method, metadata, &Bytes::from(linearizable)).await
    }

    pub(super) async fn read(
        &self,
        client: &Client,
        method: Method,
        metadata: &HeaderMap,
        message: &Bytes,
    ) -> Result<Response<Body>, Status> {
        let mut required = self.0.load(Ordering::Acquire);
        for attempt in 0..MAX_ATTEMPTS {
            let response = send_message(client, method, metadata.clone(), message).await?;
            let (revision, response) = peek(response).await;
            let is_behind = match revision {
                Some(revision) => revision < required,
                None => attempt == 0 && is_future_revision(&response),
            };
            let Some(key) = is_behind.then(|| key_if_read_only(method, message)).flatten() else {
                if method == Method::Txn {
                    self.record(revision.unwrap_or(0));
                }
                return Ok(response);
            };
            drop(response);
            let barrier =
                send_message(client, Method::Range, metadata.clone(), &count(key, false)).await?;
            let (current, barrier) = peek(barrier).await;
            let Some(current) = current else { return Ok(barrier) };
            if current < required {
                // Only a restore from a backup lowers the revision of a cluster.
                let _ =
                    self.0.compare_exchange(required, current, Ordering::AcqRel, Ordering::Acquire);
                required = current;
            }
        }
        Err(Status::unavailable(NOT_CAUGHT_UP))
    }
}

fn count(key: Bytes, serializable: bool) -> Bytes {
    let request = RangeRequest { key, serializable, count_only: true, ..RangeRequest::default() };
    request.encode_to_vec().into()
}

fn is_future_revision(response: &Response<Body>) -> bool {
    let status = Status::from_header_map(response.headers());
    status.is_some_and(|status| EtcdError::FutureRevision.is_in(status.message()))
}

/// A key that the request reads, for a probe with the same permissions; `None` if it may write.
pub(super) fn key_if_read_only(method: Method, message: &Bytes) -> Option<Bytes> {
    if method == Method::Range {
        return RangeRequest::decode(message.clone()).ok().map(|range| range.key);
    }
    let txn = TxnRequest::decode(message.clone()).ok()?;
    let key = txn.success.iter().chain(&txn.failure).find_map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Some(range.key.clone()),
        _ => None,
    });
    let key = key.or_else(|| txn.compare.first().map(|compare| compare.key.clone()));
    key.filter(|_| written_by(txn).is_empty())
}

/// Reads just enough of a response to find its revision (`None` for an error), and returns the
/// response intact, with its [`FramedLength`].
async fn peek(response: Response<Body>) -> (Option<i64>, Response<Body>) {
    let (mut parts, mut rest) = response.into_parts();
    let mut frames = VecDeque::new();
    let mut head = Vec::new();
    let mut revision = None;
    while revision.is_none() && head.len() < HEAD_BYTES {
        let Some(frame) = poll_fn(|context| Pin::new(&mut rest).poll_frame(context)).await else {
            break;
        };
        let data = frame.as_ref().ok().and_then(Frame::data_ref).cloned();
        frames.push_back(frame);
        let Some(data) = data else { break };
        head.extend(data.iter().take(HEAD_BYTES));
        revision = revision_of(&head);
    }
    if let Some(&[_, length @ ..]) = head.first_chunk::<5>() {
        parts.extensions.insert(FramedLength(5 + u32::from_be_bytes(length) as usize));
    }
    (revision, Response::from_parts(parts, Body::new(Peeked { frames, rest })))
}

/// Every response has its header as field 1, which encoders write first.
fn revision_of(framed: &[u8]) -> Option<i64> {
    let [_, _, _, _, _, 0x0a, header @ ..] = framed else { return None };
    ResponseHeader::decode_length_delimited(header).ok().map(|header| header.revision)
}

struct Peeked {
    frames: VecDeque<Result<Frame<Bytes>, Status>>,
    rest: Body,
}

impl HttpBody for Peeked {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.frames.pop_front() {
            Some(frame) => Poll::Ready(Some(frame)),
            None => Pin::new(&mut self.rest).poll_frame(context),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::framed;
    use etcd_proto::etcdserverpb::RangeResponse;

    #[tokio::test]
    async fn the_revision_is_found_however_the_response_is_cut() {
        let id = u64::MAX;
        let revision = i64::MAX;
        let header = ResponseHeader { cluster_id: id, member_id: id, revision, raft_term: id };
        let response = RangeResponse { header: Some(header), count: 7, ..RangeResponse::default() };
        let bytes = framed(&response.encode_to_vec());
        for size in 1..=bytes.len() {
            let chunks: Vec<_> =
                bytes.chunks(size).map(|chunk| Ok::<_, Status>(chunk.to_vec())).collect();
            let body = Body::new(axum::body::Body::from_stream(futures::stream::iter(chunks)));
            let (found, response) = peek(Response::new(body)).await;
            let body = axum::body::to_bytes(axum::body::Body::new(response.into_body()), 100).await;
            assert_eq!((found, body.unwrap()), (Some(revision), bytes.clone()), "{size}");
        }
    }
}
