//! Reports the streams that h2 refuses by itself.
//!
//! h2 yields no request for a stream beyond `SETTINGS_MAX_CONCURRENT_STREAMS`, or with oversized or
//! malformed headers. Such a stream shows only in its output, as a response or a reset.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::http2::frames::{Frames, HEADERS, Head, RST_STREAM};
use crate::transport::refusals::Refusal;
use crate::transport::socket::forward::forward_ends;

const LIMIT: &str = "the client opened too many concurrent streams, or sent headers that are \
    malformed or above 64 KiB";

/// The highest ID of a stream that h2 has yielded, or that was reported.
#[derive(Clone, Default)]
pub(super) struct LastStream(Arc<AtomicU32>);

impl LastStream {
    /// Returns whether `id` is higher than all before it.
    pub(super) fn advance(&self, id: u32) -> bool {
        self.0.fetch_max(id, Relaxed) < id
    }
}

/// A client's stream whose outgoing frames are scanned for refusals.
pub(super) struct RefusedStreams<S> {
    inner: S,
    frames: Frames,
    last: LastStream,
}

impl<S> RefusedStreams<S> {
    pub(super) fn new(inner: S, last: LastStream) -> Self {
        Self { inner, frames: Frames::default(), last }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RefusedStreams<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RefusedStreams<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { inner, frames, last } = &mut *self;
        let written = ready!(Pin::new(inner).poll_write(context, bytes))?;
        frames.read(bytes.get(..written).unwrap_or_default(), |Head { kind, stream, .. }| {
            if matches!(kind, HEADERS | RST_STREAM) && last.advance(stream) {
                Refusal::Http2.report(&LIMIT);
            }
        });
        Poll::Ready(Ok(written))
    }

    forward_ends!();
}
