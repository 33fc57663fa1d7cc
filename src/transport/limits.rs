//! Limits on the resources that clients of a listener can use.

use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Limits {
    /// The time from accept until the TLS handshake is done and the HTTP version is known.
    pub handshake_deadline: Duration,
    /// The maximum of concurrent handshakes; further connections wait in the kernel's accept queue.
    pub max_handshakes: usize,
    /// The maximum number of open connections; further ones are closed at once.
    pub max_connections: usize,
    /// The maximum number of concurrent streams on one HTTP/2 connection.
    pub max_concurrent_streams: u32,
    /// The HTTP/2 receive window of a stream. Most requests fit, so that a put need not wait for a
    /// window update.
    pub stream_window: u32,
    /// The HTTP/2 receive window of a connection; it shrinks when there are many connections.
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
            max_handshakes: 1024,
            max_connections: 100_000,
            max_concurrent_streams: u32::MAX,
            stream_window: 1 << 20,
            connection_window: 8 << 20,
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
