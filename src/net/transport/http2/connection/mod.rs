//! An HTTP/2 server connection that polls its requests in its own task.
//!
//! A group commit completes many requests at once. As separate tokio tasks, each would be woken
//! through the scheduler's lock and then wake its connection. Here they take one wake-up, and their
//! responses one system call. Long work such as a large range runs on other threads anyway, and the
//! rest of a request costs less than its encryption, which is also serial per connection.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::{Request, Response};
use hyper::body::Body;
use tower::Service;

use self::backpressure::Backpressure;
use self::pacing::{Paced, Pacer, pace};
use self::rapid_reset::{EARLY, EarlyResets};
use self::refused_streams::{LastStream, RefusedStreams};
use super::authority::AnyAuthority;
use super::inbox::{Filler, Inbox};
use super::keepalive_pings::PingPolicy;
use super::response::{self, Revocation};
use super::server_pings::LastRead;
use super::write_coalescing::{Coalescing, Outbox, gather};
use crate::transport::Observed;
use crate::transport::limits::Limits;
use crate::transport::refusals::Closure;
use crate::transport::request_body::RequestBody;
use crate::transport::socket::stream::{Prefixed, Stream};
use crate::transport::{Account, BoxError};
use etcd_base::tasks::FairShare;

mod backpressure;
pub(super) mod pacing;
mod rapid_reset;
mod refused_streams;

/// The cap on concurrent streams, whatever is configured. etcd's default is no limit, and its
/// clients wait when they hit one; busy clients have about a thousand streams.
const MAX_STREAMS: u32 = 32_768;
/// How many frames are read from a client that does not read its responses.
const MAX_BACKLOG: usize = 2048;
/// How many streams that the server has reset are kept, to ignore the frames still under way.
const REMEMBERED_RESETS: usize = 50;

/// A client's socket, wrapped in the adapters that its incoming bytes pass before h2 parses them.
type Reads = Observed<AnyAuthority<Prefixed<Stream>>, LastRead>;

/// An established HTTP/2 connection. Dropping it drops its requests in flight.
pub(crate) struct Http2Connection {
    protocol: h2::server::Connection<RefusedStreams<Paced<PingPolicy<Coalescing<Reads>>>>, Bytes>,
    pacer: Pacer,
    early_resets: EarlyResets,
    last_stream: LastStream,
    outbox: Outbox<Reads>,
    last_read: LastRead,
    /// The requests in flight; each resolves to whether the client reset it early.
    running: FuturesUnordered<BoxFuture<'static, bool>>,
    /// One for each request whose body is still arriving.
    fillers: FuturesUnordered<Filler>,
    backpressure: Backpressure,
    account: Account,
    revocation: Revocation,
    is_dismissed: bool,
}

impl Http2Connection {
    /// Sends our SETTINGS and then waits for the client's preface; in this order, because some
    /// clients wait for a sign that their certificate was accepted. `ping_interval` is the minimum
    /// time between the client's pings.
    pub(crate) async fn open(
        stream: Prefixed<Stream>,
        limits: &Limits,
        account: Account,
        ping_interval: Option<Duration>,
    ) -> Result<Self, h2::Error> {
        let last_read = LastRead::now();
        let stream = Observed::new(AnyAuthority::of(stream), last_read.clone());
        let (stream, outbox) = gather(stream);
        let (stream, pacer) = pace(PingPolicy::new(stream, ping_interval), MAX_BACKLOG);
        let last_stream = LastStream::default();
        let stream = RefusedStreams::new(stream, last_stream.clone());
        let backpressure = Backpressure::new(limits.stream_window, &account);
        let mut opening = pin!(builder(limits, backpressure.current()).handshake(stream));
        let protocol = poll_fn(|context| {
            let opened = opening.as_mut().poll(context);
            outbox.send(context);
            opened
        });
        let protocol = protocol.await?;
        let running = FuturesUnordered::new();
        let early_resets = EarlyResets::new(limits.max_pending_resets, Instant::now());
        Ok(Self {
            protocol,
            pacer,
            early_resets,
            last_stream,
            outbox,
            last_read,
            running,
            fillers: FuturesUnordered::new(),
            backpressure,
            account,
            revocation: Revocation::default(),
            is_dismissed: false,
        })
    }

    /// Resolves when the client fails a keepalive ping. Only the first call's future does; h2 hands
    /// out its ping handle once.
    pub(crate) fn until_dead(&mut self, limits: &Limits) -> impl Future<Output = ()> + use<> {
        let pings = self.protocol.ping_pong();
        let last_read = self.last_read.clone();
        let interval = limits.keepalive_interval;
        let timeout = limits.keepalive_timeout;
        async move {
            match pings {
                Some(pings) => last_read.until_dead(pings, interval, timeout).await,
                None => pending().await,
            }
        }
    }

