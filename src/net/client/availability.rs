//! Tracks which endpoints the gRPC proxy's clients avoid, and breaks their connections to such an
//! endpoint.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

use crate::transport::Connection;

/// The state of each endpoint, keyed by its text.
#[derive(Default)]
#[doc(hidden)]
pub struct Availability(Mutex<HashMap<String, Arc<EndpointState>>>);

#[doc(hidden)]
impl Availability {
    pub fn of(&self, endpoint: &str) -> Arc<EndpointState> {
        Arc::clone(self.0.lock().entry(endpoint.to_owned()).or_default())
    }

    pub fn forget(&self, endpoint: &str) {
        self.0.lock().remove(endpoint);
    }
}

#[derive(Default)]
#[doc(hidden)]
pub struct EndpointState {
    is_avoided: AtomicBool,
    /// Tells the endpoint's connections to close; each open one holds a receiver.
    close: watch::Sender<()>,
}

#[doc(hidden)]
impl EndpointState {
    pub fn is_in_use(&self) -> bool {
        self.close.receiver_count() > 0
    }

    /// Whether the endpoint is dialled only after all others.
    pub fn is_avoided(&self) -> bool {
        self.is_avoided.load(Ordering::Acquire)
    }

    /// Marks the endpoint as one to dial last and breaks its connections; their calls fail as if
    /// the member had crashed.
    pub fn leave(&self) {
        self.is_avoided.store(true, Ordering::Release);
        self.close.send_replace(());
    }

    /// Stops avoiding the endpoint, and returns whether it was avoided.
    pub fn restore(&self) -> bool {
        self.is_avoided.swap(false, Ordering::AcqRel)
    }

    /// Wraps a connection so that it breaks when the client abandons its endpoint.
    pub(super) fn register(&self, inner: Connection) -> Connection {
        let mut close = self.close.subscribe();
        let left = async move {
            if close.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        Box::new(Registered { inner, left: Some(left.boxed()) })
    }
}

struct Registered {
    inner: Connection,
    /// Resolves when the client abandons this connection's endpoint; `None` afterwards.
    left: Option<BoxFuture<'static, ()>>,
}

impl Registered {
    /// Runs an I/O operation. If it is pending, the task is also woken, with an error, when the
    /// client abandons the endpoint.
    fn poll<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut Connection>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if let Some(left) = &mut self.left {
            let result = operation(Pin::new(&mut self.inner), context);
            if result.is_ready() || left.poll_unpin(context).is_pending() {
                return result;
            }
            self.left = None;
        }
        let why = "the connected member cannot serve requests; a write that was sent to it may still be \
             applied";
        Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)))
    }
}

impl AsyncRead for Registered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(context, |inner, context| inner.poll_read(context, buffer))
    }
}

impl AsyncWrite for Registered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(context, |inner, context| inner.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(context, |inner, context| inner.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(context, |inner, context| inner.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(context, |inner, context| inner.poll_shutdown(context))
    }
}
