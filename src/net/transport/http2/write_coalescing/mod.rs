//! Coalesces everything that an HTTP/2 connection writes in one poll into one system call.
//!
//! h2 flushes at once when a frame carries 1 KiB or more. The trailers of a response would then
//! cost a TLS record, a system call and a packet of their own. Here h2's flushes do nothing, and
//! the connection's task sends the buffer when h2 has nothing more to write.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most output bytes that a connection buffers: one TLS record (RFC 8446, section 5.1).
const MAX_BUFFERED: usize = 16 << 10;
/// The buffer capacity that an idle connection keeps.
const IDLE_CAPACITY: usize = 4 << 10;

/// A stream whose writes are buffered until its [`Outbox`] sends them. Backpressure is kept: a
/// write that would overflow the buffer completes only when the inner stream takes it. It does not
/// advertise vectored writes, because h2 would then send frames from 256 bytes on separately.
pub struct Coalescing<S> {
    flow: Arc<Mutex<Flow<S>>>,
}

/// The handle that sends what a [`Coalescing`] stream has buffered.
pub struct Outbox<S> {
    flow: Arc<Mutex<Flow<S>>>,
}

impl<S> Clone for Outbox<S> {
    fn clone(&self) -> Self {
        Self { flow: Arc::clone(&self.flow) }
    }
}

pub fn gather<S: AsyncWrite + Unpin>(stream: S) -> (Coalescing<S>, Outbox<S>) {
    let flow = Flow {
        stream,
        waiting: Vec::new(),
        sent: 0,
        flushed: true,
        is_drained: false,
        failed: None,
    };
    let flow = Arc::new(Mutex::new(flow));
    (Coalescing { flow: Arc::clone(&flow) }, Outbox { flow })
}

struct Flow<S> {
    stream: S,
    /// The buffered output, of which `sent` bytes have been written to `stream`.
    waiting: Vec<u8>,
    sent: usize,
    flushed: bool,
    /// Whether a read returned `Pending` since the last [`Outbox::send`]. h2 retries after every
    /// request, which is pointless: new input wakes the task anyway.
    is_drained: bool,
    /// An error from writing to the socket, to be returned by the next read or write.
    failed: Option<io::Error>,
}

impl<S: AsyncWrite + Unpin> Flow<S> {
    fn write(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if let Some(error) = self.failed.take() {
            return Poll::Ready(Err(error));
        }
        if self.waiting.len() + bytes.len() <= MAX_BUFFERED {
            self.reserve(bytes.len());
            self.waiting.extend_from_slice(bytes);
            return Poll::Ready(Ok(bytes.len()));
        }
        loop {
            let waiting = self.waiting.len() - self.sent;
            let count = ready!(self.pass(context, bytes))?;
            if count == 0 || count > waiting {
                return Poll::Ready(Ok(count.saturating_sub(waiting)));
            }
        }
    }

    fn reserve(&mut self, bytes: usize) {
        let there = self.waiting.len();
        let needed = self.waiting.len() + bytes;
        if needed > self.waiting.capacity() {
            let room = if needed <= IDLE_CAPACITY { IDLE_CAPACITY } else { MAX_BUFFERED };
            self.waiting.reserve_exact(room - there);
        }
    }

    /// Writes the buffered output, then `behind`, in one vectored call; returns the bytes written.
    fn pass(&mut self, context: &mut Context<'_>, behind: &[u8]) -> Poll<io::Result<usize>> {
        let Self { stream, waiting, sent, .. } = self;
        let left = waiting.get(*sent..).unwrap_or_default();
        let all = [left, behind].map(IoSlice::new);
        let whole = left.len();
        let count = ready!(Pin::new(stream).poll_write_vectored(context, &all))?;
        self.flushed = false;
        self.sent += count.min(whole);
        if self.sent == self.waiting.len() {
            self.waiting.clear();
            self.waiting.shrink_to(IDLE_CAPACITY);
            self.sent = 0;
        }
        Poll::Ready(Ok(count))
    }

    fn send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.waiting.is_empty() {
            if ready!(self.pass(context, &[]))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
        if !self.flushed {
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.flushed = true;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> Outbox<S> {
    /// Sends the buffer, or arranges a wake-up for when it can; call it at the end of each poll. An
    /// error is returned by the stream's next read or write.
    pub fn send(&self, context: &mut Context<'_>) {
        let mut flow = self.flow.lock();
        flow.is_drained = false;
        if let Poll::Ready(Err(error)) = flow.send(context) {
            flow.waiting = Vec::new();
            flow.sent = 0;
            flow.failed = Some(error);
            context.waker().wake_by_ref();
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut flow = self.flow.lock();
        match flow.failed.take() {
            Some(error) => Poll::Ready(Err(error)),
            None if flow.is_drained => Poll::Pending,
            None => {
                let read = Pin::new(&mut flow.stream).poll_read(context, buffer);
                flow.is_drained = read.is_pending();
                read
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.flow.lock().write(context, bytes)
    }

    /// Flushing does nothing, because the [`Outbox`] decides when to send the buffered writes.
    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut flow = self.flow.lock();
        ready!(flow.send(context))?;
        Pin::new(&mut flow.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
