//! Charges the bytes of incomplete WebSocket messages to their connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use etcd_net::transport::{Account, Charge, Full, Refusal, forward_writes};

/// The smallest header of a masked client frame (RFC 6455, section 5.2).
const FRAME_BYTES: usize = 6;

/// A stream that charges the connection's memory account for the bytes read from it.
pub(super) struct ChargedStream<S> {
    inner: S,
    held: Held,
}

/// The memory charge for bytes that were read and not yet consumed.
#[derive(Clone)]
pub(super) struct Held(Arc<Mutex<Charge>>);

impl Held {
    /// Releases the memory charged for a WebSocket frame with a payload of `content` bytes.
    pub(super) fn release(&self, content: usize) {
        let mut charge = self.0.lock();
        let left = charge.bytes().saturating_sub(FRAME_BYTES + content);
        // Reducing the memory charged to a connection cannot fail.
        let _ = charge.resize(left);
    }

    pub(super) fn release_all(&self) {
        let _ = self.0.lock().resize(0);
    }
}

impl<S> ChargedStream<S> {
    pub(super) fn of(inner: S, account: &Account) -> Result<(Self, Held), Full> {
        let held = Held(Arc::new(Mutex::new(account.charge(0)?)));
        Ok((Self { inner, held: held.clone() }, held))
    }

    pub(super) fn into_inner(self) -> S {
        self.inner
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ChargedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        let mut charge = self.held.0.lock();
        let bytes = charge.bytes() + buffer.filled().len() - before;
        let charged = charge.resize(bytes).inspect_err(|full| Refusal::Memory.report(full));
        Poll::Ready(charged.map_err(io::Error::other))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ChargedStream<S> {
    forward_writes!();
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn a_message_that_never_ends_is_charged_until_there_is_no_room() {
        let account = Account::with_room(100);
        let (mut stream, held) =
            ChargedStream::of(tokio::io::repeat(1).take(1000), &account).unwrap();
        let mut bytes = [0; 60];
        stream.read_exact(&mut bytes).await.unwrap();
        assert_eq!(account.held(), 60);
        held.release(24);
        assert_eq!(account.held(), 30);
        stream.read_exact(&mut bytes).await.unwrap();
        assert!(stream.read_exact(&mut bytes).await.is_err());
        held.release_all();
        assert_eq!(account.held(), 0);
    }
}
