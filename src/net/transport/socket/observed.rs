//! A stream that reports its reads and writes, and changes neither.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::forward::forward_ends;

/// Is called for each completed operation of an [`Observed`] stream, and is dropped with it.
pub trait Observer: Unpin {
    /// `bytes` is 0 at the end of the stream.
    fn on_read(&mut self, bytes: usize);

    /// Is called with the bytes of each read, before [`Self::on_read`].
    fn on_data(&mut self, _data: &[u8]) {}

    fn on_read_error(&mut self, _error: &io::Error) {}

    fn on_write(&mut self, _bytes: usize) {}
}

pub struct Observed<S, O> {
    inner: S,
    observer: O,
}

impl<S, O> Observed<S, O> {
    pub fn new(inner: S, observer: O) -> Self {
        Self { inner, observer }
    }
}

impl<S: AsyncRead + Unpin, O: Observer> AsyncRead for Observed<S, O> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.inner).poll_read(context, buffer));
        match &read {
            Ok(()) => {
                let data = buffer.filled().get(before..).unwrap_or_default();
                self.observer.on_data(data);
                self.observer.on_read(data.len());
            }
            Err(error) => self.observer.on_read_error(error),
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin, O: Observer> AsyncWrite for Observed<S, O> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, bytes))?;
        self.observer.on_write(written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write_vectored(context, slices))?;
        self.observer.on_write(written);
        Poll::Ready(Ok(written))
    }

    forward_ends!();
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[derive(Default)]
    struct Sizes {
        read: Vec<usize>,
        written: Vec<usize>,
    }

    impl Observer for Sizes {
        fn on_read(&mut self, bytes: usize) {
            self.read.push(bytes);
        }

        fn on_write(&mut self, bytes: usize) {
            self.written.push(bytes);
        }
    }

    #[tokio::test]
    async fn only_transferred_bytes_count_and_a_vectored_write_stays_one_write() {
        let (near, mut far) = duplex(6);
        let mut stream = Observed::new(near, Sizes::default());
        assert!(stream.is_write_vectored());
        let slices = [IoSlice::new(b"ab"), IoSlice::new(b"cd")];
        assert_eq!(stream.write_vectored(&slices).await.unwrap(), 4);
        assert_eq!(stream.write(b"efgh").await.unwrap(), 2);
        far.write_all(b"xyz").await.unwrap();
        drop(far);
        assert!(stream.write(b"i").await.is_err());
        assert!(stream.read_exact(&mut [0; 8]).await.is_err());
        assert_eq!(stream.observer.written, [4, 2]);
        assert_eq!(stream.observer.read, [3, 0]);
    }
}
