//! The byte stream of a connection (TCP or Unix, plaintext or TLS), and peeking at its first bytes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::forward::forward_writes;

/// Any two-way byte stream. A virtual call per read or write is negligible beside the system call,
/// and the protocol code is compiled once instead of once per socket type.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

pub(crate) type Stream = Box<dyn Duplex>;

/// A stream that replays the bytes which were peeked from it before it reads on.
#[derive(Debug)]
pub(crate) struct Prefixed<S> {
    prefix: Bytes,
    inner: S,
}

impl<S: AsyncRead + Unpin> Prefixed<S> {
    /// Peeks until there are at least `least` bytes, `enough` returns true, or the stream ends.
    pub(crate) async fn sniff(
        mut inner: S,
        least: usize,
        enough: impl Fn(&[u8]) -> bool,
    ) -> io::Result<Self> {
        let mut bytes_read = Vec::with_capacity(least.clamp(64, 2048));
        while bytes_read.len() < least && !enough(&bytes_read) {
            if inner.read_buf(&mut bytes_read).await? == 0 {
                break;
            }
        }
        Ok(Self { prefix: Bytes::from(bytes_read), inner })
    }

    /// Overwrites peeked bytes at offset `at`.
    pub(crate) fn put(&mut self, at: usize, bytes: &[u8]) {
        let mut prefix = Vec::from(std::mem::take(&mut self.prefix));
        if let Some(target) = prefix.get_mut(at..at + bytes.len()) {
            target.copy_from_slice(bytes);
        }
        self.prefix = prefix.into();
    }

    /// The peeked bytes that have not been read yet.
    pub(crate) fn first_bytes(&self) -> &[u8] {
        &self.prefix
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Prefixed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            return Pin::new(&mut self.inner).poll_read(context, buffer);
        }
        let count = self.prefix.len().min(buffer.remaining());
        buffer.put_slice(&self.prefix.split_to(count));
        if self.prefix.is_empty() {
            // Free the buffer of peeked bytes, since the connection may live for months.
            self.prefix = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Prefixed<S> {
    forward_writes!();
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn sniffed_bytes_are_read_again() {
        let (mut far, near) = tokio::io::duplex(64);
        far.write_all(b"PRI * HT").await.unwrap();
        let mut stream = Prefixed::sniff(near, 4, |_| false).await.unwrap();
        assert!(stream.first_bytes().starts_with(b"PRI "));
        far.write_all(b"TP/2.0").await.unwrap();
        drop(far);
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "PRI * HTTP/2.0");
    }

    #[tokio::test]
    async fn sniffing_stops_on_the_predicate_and_at_eof() {
        let (mut far, near) = tokio::io::duplex(64);
        far.write_all(&[0x16]).await.unwrap();
        let stream = Prefixed::sniff(near, 4, |bytes_read| bytes_read == [0x16]).await.unwrap();
        assert_eq!(stream.first_bytes(), [0x16]);
        let (far, near) = tokio::io::duplex(64);
        drop(far);
        assert!(Prefixed::sniff(near, 4, |_| false).await.unwrap().first_bytes().is_empty());
    }
}
