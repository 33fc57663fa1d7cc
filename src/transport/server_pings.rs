//! Asks a silent HTTP/2 client for a sign of life: `--grpc-keepalive-interval` and `--grpc-keepalive-timeout`.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use h2::{Ping, PingPong};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep, timeout};

use super::forward::forward_writes;

/// When a client last sent something. Clones share it.
#[derive(Clone)]
pub(super) struct LastRead(Arc<Mutex<Instant>>);

impl LastRead {
    /// Returns when the client was silent for `interval`, and has not answered a ping within `patience` then.
    pub(super) async fn until_dead(
        self,
        mut pings: PingPong,
        interval: Duration,
        patience: Duration,
    ) {
        loop {
            let silence = self.0.lock().elapsed();
            if silence < interval {
                sleep(interval - silence).await;
            } else if !matches!(timeout(patience, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
                return;
            }
        }
    }
}

/// A stream that notes the time of its reads.
pub(super) struct Timed<S> {
    inner: S,
    last: LastRead,
}

impl<S> Timed<S> {
    pub(super) fn of(inner: S) -> (Self, LastRead) {
        let last = LastRead(Arc::new(Mutex::new(Instant::now())));
        (Self { inner, last: last.clone() }, last)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Timed<S> {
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

impl<S: AsyncWrite + Unpin> AsyncWrite for Timed<S> {
    forward_writes!();
}
