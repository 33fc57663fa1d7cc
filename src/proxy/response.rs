//! Response bodies on their way from the cluster to a client: size limits, memory accounting and
//! deadlines.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures::{FutureExt, Stream, StreamExt};
use http::{HeaderMap, Response};
use hyper::body::{Body as HttpBody, Frame};
use tonic::body::Body as UpstreamBody;
use tonic::{Code, Status};

use super::upstream::{STREAM_WINDOW, StreamClient};
use etcd_api::errors;
use etcd_api::grpc::{Body, CALL_BYTES, refuse, respond, trailers};
use etcd_net::transport::{Account, Charge, Full, Purpose, Refusal, Reserver, charged};

/// The compression flag and the length that precede each gRPC message.
const PREFIX_BYTES: usize = 5;
/// Response bytes that the memory reserved at a call's start covers, so that the response to a put
/// or a keep-alive is never dropped.
pub(super) const PREPAID_BYTES: usize = 1 << 10;
/// Upper limit of the memory charge for one chunk of a stream. Larger chunks are events that all
/// watchers share, which would otherwise be counted once per watcher.
const MAX_STREAM_CHARGE: usize = 32 << 10;

/// The error for an upstream connection that broke in the middle of a response.
fn broken(error: &Status) -> Status {
    let reason = error.message();
    Status::unavailable(format!(
        "the member of the cluster disconnected during its response: {reason}"
    ))
}

/// The error for a response that exceeds the memory limit of the client's connection. It says that
/// the cluster did respond, so that an applied write does not seem refused.
fn memory_full(full: Full) -> Status {
    Refusal::Memory.report(&full);
    Status::resource_exhausted(format!(
        "the cluster has responded, but the proxy dropped the response: {full}"
    ))
}

/// Reads a unary response and returns its length-prefixed message. Fails with the cluster's status,
/// or if the message exceeds `limit`.
pub(super) async fn read_unary(
    response: Response<UpstreamBody>,
    limit: usize,
) -> Result<Bytes, Status> {
    if let Some(status) = Status::from_header_map(response.headers()) {
        return Err(status);
    }
    let mut body = response.into_body();
    let mut sizes = SizeLimit::new(limit);
    let mut gathered = BytesMut::new();
    let mut first = Bytes::new();
    while let Some(frame) =
        std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
    {
        match frame.map_err(|error| broken(&error))?.into_data() {
            // Nearly every response arrives in one chunk, which needs no copy.
            Ok(data) => {
                sizes.check(&data)?;
                if first.is_empty() && gathered.is_empty() {
                    first = data;
                } else {
                    gathered.extend_from_slice(&std::mem::take(&mut first));
                    gathered.extend_from_slice(&data);
                }
            }
            Err(frame) => {
                let ended = frame.into_trailers().ok();
                let status = ended.as_ref().and_then(Status::from_header_map);
                let status = status.filter(|status| status.code() != Code::Ok);
                return match status {
                    Some(status) => Err(status),
                    None if gathered.is_empty() => Ok(first),
                    None => Ok(gathered.freeze()),
                };
            }
        }
    }
    Err(broken(&Status::unknown("the response is incomplete")))
}

/// Forwards the cluster's response chunk by chunk.
pub(super) fn pass(
    response: Response<UpstreamBody>,
    limit: usize,
    stream_client: Option<StreamClient>,
    charge: Charge,
) -> Response<Body> {
    if let Some(status) = Status::from_header_map(response.headers()) {
        return refuse(&status);
    }
    response.map(|body| {
        let sizes = SizeLimit::new(limit);
        let mut body = ForwardedBody { body, sizes, ended: false, charge, _held: stream_client };
        body_from_fn(move |context| body.poll_frame(context))
    })
}

struct ForwardedBody {
    body: UpstreamBody,
    sizes: SizeLimit,
    ended: bool,
    /// Memory charged for the call, and for response bytes that flow control lets the cluster send.
    charge: Charge,
    _held: Option<StreamClient>,
}

impl ForwardedBody {
    /// Counts a response chunk against the client's memory limit until it is written to the socket.
    fn admit(&mut self, chunk: Bytes) -> Result<Bytes, Status> {
        let begins = self.sizes.left == 0;
        self.sizes.check(&chunk)?;
        let held = self.sizes.left.min(STREAM_WINDOW as usize) + chunk.len();
        if begins && held <= PREPAID_BYTES {
            return Ok(chunk);
        }
        // Fail for lack of memory only at the start of a gRPC message: in the middle clients would
        // not see the error status, so the response continues with the memory it has.
        if let Err(full) = self.charge.resize(CALL_BYTES + held)
            && begins
        {
            return Err(memory_full(full));
        }
        let charge = self.charge.split(chunk.len());
        Ok(charged(chunk, charge))
    }

    fn end(&mut self, with: HeaderMap) -> Poll<Option<Frame<Bytes>>> {
        self.ended = true;
        // Dropping the upstream body resets its stream.
        self.body = UpstreamBody::empty();
        Poll::Ready(Some(Frame::trailers(with)))
    }

    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        match ready!(Pin::new(&mut self.body).poll_frame(context)) {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => match self.admit(data) {
                    Ok(data) => Poll::Ready(Some(Frame::data(data))),
                    Err(status) => self.end(trailers(&status)),
                },
                Err(frame) => {
                    let ended = frame.into_trailers().unwrap_or_default();
                    self.end(ended)
                }
            },
            Some(Err(error)) => self.end(trailers(&broken(&error))),
            None => self.end(trailers(&broken(&Status::unknown("the response is incomplete")))),
        }
    }
}

