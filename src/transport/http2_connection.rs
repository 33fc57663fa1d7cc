//! An HTTP/2 connection, which runs its requests in its own task.
//!
//! As tasks of the runtime, a hundred requests whose answers come at once, which is what a group commit does, would be a
//! hundred wake-ups through the lock of the scheduler, and each would wake its connection again. Here they are one, and
//! their answers one system call. What is long, a large range, is worked out on other threads anyway; what is left of a
//! request is shorter than its encryption, which a connection cannot spread over processors either.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::{Request, Response};
use hyper::body::Body;
use tower::Service;

use self::pacing::{Paced, Pacer, pace};
use self::rapid_reset::{EARLY, EarlyResets};
use super::BoxError;
use super::http2_answer::{self, Cut};
use super::http2_authority::AnyAuthority;
use super::keepalive_pings::Policed;
use super::limits::Limits;
use super::request_body::RequestBody;
use super::server_pings::{LastRead, Timed};
use super::stream::{Prefixed, Stream};
use super::write_coalescing::{Gathered, Outbox, gather};
use crate::types::clock::Clock;

mod pacing;
mod rapid_reset;

/// Requests under way on one connection whatever the configuration allows: etcd's default is no limit
/// at all, and its clients wait when there is one. Far above the thousand that busy ones have.
const MOST_STREAMS: u32 = 32_768;

/// What a client sends, on its way to the library.
type Reads = Timed<AnyAuthority<Prefixed<Stream>>>;

/// A connection whose client has begun. Requests that are under way when it is dropped are dropped with it.
pub(super) struct Http2Connection {
    protocol: h2::server::Connection<Paced<Policed<Gathered<Reads>>>, Bytes>,
    pacer: Pacer,
    early_resets: EarlyResets,
    outbox: Outbox<Reads>,
    last_read: LastRead,
    /// Each tells whether it was reset early.
    running: FuturesUnordered<BoxFuture<'static, bool>>,
    cut: Cut,
}

impl Http2Connection {
    /// Tells the client the limits, and waits for its first bytes: some clients first want to hear whether their
    /// certificate was taken. It may send `window` bytes ahead, and ping once in `ping_interval`.
    pub(super) async fn open(
        stream: Prefixed<Stream>,
        limits: &Limits,
        window: u32,
        ping_interval: Option<Duration>,
    ) -> Result<Self, h2::Error> {
        let (stream, last_read) = Timed::of(AnyAuthority::of(stream));
        let (stream, outbox) = gather(stream);
        let (stream, pacer) = pace(Policed::new(stream, ping_interval), max_backlog(window));
        let mut opening = pin!(builder(limits, window).handshake(stream));
        let protocol = poll_fn(|context| {
            let opened = opening.as_mut().poll(context);
            outbox.send(context);
            opened
        });
        let (protocol, running) = (protocol.await?, FuturesUnordered::new());
        let early_resets = EarlyResets::new(limits.max_pending_resets, Clock.now());
        Ok(Self { protocol, pacer, early_resets, outbox, last_read, running, cut: Cut::default() })
    }

    /// Resolves when the client gives no sign of life any more. Only the first call watches.
    pub(super) fn until_dead(&mut self, limits: &Limits) -> impl Future<Output = ()> + use<> {
        let (pings, last_read) = (self.protocol.ping_pong(), self.last_read.clone());
        let (interval, patience) = (limits.keepalive_interval, limits.keepalive_timeout);
        async move {
            match pings {
                Some(pings) => last_read.until_dead(pings, interval, patience).await,
                None => pending().await,
            }
        }
    }

    /// Tells the client to begin no more requests; the connection ends with the last one.
    pub(super) fn close(&mut self) {
        self.protocol.graceful_shutdown();
    }

    /// As [`Self::close`], for a client whose certificate was revoked: see [`Cut`].
    pub(super) fn cut(&mut self) {
        self.cut.make();
        // Whatever is put in anew is looked at.
        self.running = std::mem::take(&mut self.running).into_iter().collect();
        self.close();
    }

    /// Serves requests until the connection ends. Dropping the future loses none.
    pub(super) async fn serve<S, B>(&mut self, service: &mut S) -> Result<(), h2::Error>
    where
        S: Service<Request<RequestBody>, Response = Response<B>, Error: Into<BoxError>> + 'static,
        S::Future: Send + 'static,
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        poll_fn(|context| {
            loop {
                // Answers first, so that the connection takes all of them along.
                while let Poll::Ready(Some(is_early)) = self.running.poll_next_unpin(context) {
                    if is_early { self.count_early_reset() } else { self.early_resets.forgive() }
                }
                let known = self.running.len();
                while let Poll::Ready(accepted) = self.protocol.poll_accept(context)? {
                    let Some((request, stream)) = accepted else { return Poll::Ready(Ok(())) };
                    self.begin(service, request, stream, context);
                }
                if self.running.len() == known {
                    self.outbox.send(context);
                    self.pacer.end_turn(context);
                    return Poll::Pending;
                }
            }
        })
        .await
    }

    fn begin<S, B>(
        &mut self,
        service: &mut S,
        request: Request<RecvStream>,
        mut stream: SendResponse<Bytes>,
        context: &mut Context<'_>,
    ) where
        S: Service<Request<RequestBody>, Response = Response<B>, Error: Into<BoxError>> + 'static,
        S::Future: Send + 'static,
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        if stream.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready() {
            return self.count_early_reset();
        }
        if self.cut.is_made() || !matches!(service.poll_ready(context), Poll::Ready(Ok(()))) {
            return stream.send_reset(Reason::REFUSED_STREAM);
        }
        let call = service.call(request.map(RequestBody::Http2));
        let began = Clock.now();
        let is_early = move |sent: Option<()>| sent.is_none() && Clock.now() - began < EARLY;
        self.running.push(http2_answer::send(call, stream, self.cut.clone()).map(is_early).boxed());
    }

    fn count_early_reset(&mut self) {
        if self.early_resets.add(Clock.now()) {
            self.protocol.abrupt_shutdown(Reason::ENHANCE_YOUR_CALM);
        }
    }
}

fn builder(limits: &Limits, window: u32) -> h2::server::Builder {
    let mut builder = h2::server::Builder::new();
    builder
        .max_concurrent_streams(limits.max_concurrent_streams.min(MOST_STREAMS))
        .initial_window_size(limits.stream_window)
        .initial_connection_window_size(window)
        .max_frame_size(limits.max_frame)
        .max_send_buffer_size(limits.send_buffer)
        .max_header_list_size(limits.max_headers)
        // `pacing` and `rapid_reset` stand in for these two.
        .max_pending_accept_reset_streams(usize::MAX)
        .max_local_error_reset_streams(None);
    builder
}

/// How many frames are read from a client that does not read. What answering them may take, half a KiB each,
/// stays below what the windows may take.
fn max_backlog(window: u32) -> usize {
    const FRAME: u32 = 1 << 10;
    usize::try_from(window / FRAME).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
