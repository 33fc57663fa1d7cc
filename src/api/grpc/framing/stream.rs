//! The response body of a streaming gRPC call.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use futures::Stream;
use futures::future::BoxFuture;
use hyper::body::{Body, Frame};
use prost::Message;
use tonic::Status;

use super::body::trailers;
use super::frame;
use super::outbound::Outbound;
use crate::errors;
use crate::grpc::meter::Meter;
use crate::grpc::rate_limit::StreamPace;
use etcd_net::transport::{Account, Charge, Purpose, Reservation, Reserver};

/// Messages that are ready together are coalesced into chunks of up to this size.
const GATHERED: usize = 32 << 10;

/// What a streaming gRPC call sends: a message, or a part of one that is too large for memory.
pub(crate) trait Outgoing: Send {
    /// The encoded size, without gRPC's length prefix.
    fn bytes(&self) -> usize;

    /// Appends the encoding, and before it the length prefix unless [`Self::is_continuation`].
    fn write(&self, out: &mut BytesMut) -> Result<(), Status>;

    /// Whether this belongs to a message that has begun already.
    fn is_continuation(&self) -> bool {
        false
    }
}

impl<M: Message> Outgoing for M {
    fn bytes(&self) -> usize {
        self.encoded_len()
    }

    fn write(&self, out: &mut BytesMut) -> Result<(), Status> {
        frame::write(self, out)
    }
}

/// The length prefix of a message that is sent in several buffers. Fails above 4 GiB.
pub(crate) fn prefix(length: usize) -> Result<[u8; 5], Status> {
    let length =
        u32::try_from(length).map_err(|_| errors::response_too_large(u32::MAX as usize))?;
    let [first, second, third, fourth] = length.to_be_bytes();
    Ok([0, first, second, third, fourth])
}

/// A response message that the handler of a streaming gRPC call yields.
pub(crate) trait Yield {
    type Message: Outgoing + Unpin + 'static;

    /// The message, and any memory already reserved for it.
    fn into_parts(self) -> (Self::Message, Option<Reservation>);
}

impl<M: Message + Unpin + 'static> Yield for M {
    type Message = M;

    fn into_parts(self) -> (M, Option<Reservation>) {
        (self, None)
    }
}

/// The memory of a stream. Waiting for it is the backpressure on a client that does not read.
pub(crate) struct StreamMemory {
    messages: Reserver,
    _call: Charge,
}

impl StreamMemory {
    pub(crate) fn new(account: Account, call: Charge) -> Self {
        Self { messages: Reserver::new(account), _call: call }
    }
}

/// Sends the messages of a streaming handler, then its status as trailers.
pub(crate) struct Messages<S, M> {
    source: S,
    meter: Meter,
    memory: StreamMemory,
    pace: StreamPace,
    /// Ends the stream from outside: on its deadline, a lost leader or a shutdown.
    ending: BoxFuture<'static, Status>,
    end: End,
    /// The next response message, waiting until memory can be reserved for it.
    next: Option<(M, Option<Reservation>)>,
    /// Encoded messages that are not yet sent.
    out: Option<Outbound>,
}

enum End {
    NotYet,
    With(Status),
    Sent,
}

impl<S, M> Messages<S, M> {
    pub(crate) fn new(
        source: S,
        meter: Meter,
        memory: StreamMemory,
        pace: StreamPace,
        ending: BoxFuture<'static, Status>,
    ) -> Self {
        Self { source, meter, memory, pace, ending, end: End::NotYet, next: None, out: None }
    }

    fn chunk(&mut self) -> Option<Bytes> {
        self.out.as_mut()?.next()
    }
}

impl<S, M> Messages<S, M>
where
    S: Stream<Item = Result<(M, Option<Reservation>), Status>> + Unpin,
    M: Outgoing,
{
    /// Encodes the ready responses for which memory can be reserved, up to [`GATHERED`] bytes.
    fn gather(&mut self, context: &mut Context<'_>) {
        let mut out = BytesMut::new();
        let mut held: Option<Reservation> = None;
        while matches!(self.end, End::NotYet) {
            let Some((message, reserved)) = self.take_next(context) else { break };
            let length = message.bytes();
            let is_alone = reserved.is_some();
            if !out.is_empty() && (is_alone || out.len() + length > GATHERED) {
                self.next = Some((message, reserved));
                break;
            }
            // Others may wait for memory that is reserved already, so its message only makes debt
            // under a rate limit.
            let Some(reserved) = reserved.or_else(|| self.admit(context, length, out.is_empty()))
            else {
                self.next = Some((message, None));
                break;
            };
            if let Err(status) = message.write(&mut out) {
                self.end = End::With(status);
                break;
            }
            self.pace.sent(length);
            if message.is_continuation() {
                self.meter.sent_more(length);
            } else {
                self.meter.sent(length);
            }
            match &mut held {
                Some(held) => held.merge(reserved),
                none => *none = Some(reserved),
            }
            if is_alone {
                break;
            }
        }
        self.out = held.map(|held| Outbound::new(out.freeze(), held));
    }

    /// Reserves memory for a message once its rate limits allow it. Only the first message of a
    /// chunk may queue: after a chunk, the stream is not polled until its client reads.
    fn admit(
        &mut self,
        context: &mut Context<'_>,
        bytes: usize,
        may_queue: bool,
    ) -> Option<Reservation> {
        let memory = &mut self.memory.messages;
        if !memory.is_waiting() && self.pace.poll_ready(context).is_pending() {
            return None;
        }
        if !may_queue {
            return memory.account.try_reserve(Purpose::Stream, bytes).ok();
        }
        let Poll::Ready(reserved) = memory.poll(context, Purpose::Stream, bytes) else {
            return None;
        };
        Some(reserved)
    }

    fn take_next(&mut self, context: &mut Context<'_>) -> Option<(M, Option<Reservation>)> {
        if self.next.is_some() {
            return self.next.take();
        }
        match Pin::new(&mut self.source).poll_next(context) {
            Poll::Ready(Some(Ok(message))) => return Some(message),
            Poll::Ready(Some(Err(status))) => self.end = End::With(status),
            Poll::Ready(None) => self.end = End::With(Status::ok("")),
            Poll::Pending => {}
        }
        None
    }
}

impl<S, M> Body for Messages<S, M>
where
    S: Stream<Item = Result<(M, Option<Reservation>), Status>> + Unpin,
    M: Outgoing + Unpin,
{
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = self.get_mut();
        if matches!(this.end, End::NotYet)
            && let Poll::Ready(status) = this.ending.as_mut().poll(context)
        {
            this.end = End::With(status);
        }
        let chunk = this.chunk().or_else(|| {
            this.gather(context);
            this.meter.count_sent();
            this.chunk()
        });
        if let Some(chunk) = chunk {
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        match std::mem::replace(&mut this.end, End::Sent) {
            End::NotYet => {
                this.end = End::NotYet;
                Poll::Pending
            }
            End::With(status) => {
                this.meter.end_stream(&status);
                Poll::Ready(Some(Ok(Frame::trailers(trailers(&status)))))
            }
            End::Sent => Poll::Ready(None),
        }
    }
}