/// A streaming response made of length-prefixed messages. It pauses while the bytes that the client
/// has not read exhaust `account`. `held` is dropped with the response.
pub(super) fn stream<S, H>(messages: S, account: Account, held: H) -> Response<Body>
where
    S: Stream<Item = Result<Bytes, Status>> + Send + Unpin + 'static,
    H: Send + Unpin + 'static,
{
    let mut messages = Some(messages);
    let mut uncharged = None;
    let mut memory = Reserver::new(account);
    respond(body_from_fn(move |context| {
        let _held = &held;
        let Some(open) = &mut messages else { return Poll::Ready(None) };
        let message = match uncharged.take() {
            Some(message) => Some(Ok(message)),
            None => ready!(open.poll_next_unpin(context)),
        };
        let status = match message {
            Some(Ok(message)) => {
                let bytes = Bytes::len(&message).min(MAX_STREAM_CHARGE);
                let Poll::Ready(mut reserved) = memory.poll(context, Purpose::Stream, bytes) else {
                    uncharged = Some(message);
                    return Poll::Pending;
                };
                reserved.count_sent(message.len());
                return Poll::Ready(Some(Frame::data(charged(message, reserved))));
            }
            Some(Err(status)) => status,
            None => Status::new(Code::Ok, ""),
        };
        messages = None;
        Poll::Ready(Some(Frame::trailers(trailers(&status))))
    }))
}

/// Ends a streaming response with the status of `ending`, such as the client's deadline.
pub(super) fn until(
    ending: impl Future<Output = Status> + Send + 'static,
    response: Response<Body>,
) -> Response<Body> {
    response.map(|body| {
        let Body::Stream(_) = body else { return body };
        let mut body = Some(body);
        let mut ending = Box::pin(ending);
        body_from_fn(move |context| {
            let Some(open) = &mut body else { return Poll::Ready(None) };
            let Poll::Ready(status) = ending.poll_unpin(context) else {
                return next_frame(open, context);
            };
            body = None;
            Poll::Ready(Some(Frame::trailers(trailers(&status))))
        })
    })
}

/// A response body whose frames come from a poll function.
pub(super) fn body_from_fn<F>(poll: F) -> Body
where
    F: FnMut(&mut Context<'_>) -> Poll<Option<Frame<Bytes>>> + Send + Unpin + 'static,
{
    Body::Stream(Box::pin(PollBody(poll)))
}

/// Polls a gRPC response body. Such a body has no errors: it ends with a status in its trailers.
pub(super) fn next_frame(body: &mut Body, context: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
    Pin::new(body).poll_frame(context).map(|frame| frame?.ok())
}

struct PollBody<F>(F);

impl<F: FnMut(&mut Context<'_>) -> Poll<Option<Frame<Bytes>>> + Unpin> HttpBody for PollBody<F> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        (self.0)(context).map(|frame| frame.map(Ok))
    }
}

/// Enforces the size limit on each gRPC message in a stream of chunks.
struct SizeLimit {
    limit: usize,
    /// The bytes received so far of the next gRPC message's length prefix.
    prefix: Vec<u8>,
    /// Bytes of the current gRPC message that are still to come.
    left: usize,
}

impl SizeLimit {
    fn new(limit: usize) -> Self {
        Self { limit, prefix: Vec::new(), left: 0 }
    }

    fn check(&mut self, mut data: &[u8]) -> Result<(), Status> {
        while !data.is_empty() {
            let passing = self.left.min(data.len());
            self.left -= passing;
            data = data.get(passing..).unwrap_or_default();
            let missing = (PREFIX_BYTES - self.prefix.len()).min(data.len());
            let (head, rest) = data.split_at(missing);
            self.prefix.extend_from_slice(head);
            data = rest;
            if let [_, length @ ..] = &*self.prefix
                && let Ok(length) = <[u8; 4]>::try_from(length)
            {
                self.left = u32::from_be_bytes(length) as usize;
                self.prefix.clear();
                if self.left > self.limit {
                    return Err(errors::message_too_large(self.left, self.limit));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;
    use etcd_net::transport::Memory;

    #[test]
    fn a_stream_waits_while_what_was_not_written_fills_the_account() {
        let account = Memory::of_size(64 << 20).account();
        let _granted = account.try_reserve(Purpose::Stream, 256 << 10).unwrap();
        let mut taken = account.try_reserve(Purpose::Stream, usize::MAX).unwrap();
        taken.shrink(taken.bytes() - 900);
        let messages = futures::stream::iter((0..10).map(|number| Ok(vec![number; 100].into())));
        let mut body = stream(messages, account, ()).into_body();
        let mut next =
            || match Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(frame) => frame.unwrap().unwrap().into_data().ok(),
                Poll::Pending => None,
            };
        let mut unwritten: Vec<Bytes> = std::iter::from_fn(&mut next).collect();
        assert_eq!(unwritten.len(), 9);
        unwritten.pop();
        assert_eq!(next(), Some(vec![9; 100].into()));
    }

    #[test]
    fn an_oversized_message_is_detected_across_chunk_boundaries() {
        let message =
            |length: u8| [&[0, 0, 0, 0, length], &vec![7; usize::from(length)][..]].concat();
        let bytes = [message(9), message(0), message(10), message(11)].concat();
        for chunk in 1..=bytes.len() {
            let mut sizes = SizeLimit::new(10);
            let checked: Result<Vec<()>, Status> =
                bytes.chunks(chunk).map(|chunk| sizes.check(chunk)).collect();
            let refused = checked.unwrap_err();
            assert_eq!(refused.message(), "grpc: received message larger than max (11 vs. 10)");
        }
    }
}