    /// Sends GOAWAY; the connection ends with its last request.
    pub(crate) fn close(&mut self) {
        self.protocol.graceful_shutdown();
    }

    /// Like [`Self::close`], for a client whose certificate was revoked; see [`Revocation`].
    pub(crate) fn close_revoked(&mut self) {
        self.revocation.set();
        // Reinsert the running requests, so that each is polled again and sees the revocation.
        self.running = std::mem::take(&mut self.running).into_iter().collect();
        self.close();
    }

    /// Serves requests until the connection ends. The future is cancel-safe: no request is lost.
    pub(crate) async fn serve<S, B>(&mut self, service: &mut S) -> Result<(), h2::Error>
    where
        S: Service<Request<RequestBody>, Response = Response<B>, Error: Into<BoxError>> + 'static,
        S::Future: Send + 'static,
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        poll_fn(|context| {
            self.pacer.begin_turn(FairShare::current_floods());
            loop {
                // Poll the responses first, so that h2 writes all of them in one go.
                while let Poll::Ready(Some(is_early)) = self.running.poll_next_unpin(context) {
                    if is_early { self.count_early_reset() } else { self.early_resets.forgive() }
                }
                self.pacer.set_lacks_memory(self.backpressure.is_paused(&self.account, context));
                let known = self.running.len();
                while let Poll::Ready(accepted) = self.protocol.poll_accept(context)? {
                    let Some((request, stream)) = accepted else { return Poll::Ready(Ok(())) };
                    self.begin(service, request, stream, context);
                }
                while self.fillers.poll_next_unpin(context) == Poll::Ready(Some(())) {}
                if self.running.len() == known && !self.resize_windows() {
                    self.outbox.send(context);
                    self.pacer.end_turn(context);
                    return Poll::Pending;
                }
            }
        })
        .await
    }

    /// Returns whether h2 has new SETTINGS to send.
    fn resize_windows(&mut self) -> bool {
        let Some(size) = self.backpressure.window(&self.account, self.fillers.len()) else {
            return false;
        };
        if self.protocol.set_initial_window_size(size).is_err() {
            return false;
        }
        self.backpressure.window_sent(size);
        true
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
        self.last_stream.advance(stream.stream_id().as_u32());
        if stream.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready() {
            return self.count_early_reset();
        }
        if self.revocation.is_set() || !matches!(service.poll_ready(context), Poll::Ready(Ok(()))) {
            return stream.send_reset(Reason::REFUSED_STREAM);
        }
        let call = service.call(request.map(|body| {
            let (inbox, filler) = Inbox::new(body, &self.account);
            self.fillers.extend(filler);
            RequestBody::Http2(inbox)
        }));
        let began = Instant::now();
        let is_early = move |sent: Option<()>| sent.is_none() && Instant::now() - began < EARLY;
        let revocation = self.revocation.clone();
        let account = self.account.clone();
        let sending = response::send(call, stream, revocation, self.pacer.clone(), account);
        self.running.push(sending.map(is_early).boxed());
    }

    fn count_early_reset(&mut self) {
        if self.early_resets.add(Instant::now()) && !std::mem::replace(&mut self.is_dismissed, true)
        {
            let max = self.early_resets.max;
            Closure::RapidReset.report(&format_args!(
                "the client reset more than {max} streams right after opening them"
            ));
            self.protocol.abrupt_shutdown(Reason::ENHANCE_YOUR_CALM);
        }
    }
}

fn builder(limits: &Limits, stream_window: u32) -> h2::server::Builder {
    let mut builder = h2::server::Builder::new();
    builder
        .max_concurrent_streams(limits.max_concurrent_streams.min(MAX_STREAMS))
        .initial_window_size(stream_window)
        .initial_connection_window_size(limits.connection_window)
        .max_frame_size(limits.max_frame)
        .max_send_buffer_size(limits.send_buffer)
        .max_header_list_size(limits.max_headers)
        // `inbox` replaces h2's limit on small DATA frames. h2 still sends GOAWAY after 100 empty
        // ones, not counting those that begin or end a stream or follow a frame with data.
        .data_frame_budget(usize::MAX)
        // By default h2 would remember two reset streams for each that a client may open.
        .max_concurrent_reset_streams(REMEMBERED_RESETS)
        // Disable h2's two stream reset limits; `pacing` and `rapid_reset` replace them.
        .max_pending_accept_reset_streams(usize::MAX)
        .max_local_error_reset_streams(None);
    builder
}

#[cfg(test)]
mod tests;
