//! A connection to a peer that sends all that h2 writes in one poll with one system call.
//!
//! h2 would send the headers, the message and the end of a call one by one, and each packet can wake
//! the peer. hyper owns the connection's task, so nothing of ours runs at the end of a poll. But each
//! poll begins with a read, so a write requests another poll, and that read sends the buffer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use etcd_net::transport::{Coalescing, Outbox, forward_ends, gather};

pub(super) struct Coalesced<S> {
    inner: Coalescing<S>,
    outbox: Outbox<S>,
}

impl<S: AsyncWrite + Unpin> Coalesced<S> {
    pub(super) fn new(stream: S) -> Self {
        let (inner, outbox) = gather(stream);
        Self { inner, outbox }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalesced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.outbox.send(context);
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalesced<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, bytes));
        context.waker().wake_by_ref();
        Poll::Ready(written)
    }

    forward_ends!();
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, split};
    use tokio::task::JoinSet;
    use tokio::time::timeout;

    use super::*;
    use etcd_net::transport::{Observed, Observer};

    struct Writes(mpsc::Sender<usize>);

    impl Observer for Writes {
        fn on_read(&mut self, _bytes: usize) {}

        fn on_write(&mut self, bytes: usize) {
            self.0.send(bytes).unwrap();
        }
    }

    /// Sends three frames through a socket that holds `capacity` bytes. Like h2, the task reads before
    /// it writes.
    async fn sizes_of_writes(capacity: usize) -> Vec<usize> {
        let (near, mut far) = duplex(capacity);
        let (writes, sizes) = mpsc::channel();
        let (mut reader, mut writer) = split(Coalesced::new(Observed::new(near, Writes(writes))));
        let write = async move {
            for frame in ["head", "body", "end"] {
                writer.write_all(frame.as_bytes()).await.unwrap();
                writer.flush().await.unwrap();
            }
        };
        let mut call = JoinSet::new();
        call.spawn(async move { futures::future::join(reader.read_u8(), write).await });
        let mut received = [0; 11];
        timeout(Duration::from_secs(90), far.read_exact(&mut received)).await.unwrap().unwrap();
        assert_eq!(&received, b"headbodyend");
        far.write_u8(7).await.unwrap();
        assert_eq!(call.join_next().await.unwrap().unwrap().0.unwrap(), 7);
        sizes.try_iter().collect()
    }

    #[tokio::test]
    async fn the_frames_of_one_poll_leave_together_as_far_as_the_socket_takes_them() {
        assert_eq!(sizes_of_writes(100).await, [11]);
        assert_eq!(sizes_of_writes(5).await, [5, 5, 1]);
    }
}
