//! Answers of the cluster on their way to a client.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use http::{HeaderMap, Response};
use hyper::body::{Body as HttpBody, Frame};
use tonic::body::Body as Answer;
use tonic::{Code, Status};

use super::upstream::{STREAM_WINDOW, StreamClient};
use crate::api::grpc::{Body, CALL_BYTES, Deadline, charged, refuse, respond, trailers};
use crate::api::status;
use crate::transport::{Account, Charge, Full};

/// Flag and length before each message.
const PREFIX: usize = 5;
/// Bytes of an answer that its call was charged for already. So that of a put, or of a lease that is kept alive,
/// is never refused.
const COVERED: usize = 1 << 10;
/// The most that a piece of a stream is charged. A larger one is an event that all its watchers share, and would be
/// counted once for each.
const LARGEST_CHARGE: usize = 32 << 10;

/// The connection broke after an answer had begun.
fn broken(error: &Status) -> Status {
    let why = error.message();
    Status::unavailable(format!("the member of the cluster went away while it answered: {why}"))
}

/// Says that the cluster has answered: a write that it applied must not seem refused.
fn no_room(full: Full) -> Status {
    Status::resource_exhausted(format!(
        "the cluster has answered, and the proxy dropped its response: {full}; \
         send less at once and read the answers"
    ))
}

/// The one message of an answer, with its prefix.
///
/// # Errors
/// What the cluster refuses, or if the answer is larger than `limit`.
pub(super) async fn whole(answer: Response<Answer>, limit: usize) -> Result<Bytes, Status> {
    if let Some(status) = Status::from_header_map(answer.headers()) {
        return Err(status);
    }
    let (mut body, mut sizes) = (answer.into_body(), Sizes::new(limit));
    let mut gathered = BytesMut::new();
    let mut first = Bytes::new();
    while let Some(frame) =
        std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
    {
        match frame.map_err(|error| broken(&error))?.into_data() {
            // Nearly every answer is one piece, which needs no copy.
            Ok(data) => {
                sizes.see(&data)?;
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
    Err(broken(&Status::unknown("there is no end")))
}

/// The answer of the cluster as it comes.
pub(super) fn pass(
    answer: Response<Answer>,
    limit: usize,
    stream_client: Option<StreamClient>,
    charge: Charge,
) -> Response<Body> {
    if let Some(status) = Status::from_header_map(answer.headers()) {
        return refuse(&status);
    }
    answer.map(|body| {
        let sizes = Sizes::new(limit);
        Body::Stream(Box::pin(ForwardedBody {
            body,
            sizes,
            ended: false,
            charge,
            _held: stream_client,
        }))
    })
}

struct ForwardedBody {
    body: Answer,
    sizes: Sizes,
    ended: bool,
    /// For the call, and for what the cluster may send ahead of the message under way.
    charge: Charge,
    _held: Option<StreamClient>,
}

impl ForwardedBody {
    /// The next piece of the answer, charged until the client's connection has written it.
    fn admit(&mut self, piece: Bytes) -> Result<Bytes, Status> {
        let begins = self.sizes.left == 0;
        self.sizes.see(&piece)?;
        let held = self.sizes.left.min(STREAM_WINDOW as usize) + piece.len();
        if begins && held <= COVERED {
            return Ok(piece);
        }
        // Behind half a message clients would not hear why; it goes on with what it was granted.
        if let Err(full) = self.charge.resize(CALL_BYTES + held)
            && begins
        {
            return Err(no_room(full));
        }
        let charge = self.charge.split(piece.len());
        Ok(charged(piece, charge))
    }

    fn end(&mut self, with: HeaderMap) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.ended = true;
        // What is still under way need not come.
        self.body = Answer::empty();
        Poll::Ready(Some(Ok(Frame::trailers(with))))
    }
}

impl HttpBody for ForwardedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        match ready!(Pin::new(&mut self.body).poll_frame(context)) {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => match self.admit(data) {
                    Ok(data) => Poll::Ready(Some(Ok(Frame::data(data)))),
                    Err(status) => self.end(trailers(&status)),
                },
                Err(frame) => {
                    let ended = frame.into_trailers().unwrap_or_default();
                    self.end(ended)
                }
            },
            Some(Err(error)) => self.end(trailers(&broken(&error))),
            None => self.end(trailers(&broken(&Status::unknown("there is no end")))),
        }
    }
}

/// An answer of messages with their prefixes. It goes on while there is room in `account` for what its client has
/// not read, and holds `held` as long as it lasts.
pub(super) fn stream<S, H>(messages: S, account: Account, held: H) -> Response<Body>
where
    S: Stream<Item = Result<Bytes, Status>> + Send + Unpin + 'static,
    H: Send + Unpin + 'static,
{
    let body = MessageBody { messages: Some(messages), next: None, account, _held: held };
    respond(Body::Stream(Box::pin(body)))
}

