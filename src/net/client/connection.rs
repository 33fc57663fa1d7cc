//! The tonic channel that a client and its clones share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tonic::transport::{Channel, Uri};
use tower::service_fn;

use super::Endpoint;
use super::dialer::Dialer;

/// The HTTP/2 receive window of the connection. It is far above the stream windows, so that one
/// slowly read stream does not block the others. h2 also charges each unread DATA frame what it
/// lacks of 256 bytes, and closes the connection at half of this window. The proxy's 100 streams of
/// 1 MiB, all full of the smallest responses, come to 700 MB.
const CONNECTION_WINDOW: u32 = 3 << 29;

/// The keepalive and flow-control settings of a channel.
#[derive(Clone, Copy)]
pub(super) struct ConnectionOptions {
    pub(super) keepalive_time: Duration,
    pub(super) keepalive_timeout: Duration,
    pub(super) keepalive_idle: bool,
    pub(super) stream_window: u32,
}

/// A tonic channel that can be replaced by one to another endpoint.
pub(super) struct SharedChannel {
    pub(super) dialer: Arc<Dialer>,
    options: ConnectionOptions,
    current: Mutex<Option<EndpointChannel>>,
}

/// A channel whose requests carry the `:authority` of the endpoint with index `endpoint`.
struct EndpointChannel {
    channel: Channel,
    endpoint: usize,
    /// The index of the endpoint that the channel actually connected to.
    connected: Arc<AtomicUsize>,
}

impl SharedChannel {
    pub(super) fn new(dialer: Arc<Dialer>, options: ConnectionOptions) -> Self {
        Self { dialer, options, current: Mutex::new(None) }
    }

    /// The current channel. If it has failed over to another endpoint, it is replaced, so that
    /// requests carry that endpoint's `:authority`.
    pub(super) fn channel(&self) -> Channel {
        let mut held = self.current.lock();
        let connected = held.as_ref().map(|current| current.connected.load(Ordering::Relaxed));
        match held.take().filter(|current| Some(current.endpoint) == connected) {
            Some(current) => held.insert(current).channel.clone(),
            None => {
                let at = connected.unwrap_or_else(|| self.dialer.first_index());
                held.insert(open(&self.dialer, at, self.options)).channel.clone()
            }
        }
    }

    /// A separate channel that starts at the next endpoint.
    pub(super) fn elsewhere(&self) -> Self {
        self.dialer.move_on();
        Self::new(Arc::clone(&self.dialer), self.options)
    }

    /// Switches to the next endpoint, if there is one; calls in progress are not moved.
    pub(super) fn move_on(&self) {
        if self.dialer.endpoints.len() > 1 {
            self.dialer.move_on();
            *self.current.lock() = None;
        }
    }
}

/// Creates a channel that connects on first use and reconnects when it breaks.
fn open(dialer: &Arc<Dialer>, endpoint: usize, options: ConnectionOptions) -> EndpointChannel {
    let origin = dialer.endpoints.get(endpoint).map(Endpoint::origin).unwrap_or_default();
    let mut builder = Channel::builder(origin)
        // h2 counts the responses that cross a cancellation as errors, and by default closes the
        // connection, with all other calls, after 1,024 in its lifetime.
        .http2_max_local_error_reset_streams(None)
        .initial_stream_window_size(options.stream_window)
        .initial_connection_window_size(CONNECTION_WINDOW);
    if !options.keepalive_time.is_zero() {
        builder = builder
            .http2_keep_alive_interval(options.keepalive_time)
            .keep_alive_timeout(options.keepalive_timeout)
            .keep_alive_while_idle(options.keepalive_idle);
    }
    let dialer = Arc::clone(dialer);
    let connected = Arc::new(AtomicUsize::new(endpoint));
    let reported = Arc::clone(&connected);
    let channel = builder.connect_with_connector_lazy(service_fn(move |_: Uri| {
        let dialer = Arc::clone(&dialer);
        let reported = Arc::clone(&reported);
        async move {
            let (at, connection) = dialer.connect().await?;
            reported.store(at, Ordering::Relaxed);
            std::io::Result::Ok(TokioIo::new(connection))
        }
    }));
    EndpointChannel { channel, endpoint, connected }
}
