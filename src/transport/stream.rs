//! One connection's bytes: TCP or Unix socket, plain or encrypted, with the first bytes put back
//! after they were looked at.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::forward::forward_writes;

/// Any two-way byte stream. One virtual call per read or write is nothing beside the system call,
/// and the protocol code above is compiled once instead of once per kind of socket.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

/// A socket or an encrypted stream over one.
pub(super) type Stream = Box<dyn Duplex>;

/// A byte stream that first hands out what was already read from it.
#[derive(Debug)]
pub(super) struct Prefixed<S> {
    prefix: Bytes,
    inner: S,
}

impl<S: AsyncRead + Unpin> Prefixed<S> {
    /// Reads the first `least` bytes or more and keeps them to be read again; fewer at end of file.
    /// `enough` may end the reading earlier.
    pub(super) async fn sniff(
        mut inner: S,
        least: usize,
        enough: impl Fn(&[u8]) -> bool,
    ) -> io::Result<Self> {
        let mut seen = Vec::with_capacity(least.clamp(64, 2048));
        while seen.len() < least && !enough(&seen) {
            if inner.read_buf(&mut seen).await? == 0 {
                break;
            }
        }
        Ok(Self { prefix: Bytes::from(seen), inner })
    }

    /// Puts other bytes in the place of some that were put back.
    pub(super) fn put(&mut self, at: usize, bytes: &[u8]) {
        let mut prefix = Vec::from(std::mem::take(&mut self.prefix));
        if let Some(place) = prefix.get_mut(at..at + bytes.len()) {
            place.copy_from_slice(bytes);
        }
        self.prefix = prefix.into();
    }

    /// The bytes put back.
    pub(super) fn first_bytes(&self) -> &[u8] {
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
            // Frees the buffer: the connection may live for months.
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
    async fn what_was_looked_at_is_read_again() {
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
    async fn sniffing_ends_early_when_told_and_at_end_of_file() {
        let (mut far, near) = tokio::io::duplex(64);
        far.write_all(&[0x16]).await.unwrap();
        let stream = Prefixed::sniff(near, 4, |seen| seen == [0x16]).await.unwrap();
        assert_eq!(stream.first_bytes(), [0x16]);
        let (far, near) = tokio::io::duplex(64);
        drop(far);
        assert!(Prefixed::sniff(near, 4, |_| false).await.unwrap().first_bytes().is_empty());
    }
}
