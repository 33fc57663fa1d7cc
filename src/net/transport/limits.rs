//! Limits on the resources that clients of a listener can use.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use etcd_base::open_file_limit::{self, RESERVED_CONNECTIONS};

/// The slots for open connections; clones share them.
#[derive(Clone, Debug)]
pub struct ConnectionPool {
    pub(super) size: usize,
    free: Arc<Semaphore>,
    /// For a listener with a reserve: its own slots, and how many of `free` it may take besides.
    reserve: Option<[Arc<Semaphore>; 2]>,
}

impl ConnectionPool {
    pub fn new(size: usize) -> Self {
        Self { size, free: Arc::new(Semaphore::new(size)), reserve: None }
    }

    /// The permits that a connection holds while it is open.
    pub(super) fn try_take(&self) -> Option<(OwnedSemaphorePermit, Option<OwnedSemaphorePermit>)> {
        let take = |slots: &Arc<Semaphore>| Arc::clone(slots).try_acquire_owned().ok();
        let Some([own, share]) = &self.reserve else { return Some((take(&self.free)?, None)) };
        match take(own) {
            Some(own) => Some((own, None)),
            None => Some((take(share)?, Some(take(&self.free)?))),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Limits {
    /// The time from accept until the TLS handshake is done and the HTTP version is known.
    pub handshake_deadline: Duration,
    /// The handshake timeout while more than half of `max_handshakes` are under way. A short one
    /// clears a flood of half-open connections, but also fails a fleet that reconnects at once.
    pub handshake_deadline_under_load: Duration,
    /// How much longer a handshake may take while other slow ones keep completing.
    pub max_handshake_extension: Duration,
    /// The maximum of concurrent handshakes; further connections wait in the kernel's accept queue.
    pub max_handshakes: usize,
    /// A connection that finds no slot here is closed at once.
    pub connections: ConnectionPool,
    /// The maximum number of concurrent streams on one HTTP/2 connection.
    pub max_concurrent_streams: u32,
    /// The HTTP/2 receive window of a stream while memory is ample. Most requests fit, so that a put
    /// need not wait for a window update.
    pub stream_window: u32,
    /// The HTTP/2 receive window of a connection. It costs no memory, since unread bytes have their
    /// own limit, and exceeds that limit, so that streams which wait never block the others.
    pub connection_window: u32,
    /// The largest HTTP/2 frame accepted: big values need fewer frames than with the default 16
    /// KiB, yet no stream blocks the others for long.
    pub max_frame: u32,
    /// Response bytes buffered per stream while the client does not read.
    pub send_buffer: usize,
    /// The maximum size of a request's headers, in bytes.
    pub max_headers: u32,
    /// Early stream resets tolerated per connection before it is closed as a rapid reset attack; as
    /// many as it may have streams open.
    pub max_pending_resets: usize,
    /// The idle time after which the server pings an HTTP/2 connection.
    pub keepalive_interval: Duration,
    /// The time that a client has to acknowledge the server's ping.
    pub keepalive_timeout: Duration,
    /// The minimum time between a client's own pings; `None` allows any rate.
    pub ping_interval: Option<Duration>,
    /// Whether TLS connections are exempt from `ping_interval`.
    pub encrypted_ping_freely: bool,
    /// The time for the headers of an HTTP/1 request to arrive, including idle time between
    /// requests. It exceeds the idle timeouts of reverse proxies, which would lose a request sent
    /// while we close.
    pub header_timeout: Duration,
    /// The time that connections get to finish their requests when the server stops.
    pub drain: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            handshake_deadline: Duration::from_secs(10),
            handshake_deadline_under_load: Duration::MAX,
            max_handshake_extension: Duration::from_secs(110),
            max_handshakes: 8192,
            connections: ConnectionPool::new(100_000),
            max_concurrent_streams: u32::MAX,
            stream_window: 1 << 20,
            connection_window: 1 << 30,
            max_frame: 64 << 10,
            send_buffer: 256 << 10,
            max_headers: 64 << 10,
            max_pending_resets: 32_768,
            keepalive_interval: Duration::from_secs(2 * 60 * 60),
            keepalive_timeout: Duration::from_secs(20),
            ping_interval: None,
            encrypted_ping_freely: false,
            header_timeout: Duration::from_secs(11 * 60),
            drain: Duration::from_secs(5),
        }
    }
}

impl Limits {
    /// The defaults, with no more connections than the limit on open files allows.
    pub fn within_open_files() -> Self {
        let defaults = Self::default();
        let size = open_file_limit::for_connections(defaults.connections.size);
        // Half-open connections must not fill the pool.
        let max_handshakes = defaults.max_handshakes.min(size / 2).max(1);
        Self { connections: ConnectionPool::new(size), max_handshakes, ..defaults }
    }

    /// These limits for a listener that must stay reachable when clients have filled the pool,
    /// and must not fill it itself.
    pub fn with_reserve(&self) -> Self {
        let mut limits = self.clone();
        let slots = [RESERVED_CONNECTIONS, self.connections.size / 8];
        limits.connections.reserve = Some(slots.map(|count| Arc::new(Semaphore::new(count))));
        limits.max_handshakes = self.max_handshakes.min(slots[1]).max(1);
        limits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_connections_outlast_the_pools_of_reverse_proxies() {
        // 600 s is the longest common idle timeout of a proxy, that of cloud load balancers.
        let pool = Duration::from_secs(600);
        assert!(Limits::default().header_timeout > pool);
    }
}
