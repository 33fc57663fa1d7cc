//! The response body of a streaming gRPC call.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures::Stream;
use futures::future::BoxFuture;
use hyper::body::{Body, Frame};
use prost::Message;
use tonic::Status;

use super::body::{CHUNK_BYTES, trailers};
use super::frame;
use super::memory_charge::{MemoryCharge, keep};
use crate::api::errors;
use crate::api::grpc::meter::Meter;
use crate::api::grpc::rate_limit::StreamPace;
use crate::api::response_budget::{Budget, Share, Slot};
use crate::transport::{Account, Charge};

/// Messages that are ready together are coalesced into chunks of up to this size.
const GATHERED: usize = 32 << 10;
/// Messages from this size on are charged to the budget of large responses, as few would fit a
/// connection's limit.
const LARGE: usize = 16 << 20;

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

    /// The message, and any memory already reserved for it from the budget of large responses.
    fn into_parts(self) -> (Self::Message, Option<Share>);
}

impl<M: Message + Unpin + 'static> Yield for M {
    type Message = M;

    fn into_parts(self) -> (M, Option<Share>) {
        (self, None)
    }
}

/// The memory accounts to which a stream's messages are charged.
pub(crate) struct StreamMemory {
    account: Account,
    budget: Budget,
    _call: Charge,
    /// A pending reservation of memory from the budget of large responses.
    waiting: Option<BoxFuture<'static, Option<Share>>>,
}

impl StreamMemory {
    pub(crate) fn new(account: Account, call: Charge, budget: Budget) -> Self {
        Self { account, budget, _call: call, waiting: None }
    }

    /// Waits until memory for a response message of `bytes` can be reserved, which is the
    /// backpressure on a client that does not read.
    fn poll(
        &mut self,
        context: &mut Context<'_>,
        bytes: usize,
        share: &mut Option<Share>,
    ) -> Poll<MemoryCharge> {
        if let Some(share) = share.take() {
            return Poll::Ready(MemoryCharge::Share(share));
        }
        if bytes < LARGE {
            return self.account.poll_charge(context, bytes).map(MemoryCharge::Charge);
        }
        let budget = self.budget.clone();
        let wait =
            || -> BoxFuture<'static, _> { Box::pin(async move { budget.wait(bytes).await.ok() }) };
        let share = ready!(self.waiting.get_or_insert_with(wait).as_mut().poll(context));
        self.waiting = None;
        // The memory budget's semaphore is never closed, so the reservation always succeeds.
        share.map_or(Poll::Pending, |share| Poll::Ready(MemoryCharge::Share(share)))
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
    next: Option<(M, Option<Share>)>,
    out: Out,
}

enum End {
    NotYet,
    With(Status),
    Sent,
}

/// Encoded response messages of a gRPC stream that are not yet sent.
enum Out {
    Nothing,
    Coalescing(Bytes, Charge),
    Large(Arc<Slot>),
}

impl<S, M> Messages<S, M> {
    pub(crate) fn new(
        source: S,
        meter: Meter,
        memory: StreamMemory,
        pace: StreamPace,
        ending: BoxFuture<'static, Status>,
    ) -> Self {
        Self {
            source,
            meter,
            memory,
            pace,
            ending,
            end: End::NotYet,
            next: None,
            out: Out::Nothing,
        }
    }

    fn chunk(&mut self) -> Option<Bytes> {
        let (chunk, hold, last) = match &mut self.out {
            Out::Nothing => return None,
            Out::Coalescing(bytes, charge) => {
                let chunk = bytes.split_to(bytes.len().min(CHUNK_BYTES));
                let last = bytes.is_empty();
                let part = charge.split(if last { usize::MAX } else { chunk.len() });
                (chunk, Some(MemoryCharge::Charge(part)), last)
            }
            Out::Large(slot) => match slot.next(CHUNK_BYTES) {
                Some((chunk, share, last)) => (chunk, share.map(MemoryCharge::Share), last),
                None => {
                    self.out = Out::Nothing;
                    self.end = End::With(errors::response_not_read());
                    return None;
                }
            },
        };
        if last {
            self.out = Out::Nothing;
        }
        Some(keep(chunk, hold))
    }
}

impl<S, M> Messages<S, M>
where
    S: Stream<Item = Result<(M, Option<Share>), Status>> + Unpin,
    M: Outgoing,
{
    /// Encodes the ready responses for which memory can be reserved, up to [`GATHERED`] bytes.
    fn gather(&mut self, context: &mut Context<'_>) {
        let mut out = BytesMut::new();
        let mut held: Option<Charge> = None;
        while matches!(self.end, End::NotYet) {
            let Some((message, mut share)) = self.take_next(context) else { break };
            let length = message.bytes();
            if !out.is_empty() && (share.is_some() || out.len() + length > GATHERED) {
                self.next = Some((message, share));
                break;
            }
            // A share is memory that other clients may wait for, so its message only makes debt.
            if share.is_none() && self.pace.poll_ready(context).is_pending() {
                self.next = Some((message, share));
                break;
            }
            let Poll::Ready(hold) = self.memory.poll(context, length, &mut share) else {
                self.next = Some((message, share));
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
            match (hold, &mut held) {
                (MemoryCharge::Share(share), _) => {
                    // `out` holds only this message: earlier ones were flushed above.
                    self.out = Out::Large(self.memory.budget.keep(out.freeze(), share));
                    return;
                }
                (MemoryCharge::Charge(charge), Some(held)) => held.merge(charge),
                (MemoryCharge::Charge(charge), none) => *none = Some(charge),
            }
        }
        if let Some(charge) = held {
            self.out = Out::Coalescing(out.freeze(), charge);
        }
    }

    fn take_next(&mut self, context: &mut Context<'_>) -> Option<(M, Option<Share>)> {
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
    S: Stream<Item = Result<(M, Option<Share>), Status>> + Unpin,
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
        if matches!(this.out, Out::Nothing) {
            this.gather(context);
            this.meter.count_sent();
        }
        if let Some(chunk) = this.chunk() {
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
