//! Pings idle HTTP/2 clients: `--grpc-keepalive-interval` and `--grpc-keepalive-timeout`.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use h2::{Ping, PingPong};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep, timeout};

use crate::transport::socket::forward::forward_writes;

/// The time of the last read from a client; clones share it.
#[derive(Clone)]
pub(crate) struct LastRead(Arc<Mutex<Instant>>);

impl LastRead {
    /// Returns when a client that was idle for `interval` is silent for `ping_timeout` after a
    /// ping. Any frame counts, as in grpc-go: on a slow link the ping queues behind responses.
    pub(crate) async fn until_dead(
        self,
        mut pings: PingPong,
        interval: Duration,
        ping_timeout: Duration,
    ) {
        loop {
            let silence = self.0.lock().elapsed();
            if silence < interval {
                sleep(interval - silence).await;
                continue;
            }
            let mut pong = pin!(pings.ping(Ping::opaque()));
            loop {
                match timeout(ping_timeout, &mut pong).await {
                    Ok(Ok(_)) => break,
                    Err(_) if self.0.lock().elapsed() < ping_timeout => {}
                    _ => return,
                }
            }
        }
    }
}

/// A stream that records the time of each read in a [`LastRead`].
pub(crate) struct ReadTimer<S> {
    inner: S,
    last: LastRead,
}

impl<S> ReadTimer<S> {
    pub(crate) fn of(inner: S) -> (Self, LastRead) {
        let last = LastRead(Arc::new(Mutex::new(Instant::now())));
        (Self { inner, last: last.clone() }, last)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadTimer<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        *self.last.0.lock() = Instant::now();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadTimer<S> {
    forward_writes!();
}
