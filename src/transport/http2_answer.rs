//! One answer on its stream of an HTTP/2 connection: its head, then its body as the client makes room for it.
//!
//! An answer that is given up drops its stream, which resets it.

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

use super::BoxError;

/// Fields about a connection of HTTP/1.1, which HTTP/2 forbids (RFC 9113, section 8.2.2).
const OF_HTTP1: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// Says that the certificate of a connection was revoked; its answers share it.
///
/// A stream that just breaks looks like a fault of the network: clients dial again, are refused, and try for ever
/// without a word. So what is being streamed ends with a status, which they take for final. Nothing else is answered any
/// more, as the key may be a thief's, and a write that may have been applied must not seem refused.
#[derive(Clone, Default)]
pub(super) struct Cut(Arc<AtomicBool>);

impl Cut {
    /// Ends the running streams; the caller wakes them.
    pub(super) fn make(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_made(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// gRPC's `PERMISSION_DENIED`.
fn revoked() -> HeaderMap {
    let status =
        [("grpc-status", "7"), ("grpc-message", "the certificate of this connection was revoked")];
    let field = |(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
    status.into_iter().map(field).collect()
}

/// Sends what `call` answers. The call and its body are dropped as soon as the client resets the stream.
/// Returns `None` if not even the head of a response was sent.
pub(super) async fn send<B, E>(
    call: impl Future<Output = Result<Response<B>, E>>,
    mut stream: SendResponse<Bytes>,
    cut: Cut,
) -> Option<()>
where
    B: Body<Data = Bytes, Error: Into<BoxError>>,
    E: Into<BoxError>,
{
    let answered = {
        let mut call = pin!(call);
        poll_fn(|context| {
            if cut.is_made() {
                // The connection drops it in a moment.
                return Poll::Pending;
            }
            match call.as_mut().poll(context) {
                Poll::Ready(answered) => Poll::Ready(Some(answered.map_err(failed))),
                Poll::Pending => stream.poll_reset(context).map(|_| None),
            }
        })
        .await?
    };
    let (mut head, body) = answered.map_err(|reason| stream.send_reset(reason)).ok()?.into_parts();
    let is_all = body.is_end_stream();
    adapt(&mut head.headers, body.size_hint().exact().filter(|_| !is_all));
    let stream = stream.send_response(Response::from_parts(head, ()), is_all).ok()?;
    if !is_all {
        send_body(body, stream, &cut).await;
    }
    Some(())
}

fn failed(error: impl Into<BoxError>) -> Reason {
    tracing::debug!(error = %error.into(), "an answer failed");
    Reason::INTERNAL_ERROR
}

/// Makes the fields of an answer those of HTTP/2.
fn adapt(fields: &mut HeaderMap, length: Option<u64>) {
    while let Some(name) = fields.keys().find(|name| OF_HTTP1.contains(&name.as_str())).cloned() {
        fields.remove(name);
    }
    if let Some(length) = length {
        fields.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
}

async fn send_body<B>(body: B, mut stream: SendStream<Bytes>, cut: &Cut) -> Option<()>
where
    B: Body<Data = Bytes, Error: Into<BoxError>>,
{
    let mut body = pin!(body);
    loop {
        let frame = poll_fn(|context| {
            if cut.is_made() {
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
        // Until then the body stays, and with it what its call was charged.
        if !data.is_empty() {
            room(&mut stream).await?;
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last).ok()?;
        if is_last {
            return Some(());
        }
    }
}

/// Waits until the client's windows and the stream's buffer have room; `None` if the stream was reset.
async fn room(stream: &mut SendStream<Bytes>) -> Option<()> {
    // The stream wakes whoever last waited for it when it gets room, and that is this answer. Answers that wake
    // themselves end the turn of their connection, which would send a few of them at a time.
    if stream.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready() {
        return None;
    }
    // One byte only: what a stream reserves of the connection's window, others lack.
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|context| stream.poll_capacity(context)).await?.ok()?;
    }
    Some(())
}