struct MessageBody<S, H> {
    /// Until they have ended.
    messages: Option<S>,
    /// One that there is no room for yet.
    next: Option<Bytes>,
    account: Account,
    _held: H,
}

impl<S, H> HttpBody for MessageBody<S, H>
where
    S: Stream<Item = Result<Bytes, Status>> + Unpin,
    H: Unpin,
{
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Self { messages: Some(messages), next, account, .. } = &mut *self else {
            return Poll::Ready(None);
        };
        let message = match next.take() {
            Some(message) => Some(Ok(message)),
            None => ready!(messages.poll_next_unpin(context)),
        };
        let ended = match message {
            Some(Ok(message)) => {
                let bytes = message.len().min(LARGEST_CHARGE);
                let Poll::Ready(charge) = account.poll_charge(context, bytes) else {
                    *next = Some(message);
                    return Poll::Pending;
                };
                return Poll::Ready(Some(Ok(Frame::data(charged(message, charge)))));
            }
            Some(Err(status)) => status,
            None => Status::new(Code::Ok, ""),
        };
        self.messages = None;
        Poll::Ready(Some(Ok(Frame::trailers(trailers(&ended)))))
    }
}

/// Ends a stream at its client's deadline.
pub(super) fn until(deadline: Deadline, response: Response<Body>) -> Response<Body> {
    response.map(|body| match body {
        Body::Stream(stream) => {
            let passed = Box::pin(deadline.passed());
            Body::Stream(Box::pin(ExpiringBody { stream: Some(stream), passed }))
        }
        whole => whole,
    })
}

struct ExpiringBody<B> {
    /// Until the deadline has passed.
    stream: Option<B>,
    passed: BoxFuture<'static, Status>,
}

impl<B: HttpBody<Data = Bytes, Error = Infallible> + Unpin> HttpBody for ExpiringBody<B> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Self { stream: Some(stream), passed } = &mut *self else { return Poll::Ready(None) };
        let Poll::Ready(status) = passed.as_mut().poll(context) else {
            return Pin::new(stream).poll_frame(context);
        };
        self.stream = None;
        Poll::Ready(Some(Ok(Frame::trailers(trailers(&status)))))
    }
}

/// Looks at the length of each message that passes.
struct Sizes {
    limit: usize,
    /// The prefix of the next message, as far as it has come.
    prefix: Vec<u8>,
    /// Bytes of the present message that are still to come.
    left: usize,
}

impl Sizes {
    fn new(limit: usize) -> Self {
        Self { limit, prefix: Vec::new(), left: 0 }
    }

    fn see(&mut self, mut data: &[u8]) -> Result<(), Status> {
        while !data.is_empty() {
            let passing = self.left.min(data.len());
            self.left -= passing;
            data = data.get(passing..).unwrap_or_default();
            let missing = (PREFIX - self.prefix.len()).min(data.len());
            let (head, rest) = data.split_at(missing);
            self.prefix.extend_from_slice(head);
            data = rest;
            if let [_, length @ ..] = &*self.prefix
                && let Ok(length) = <[u8; 4]>::try_from(length)
            {
                self.left = u32::from_be_bytes(length) as usize;
                self.prefix.clear();
                if self.left > self.limit {
                    return Err(status::message_too_large(self.left, self.limit));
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
    use crate::transport::{Memory, MemoryLimits};

    #[test]
    fn a_stream_waits_while_what_was_not_written_fills_the_account() {
        let limits = MemoryLimits { connection: 800, ..MemoryLimits::default() };
        let messages = futures::stream::iter((0..10).map(|number| Ok(vec![number; 100].into())));
        let mut body = stream(messages, Memory::new(limits).account(), ()).into_body();
        let mut next =
            || match Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(frame) => frame.unwrap().unwrap().into_data().ok(),
                Poll::Pending => None,
            };
        let mut unwritten: Vec<Bytes> = std::iter::from_fn(&mut next).collect();
        assert_eq!(unwritten.len(), 9, "the account, and the eighth that is kept for streams");
        unwritten.pop();
        assert_eq!(next(), Some(vec![9; 100].into()));
    }

    #[test]
    fn a_message_above_the_limit_is_seen_however_the_answer_is_cut() {
        let message =
            |length: u8| [&[0, 0, 0, 0, length], &vec![7; usize::from(length)][..]].concat();
        let bytes = [message(9), message(0), message(10), message(11)].concat();
        for piece in 1..=bytes.len() {
            let mut sizes = Sizes::new(10);
            let seen: Result<Vec<()>, Status> =
                bytes.chunks(piece).map(|piece| sizes.see(piece)).collect();
            let refused = seen.unwrap_err();
            assert_eq!(refused.message(), "grpc: received message larger than max (11 vs. 10)");
        }
    }
}
