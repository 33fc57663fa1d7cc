//! Sends one response on an HTTP/2 stream: the headers, then the body as flow control allows.
//!
//! Abandoning a response drops its h2 stream, which resets it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use hyper::body::{Body, Frame};

use super::connection::pacing::Pacer;
use crate::transport::connection_memory::SLOW_READER;
use crate::transport::{Account, BoxError, Refusal};

/// Connection-specific header fields, which HTTP/2 forbids (RFC 9113, section 8.2.2).
const CONNECTION_HEADERS: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// A flag, shared by a connection's responses, that its client certificate was revoked.
///
/// A broken stream looks like a network failure, so clients would redial and be refused for ever
/// without reporting it. Streaming responses therefore end with a gRPC status that clients treat as
/// final. Other calls get no response: the key may be stolen, and a write that may have been
/// applied must not appear refused.
#[derive(Clone, Default)]
pub(crate) struct Revocation(Arc<AtomicBool>);

impl Revocation {
    /// Flags the client certificate as revoked. Running responses see it only once polled again.
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Trailers with the gRPC status `PERMISSION_DENIED`.
fn revoked() -> HeaderMap {
    let status =
        [("grpc-status", "7"), ("grpc-message", "the certificate of this connection was revoked")];
    let field = |(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
    status.into_iter().map(field).collect()
}

/// Sends the response of `call`. The call and its body are dropped as soon as the client resets the
/// stream. Returns `None` if not even the response headers were sent.
pub(super) async fn send<B, E>(
    call: impl Future<Output = Result<Response<B>, E>>,
    mut stream: SendResponse<Bytes>,
    revocation: Revocation,
    pacer: Pacer,
    account: Account,
) -> Option<()>
where
    B: Body<Data = Bytes, Error: Into<BoxError>>,
    E: Into<BoxError>,
{
    let result = {
        let mut call = pin!(call);
        poll_fn(|context| {
            if revocation.is_set() {
                // The certificate is revoked, so the connection will drop this future: no waker.
                return Poll::Pending;
            }
            match call.as_mut().poll(context) {
                Poll::Ready(result) => Poll::Ready(Some(result.map_err(failed))),
                Poll::Pending => stream.poll_reset(context).map(|_| None),
            }
        })
        .await?
    };
    let (mut head, body) = result.map_err(|reason| stream.send_reset(reason)).ok()?.into_parts();
    let is_all = body.is_end_stream();
    adapt(&mut head.headers, body.size_hint().exact().filter(|_| !is_all));
    let stream = stream.send_response(Response::from_parts(head, ()), is_all).ok()?;
    if !is_all {
        send_body(body, stream, &revocation, &pacer, &account).await;
    }
    Some(())
}

fn failed(error: impl Into<BoxError>) -> Reason {
    tracing::debug!(error = %error.into(), "a response failed");
    Reason::INTERNAL_ERROR
}

/// Removes the header fields that HTTP/2 forbids, and adds `content-length` if it is known.
fn adapt(fields: &mut HeaderMap, length: Option<u64>) {
    while let Some(name) =
        fields.keys().find(|name| CONNECTION_HEADERS.contains(&name.as_str())).cloned()
    {
        fields.remove(name);
    }
    if let Some(length) = length {
        fields.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
}

async fn send_body<B>(
    body: B,
    mut stream: SendStream<Bytes>,
    revocation: &Revocation,
    pacer: &Pacer,
    account: &Account,
) -> Option<()>
where
    B: Body<Data = Bytes, Error: Into<BoxError>>,
{
    let mut body = pin!(body);
    loop {
        let frame = poll_fn(|context| {
            if revocation.is_set() {
                return Poll::Ready(Some(Ok(Frame::trailers(revoked()))));
            }
            match body.as_mut().poll_frame(context) {
                Poll::Ready(frame) => Poll::Ready(frame.map(|frame| frame.map_err(failed))),
                Poll::Pending => stream.poll_reset(context).map(|_| Some(Err(Reason::CANCEL))),
            }
        });
        let Some(frame) = frame.await else { return stream.send_data(Bytes::new(), true).ok() };
        let data = match frame.map_err(|reason| stream.send_reset(reason)).ok()?.into_data() {
            Ok(data) => data,
            Err(frame) => return stream.send_trailers(frame.into_trailers().ok()?).ok(),
        };
        // Keep the body, and with it the call's memory charge, until there is capacity to send.
        if !data.is_empty() {
            wait_for_capacity(&mut stream, account).await?;
        }
        let is_last = body.is_end_stream();
        let length = data.len();
        stream.send_data(data, is_last).ok()?;
        if is_last {
            return Some(());
        }
        pacer.produced(length).await;
    }
}

/// Waits for send capacity in the flow-control windows and h2's buffer; `None` if the stream was
/// reset.
async fn wait_for_capacity(stream: &mut SendStream<Bytes>, account: &Account) -> Option<()> {
    // Replace the stream's waker with a no-op. Otherwise gaining capacity wakes this very future,
    // which makes `FuturesUnordered` yield, and the connection would send only a few responses per
    // write.
    if stream.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready() {
        return None;
    }
    // Reserve a single byte, because reserved capacity is taken from the window that all streams
    // share.
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        tokio::select! {
            biased;
            capacity = poll_fn(|context| stream.poll_capacity(context)) => capacity?.ok()?,
            () = account.until_evicted() => {
                Refusal::SlowReader.report(&SLOW_READER);
                // After this code, etcd's clients resume their watchers.
                stream.send_reset(Reason::INTERNAL_ERROR);
                return None;
            }
        };
    }
    Some(())
}
