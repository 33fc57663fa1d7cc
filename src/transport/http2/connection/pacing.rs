//! Limits how many HTTP/2 frames are read ahead of the work they cause.
//!
//! h2 reads all available input before it yields the first request, and keeps reading while its own
//! frames cannot be sent. Its limits on that backlog close the connection, and one of them counts
//! over the connection's whole life. Pausing reads instead only delays an honest client.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::http2::frames::Frames;
use crate::transport::socket::forward::forward_ends;

/// The number of frames after which reading pauses so that their requests can run.
const FRAMES_PER_TURN: usize = 1024;

/// A client's stream whose reads pause when its [`Pacer`] says so.
pub(super) struct Paced<S> {
    inner: S,
    frames: Frames,
    pacer: Pacer,
}

/// The connection task's handle for resuming a [`Paced`] stream.
#[derive(Clone)]
pub(super) struct Pacer(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    turn: usize,
    /// Frames read since the output was last drained; each may have queued a `RST_STREAM`.
    backlog: usize,
    max_backlog: usize,
    /// Whether a write returned `Pending` since the last [`Pacer::end_turn`].
    is_blocked: bool,
}

impl Counts {
    fn is_paused(&self) -> bool {
        self.turn >= FRAMES_PER_TURN || self.backlog >= self.max_backlog
    }
}

/// Wraps a stream so that about `max_backlog` frames at most are read while writes are blocked.
pub(super) fn pace<S>(inner: S, max_backlog: usize) -> (Paced<S>, Pacer) {
    let max_backlog = max_backlog.max(FRAMES_PER_TURN);
    let pacer = Pacer(Arc::new(Mutex::new(Counts { max_backlog, ..Counts::default() })));
    (Paced { inner, frames: Frames::after_preface(), pacer: pacer.clone() }, pacer)
}

impl Pacer {
    /// Call this whenever the connection is about to wait. It wakes the task if reading can resume.
    pub(super) fn end_turn(&self, context: &Context<'_>) {
        let mut counts = self.0.lock();
        let was_paused = counts.is_paused();
        counts.turn = 0;
        if !std::mem::take(&mut counts.is_blocked) {
            counts.backlog = 0;
        }
        // Wake the task if reads can resume; otherwise the blocked socket write will wake it.
        if was_paused && !counts.is_paused() {
            context.waker().wake_by_ref();
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Paced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.pacer.0.lock().is_paused() {
            return Poll::Pending;
        }
        let (before, mut read) = (buffer.filled().len(), 0);
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        self.frames.read(buffer.filled().get(before..).unwrap_or_default(), |_| read += 1);
        let mut counts = self.pacer.0.lock();
        counts.turn += read;
        counts.backlog += read;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Paced<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(context, bytes);
        if written.is_pending() {
            self.pacer.0.lock().is_blocked = true;
        }
        written
    }

    forward_ends!();
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::task::coop::unconstrained;

    use super::*;
    use crate::transport::http2::frames::PREFACE;

    /// Reads empty frames until the stream pauses, and returns their number.
    fn turn(stream: &mut (impl AsyncRead + Unpin), pacer: &Pacer) -> usize {
        let mut read = || unconstrained(stream.read_exact(&mut [0; 9])).now_or_never().map(drop);
        let frames = std::iter::from_fn(&mut read).count();
        pacer.end_turn(&Context::from_waker(Waker::noop()));
        frames
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_is_not_read_from_until_it_does() {
        let (mut far, near) = tokio::io::duplex(1);
        let endless = tokio::io::join(tokio::io::repeat(0), near);
        let (mut stream, pacer) = pace(endless, 3 * FRAMES_PER_TURN);
        stream.read_exact(&mut [0; PREFACE]).await.unwrap();
        for _ in 0..5 {
            assert_eq!(turn(&mut stream, &pacer), FRAMES_PER_TURN);
        }
        stream.write_all(b"x").await.unwrap();
        for expected in [FRAMES_PER_TURN, FRAMES_PER_TURN, FRAMES_PER_TURN, 0, 0] {
            assert!(stream.write_all(b"y").now_or_never().is_none());
            assert_eq!(turn(&mut stream, &pacer), expected);
        }
        far.read_u8().await.unwrap();
        stream.write_all(b"y").await.unwrap();
        assert_eq!([turn(&mut stream, &pacer), turn(&mut stream, &pacer)], [0, FRAMES_PER_TURN]);
    }
}
