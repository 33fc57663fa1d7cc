use futures::FutureExt;
use futures::task::noop_waker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// A writer that records its calls; it takes at most `per_call` bytes, and none while `full`.
#[derive(Default)]
struct Sink {
    calls: Vec<Vec<u8>>,
    per_call: Option<usize>,
    full: bool,
    broken: bool,
    flushes: usize,
    closed: bool,
}

impl AsyncWrite for Sink {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        _context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.broken {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if self.full {
            return Poll::Pending;
        }
        let all = slices.iter().flat_map(|slice| slice.iter().copied());
        let bytes: Vec<u8> = all.take(self.per_call.unwrap_or(usize::MAX)).collect();
        let count = bytes.len();
        self.calls.push(bytes);
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.flushes += 1;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.closed = true;
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Sink {
    fn poll_read(
        self: Pin<&mut Self>,
        _context: &mut Context<'_>,
        _buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Pending
    }
}

fn send(outbox: &Outbox<Sink>) {
    outbox.send(&mut Context::from_waker(&noop_waker()));
}

fn write(stream: &mut Coalescing<Sink>, bytes: &[u8]) -> Poll<io::Result<usize>> {
    Pin::new(stream).poll_write(&mut Context::from_waker(&noop_waker()), bytes)
}

#[tokio::test]
async fn what_is_written_and_flushed_in_one_turn_is_one_call() {
    let (mut stream, outbox) = gather(Sink::default());
    for part in ["head", "body", "end"] {
        stream.write_all(part.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
    }
    assert!(outbox.flow.lock().stream.calls.is_empty(), "sent before the turn was over");
    send(&outbox);
    send(&outbox);
    let flow = outbox.flow.lock();
    assert_eq!(flow.stream.calls, [b"headbodyend"]);
    assert_eq!(flow.stream.flushes, 1, "what the stream itself holds back goes out too");
}

#[tokio::test]
async fn what_is_large_goes_out_at_once_behind_what_waits() {
    let (mut stream, outbox) = gather(Sink::default());
    stream.write_all(b"head").await.unwrap();
    let body = vec![7; MAX_BUFFERED];
    assert_eq!(stream.write(&body).await.unwrap(), MAX_BUFFERED);
    let flow = outbox.flow.lock();
    assert_eq!(flow.stream.calls, [[b"head", &body[..]].concat()]);
    assert!(flow.waiting.is_empty());
}

#[test]
fn a_stream_that_takes_nothing_lets_no_more_than_the_bound_wait() {
    let (mut stream, outbox) = gather(Sink { full: true, ..Sink::default() });
    let mut taken = 0;
    while let Poll::Ready(count) = write(&mut stream, &[1; 1000]) {
        taken += count.unwrap();
        send(&outbox);
    }
    assert!(taken <= MAX_BUFFERED, "{taken}");
    outbox.flow.lock().stream.full = false;
    assert!(write(&mut stream, &[1; 1000]).is_ready());
    send(&outbox);
    let flow = outbox.flow.lock();
    assert_eq!(flow.stream.calls.concat().len(), taken + 1000);
    assert!(flow.waiting.capacity() <= IDLE_CAPACITY, "an idle connection keeps its room");
}

#[tokio::test]
async fn a_send_error_surfaces_on_the_stream_and_shutdown_sends_first() {
    let (mut stream, outbox) = gather(Sink { broken: true, ..Sink::default() });
    stream.write_all(b"lost").await.unwrap();
    send(&outbox);
    let error = stream.read_u8().await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);

    let (mut stream, outbox) = gather(Sink::default());
    stream.write_all(b"last words").await.unwrap();
    stream.shutdown().await.unwrap();
    let flow = outbox.flow.lock();
    assert_eq!((&flow.stream.calls[..], flow.stream.closed), (&[b"last words".to_vec()][..], true));
}

#[test]
fn the_order_of_bytes_is_kept_however_little_is_taken_at_once() {
    let lengths = [
        0,
        1,
        255,
        1000,
        MAX_BUFFERED - 1,
        3 * MAX_BUFFERED,
        7,
        MAX_BUFFERED,
        300,
        MAX_BUFFERED + 1,
        2,
    ];
    for per_call in [3, 1000, MAX_BUFFERED - 1, MAX_BUFFERED, MAX_BUFFERED + 1, 2 * MAX_BUFFERED] {
        for sends_every in 1..4 {
            let (mut stream, outbox) = gather(Sink { per_call: Some(per_call), ..Sink::default() });
            let mut expected = Vec::new();
            for (number, length) in lengths.into_iter().enumerate() {
                let bytes = vec![number as u8; length];
                expected.extend_from_slice(&bytes);
                let mut left = &bytes[..];
                while !left.is_empty() {
                    let Poll::Ready(count) = write(&mut stream, left) else { panic!("stuck") };
                    left = &left[count.unwrap()..];
                }
                if number % sends_every == 0 {
                    send(&outbox);
                }
            }
            send(&outbox);
            let sent = outbox.flow.lock().stream.calls.concat();
            assert!(sent == expected, "{per_call} at once, sent every {sends_every}");
        }
    }
}

#[tokio::test]
async fn an_empty_stream_is_polled_once_per_turn() {
    let (near, mut far) = tokio::io::duplex(8);
    let (mut stream, outbox) = gather(near);
    assert!(stream.read_u8().now_or_never().is_none());
    far.write_u8(7).await.unwrap();
    assert!(stream.read_u8().now_or_never().is_none());
    outbox.send(&mut Context::from_waker(&noop_waker()));
    assert_eq!(stream.read_u8().await.unwrap(), 7);
}
