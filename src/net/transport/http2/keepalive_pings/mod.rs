//! Enforces `--grpc-keepalive-min-time` as grpc-go does: a client that pings too often gets GOAWAY
//! with `too_many_pings`, which makes gRPC clients double their interval.
//!
//! h2 acknowledges pings without reporting them, so this wrapper scans the frame headers in both
//! directions.

use std::collections::BTreeSet;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::{Frames, HEADERS, Head};
use crate::transport::refusals::Closure;
use crate::transport::socket::forward::forward_ends;

const DATA: u8 = 0;
const RST_STREAM: u8 = 3;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
/// Flag bit 0: ACK on a PING frame, END_STREAM on HEADERS and DATA.
const ACK_OR_END: u8 = 1;
const ENHANCE_YOUR_CALM: u8 = 11;
const REASON: &[u8] = b"too_many_pings";
/// How many early pings are tolerated; sending HEADERS or DATA resets the count.
const MAX_STRIKES: u32 = 2;
/// The minimum ping interval while no stream is open, as in grpc-go.
const IDLE_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);

/// The server's side of an HTTP/2 connection, closed when the client pings too often.
pub(crate) struct PingPolicy<S> {
    inner: S,
    /// Counts the client's too frequent pings; `None` if pings are not limited.
    counter: Option<PingCounter>,
    /// The unsent rest of the GOAWAY frame; `Some` once the client has pinged too often.
    goaway: Option<Vec<u8>>,
    from_client: Frames,
    to_client: Frames,
}

impl<S: AsyncRead + AsyncWrite + Unpin> PingPolicy<S> {
    pub(crate) fn new(inner: S, interval: Option<Duration>) -> Self {
        Self {
            inner,
            counter: interval.map(PingCounter::new),
            goaway: None,
            from_client: Frames::after_preface(),
            to_client: Frames::default(),
        }
    }

    fn note_received(&mut self, bytes: &[u8]) {
        let Some(counter) = &mut self.counter else { return };
        self.from_client.read(bytes, |frame| counter.client_sent(frame));
        if counter.strikes > MAX_STRIKES && self.goaway.is_none() {
            let interval = counter.interval;
            Closure::Pings.report(&format_args!(
                "the client sent pings less than {interval:?} apart, or pinged while no request \
                 was active"
            ));
            self.goaway = Some(goaway_frame(counter.newest));
        }
    }

    fn note_sent(&mut self, bytes: &[u8]) {
        if let Some(counter) = &mut self.counter {
            self.to_client.read(bytes, |frame| counter.server_sent(frame));
        }
    }

    /// Sends GOAWAY and shuts down the write half; returns the error to give to h2.
    fn send_goaway(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        while let Some(left) = self.goaway.as_mut().filter(|left| !left.is_empty()) {
            match ready!(Pin::new(&mut self.inner).poll_write(context, left)) {
                Ok(count) if count > 0 => drop(left.drain(..count)),
                Ok(_) => return Poll::Ready(io::ErrorKind::WriteZero.into()),
                Err(error) => return Poll::Ready(error),
            }
        }
        let closed = ready!(Pin::new(&mut self.inner).poll_shutdown(context));
        let error = || io::Error::new(io::ErrorKind::ConnectionAborted, "too many pings");
        Poll::Ready(closed.err().unwrap_or_else(error))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for PingPolicy<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.goaway.is_some() {
            if self.to_client.is_inside() {
                // Before GOAWAY can be sent, h2 must finish writing its current frame.
                return Poll::Pending;
            }
            return self.send_goaway(context).map(Err);
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        self.note_received(buffer.filled().get(before..).unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for PingPolicy<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut bytes = bytes;
        if self.goaway.is_some() {
            // Let h2 finish its current frame, but write nothing else before GOAWAY.
            if !self.to_client.is_inside() {
                return self.send_goaway(context).map(Err);
            }
            bytes = bytes.get(..self.to_client.at_most()).unwrap_or(bytes);
        }
        let count = ready!(Pin::new(&mut self.inner).poll_write(context, bytes))?;
        self.note_sent(bytes.get(..count).unwrap_or_default());
        Poll::Ready(Ok(count))
    }

    forward_ends!();
}

fn goaway_frame(newest: u32) -> Vec<u8> {
    let length = 8 + REASON.len();
    let mut frame = vec![0, 0, u8::try_from(length).unwrap_or_default(), GOAWAY, 0, 0, 0, 0, 0];
    frame.extend_from_slice(&newest.to_be_bytes());
    frame.extend_from_slice(&[0, 0, 0, ENHANCE_YOUR_CALM]);
    frame.extend_from_slice(REASON);
    frame
}

struct PingCounter {
    interval: Duration,
    last: Option<Instant>,
    strikes: u32,
    /// Whether the server sent HEADERS or DATA since the last ping, which resets the strikes.
    sent_data: bool,
    /// The ids of the open HTTP/2 streams.
    open: BTreeSet<u32>,
    /// The highest stream id so far, for GOAWAY's last-stream-id.
    newest: u32,
}

impl PingCounter {
    fn new(interval: Duration) -> Self {
        let open = BTreeSet::new();
        Self { interval, last: None, strikes: 0, sent_data: false, open, newest: 0 }
    }

    fn client_sent(&mut self, frame: Head) {
        match frame.kind {
            HEADERS if frame.stream > self.newest => {
                self.newest = frame.stream;
                self.open.insert(frame.stream);
            }
            RST_STREAM => drop(self.open.remove(&frame.stream)),
            PING if frame.flags & ACK_OR_END == 0 => self.ping(Instant::now()),
            _ => {}
        }
    }

    fn server_sent(&mut self, frame: Head) {
        match frame.kind {
            HEADERS | DATA => {
                self.sent_data = true;
                if frame.flags & ACK_OR_END != 0 {
                    self.open.remove(&frame.stream);
                }
            }
            RST_STREAM => drop(self.open.remove(&frame.stream)),
            _ => {}
        }
    }

    fn ping(&mut self, now: Instant) {
        let interval = if self.open.is_empty() { IDLE_INTERVAL } else { self.interval };
        let last = self.last.replace(now);
        if std::mem::take(&mut self.sent_data) {
            self.strikes = 0;
        } else if last.is_some_and(|last| now.saturating_duration_since(last) < interval) {
            self.strikes += 1;
        }
    }
}

#[cfg(test)]
mod tests;
