//! Detects that an HTTP/1.1 client has disconnected while its response is in progress.
//!
//! hyper does not read a connection during a response, because a client may half-close and still
//! want the result. An endless response, such as a watch, would then outlive its client.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// How much of a pipelined request is buffered while watching for EOF.
const AHEAD: usize = 4 << 10;

/// A switch that makes EOF from the client close the connection. Every HTTP/1.1 request has it in
/// its extensions.
#[derive(Clone, Debug, Default)]
pub struct Departure {
    is_armed: Arc<AtomicBool>,
}

impl Departure {
    /// Enables disconnect detection until the guard is dropped.
    pub fn heed(&self) -> DisconnectGuard {
        self.is_armed.store(true, Ordering::Relaxed);
        DisconnectGuard(self.clone())
    }
}

#[derive(Debug)]
pub struct DisconnectGuard(Departure);

impl Drop for DisconnectGuard {
    fn drop(&mut self) {
        self.0.is_armed.store(false, Ordering::Relaxed);
    }
}

/// A stream that reads ahead to notice EOF while a [`DisconnectGuard`] exists.
pub(crate) struct DisconnectDetector<S> {
    inner: S,
    departure: Departure,
    ahead: Vec<u8>,
}

impl<S: AsyncRead + Unpin> DisconnectDetector<S> {
    pub(crate) fn of(inner: S) -> (Self, Departure) {
        let departure = Departure::default();
        (Self { inner, departure: departure.clone(), ahead: Vec::new() }, departure)
    }

    /// Reads until the socket is pending, so that new data or EOF wakes the task.
    fn read_ahead(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while self.departure.is_armed.load(Ordering::Relaxed) && self.ahead.len() < AHEAD {
            let mut bytes = [0; 512];
            let mut buffer = ReadBuf::new(&mut bytes);
            let Poll::Ready(read) = Pin::new(&mut self.inner).poll_read(context, &mut buffer)
            else {
                break;
            };
            read?;
            if buffer.filled().is_empty() {
                return Err(io::Error::new(
                    io::ErrorKind::ConnectionAborted,
                    "the client has disconnected",
                ));
            }
            self.ahead.extend_from_slice(buffer.filled());
            // Wake hyper: the bytes just read ahead may be the body of the current request.
            context.waker().wake_by_ref();
        }
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for DisconnectDetector<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.ahead.is_empty() {
            return Pin::new(&mut self.inner).poll_read(context, buffer);
        }
        let count = self.ahead.len().min(buffer.remaining());
        buffer.put_slice(&self.ahead[..count]);
        self.ahead.drain(..count);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for DisconnectDetector<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    /// hyper flushes before every wait, so this also reads the socket to detect a disconnect.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_flush(context))?;
        Poll::Ready(self.read_ahead(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_client_that_left_is_noticed_where_it_counts_and_loses_no_request() {
        let (mut far, near) = tokio::io::duplex(64);
        let (mut near, departure) = DisconnectDetector::of(near);
        far.write_all(b"next").await.unwrap();
        let heeded = departure.heed();
        near.flush().await.unwrap();
        assert_eq!(near.ahead, b"next");
        far.shutdown().await.unwrap();
        assert_eq!(near.flush().await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
        drop(heeded);
        near.flush().await.unwrap();
        let mut text = String::new();
        near.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "next");
    }
}
