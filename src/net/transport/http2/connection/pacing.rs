//! Limits how many HTTP/2 frames are read ahead of the work they cause, and what a flooding
//! connection does in one turn of its task.
//!
//! h2 reads all available input before it yields the first request, and keeps reading while its own
//! frames cannot be sent. Its limits on that backlog close the connection, and one of them counts
//! over the connection's whole life. Pausing reads instead only delays an honest client.

use std::future::poll_fn;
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
/// The same in bytes, which bounds what h2 holds before memory is reserved for it.
const BYTES_PER_TURN: usize = 256 << 10;
/// The memory that a frame may make h2 queue. Writing as much lets one more frame be read, so that
/// a client's lease renewals arrive while a large response fills its slow link.
const BACKLOG_FRAME_BYTES: usize = 512;

/// A short turn reads, produces and writes only so much: a few hundred microseconds of work.
const SHORT_TURN_FRAMES: usize = 32;
const SHORT_TURN_PRODUCED: usize = 32 << 10;
const SHORT_TURN_WRITTEN: usize = 64 << 10;
/// What a chunk of a response counts as at least.
const MIN_CHUNK_BYTES: usize = 2 << 10;

/// A client's stream whose reads pause when its [`Pacer`] says so.
pub(super) struct Paced<S> {
    inner: S,
    frames: Frames,
    pacer: Pacer,
}

/// The connection task's handle for resuming a [`Paced`] stream.
#[derive(Clone)]
pub(in crate::transport::http2) struct Pacer(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    turn: usize,
    turn_bytes: usize,
    /// Whether reading waits for memory; see `backpressure`.
    lacks_memory: bool,
    /// Frames read since the output was last drained; each may have queued a `RST_STREAM`.
    backlog: usize,
    max_backlog: usize,
    /// Whether a write returned `Pending` since the last [`Pacer::end_turn`].
    is_blocked: bool,
    is_short: bool,
    /// Bytes that responses have given to h2 in this turn, and that h2 has written.
    produced: usize,
    written: usize,
}

impl Counts {
    fn is_paused(&self) -> bool {
        let max_frames = if self.is_short { SHORT_TURN_FRAMES } else { FRAMES_PER_TURN };
        self.lacks_memory
            || self.turn >= max_frames
            || self.turn_bytes >= BYTES_PER_TURN
            || self.backlog >= self.max_backlog
    }

    fn has_written_enough(&self) -> bool {
        self.is_short && self.written >= SHORT_TURN_WRITTEN
    }
}

/// Wraps a stream so that about `max_backlog` frames at most are read while writes are blocked.
pub(super) fn pace<S>(inner: S, max_backlog: usize) -> (Paced<S>, Pacer) {
    let max_backlog = max_backlog.max(FRAMES_PER_TURN);
    let pacer = Pacer(Arc::new(Mutex::new(Counts { max_backlog, ..Counts::default() })));
    (Paced { inner, frames: Frames::after_preface(), pacer: pacer.clone() }, pacer)
}

impl Pacer {
    /// Call this whenever the connection's task is polled.
    pub(super) fn begin_turn(&self, is_short: bool) {
        self.0.lock().is_short = is_short;
    }

    pub(super) fn set_lacks_memory(&self, lacks_memory: bool) {
        self.0.lock().lacks_memory = lacks_memory;
    }

    /// Counts a chunk of a response. If the turn has had enough, the response goes to the back of
    /// those that are ready, which makes the connection's set of requests end its poll soon.
    pub(in crate::transport::http2) async fn produced(&self, bytes: usize) {
        let mut is_enough = {
            let mut counts = self.0.lock();
            counts.produced += bytes.max(MIN_CHUNK_BYTES);
            counts.is_short && counts.produced > SHORT_TURN_PRODUCED
        };
        poll_fn(|context| {
            if !std::mem::take(&mut is_enough) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Call this whenever the connection is about to wait. It wakes the task if it can continue.
    pub(super) fn end_turn(&self, context: &Context<'_>) {
        let mut counts = self.0.lock();
        let was_paused = counts.is_paused();
        let was_cut = counts.has_written_enough();
        counts.backlog = counts.backlog.saturating_sub(counts.written / BACKLOG_FRAME_BYTES);
        counts.turn = 0;
        counts.turn_bytes = 0;
        counts.produced = 0;
        counts.written = 0;
        if !std::mem::take(&mut counts.is_blocked) {
            counts.backlog = 0;
        }
        // If reads stay paused, the blocked socket write will wake the task.
        if was_cut || (was_paused && !counts.is_paused()) {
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
        let before = buffer.filled().len();
        let mut read = 0;
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        self.frames.read(buffer.filled().get(before..).unwrap_or_default(), |_| read += 1);
        let mut counts = self.pacer.0.lock();
        counts.turn += read;
        counts.turn_bytes += buffer.filled().len() - before;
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
        if self.pacer.0.lock().has_written_enough() {
            return Poll::Pending;
        }
        let written = Pin::new(&mut self.inner).poll_write(context, bytes);
        match written {
            Poll::Pending => self.pacer.0.lock().is_blocked = true,
            Poll::Ready(Ok(count)) => self.pacer.0.lock().written += count,
            Poll::Ready(Err(_)) => {}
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

    #[tokio::test]
    async fn a_client_that_reads_slowly_is_still_read_from() {
        let mut output = vec![0; 10 * BACKLOG_FRAME_BYTES + 1];
        let (mut far, near) = tokio::io::duplex(output.len() - 1);
        let (mut stream, pacer) = pace(tokio::io::join(tokio::io::repeat(0), near), 0);
        stream.read_exact(&mut [0; PREFACE]).await.unwrap();
        for expected in [FRAMES_PER_TURN, 10, 10] {
            assert!(stream.write_all(&output).now_or_never().is_none());
            assert_eq!(turn(&mut stream, &pacer), expected);
            far.read_exact(&mut output[1..]).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_short_turn_reads_produces_and_writes_little() {
        let endless = tokio::io::join(tokio::io::repeat(0), tokio::io::sink());
        let (mut stream, pacer) = pace(endless, FRAMES_PER_TURN);
        stream.read_exact(&mut [0; PREFACE]).await.unwrap();
        let short = (SHORT_TURN_PRODUCED / MIN_CHUNK_BYTES, SHORT_TURN_WRITTEN >> 10);
        for (is_short, (chunks, kib), frames) in [
            (true, short, SHORT_TURN_FRAMES),
            (true, short, SHORT_TURN_FRAMES),
            (false, (1000, 1000), FRAMES_PER_TURN),
        ] {
            pacer.begin_turn(is_short);
            let produce = || pacer.produced(1).now_or_never();
            assert_eq!(std::iter::from_fn(produce).take(1000).count(), chunks);
            let write = || unconstrained(stream.write_all(&[0; 1024])).now_or_never().map(drop);
            assert_eq!(std::iter::from_fn(write).take(1000).count(), kib);
            assert_eq!(turn(&mut stream, &pacer), frames);
        }
    }
}
