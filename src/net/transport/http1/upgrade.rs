//! Protocol upgrades of HTTP/1.1 connections (RFC 9110, section 7.8), used for WebSockets.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use http::Request;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

use crate::transport::socket::stream::Duplex;
use etcd_base::tasks::Stop;

/// Lets a handler take over its connection after an upgrade. Every HTTP/1.1 request has it in its
/// extensions.
///
/// The new protocol runs in the connection's task, so shutdown and revocation end it as well.
#[derive(Clone)]
pub struct Takeover {
    next: Arc<Mutex<Option<BoxFuture<'static, ()>>>>,
    stop: Stop,
}

impl Takeover {
    pub(crate) fn new(stop: Stop) -> Self {
        Self { next: Arc::default(), stop }
    }

    /// Runs `talk` on the connection after the response, which must be `101 Switching Protocols`.
    /// When the server stops, `talk` has only the drain timeout to finish.
    pub fn plan<B, F>(
        &self,
        request: &mut Request<B>,
        talk: impl FnOnce(Box<dyn Duplex>, Stop) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send,
    {
        let upgrade = hyper::upgrade::on(request);
        let stop = self.stop.clone();
        *self.next.lock() = Some(Box::pin(async move {
            if let Ok(stream) = upgrade.await {
                talk(Box::new(TokioIo::new(stream)), stop).await;
            }
        }));
    }
}

/// A future that drives an HTTP/1.1 connection and then the protocol it was upgraded to.
pub(crate) struct Upgradable<C> {
    pub(crate) connection: Pin<Box<C>>,
    takeover: Takeover,
    next: Option<BoxFuture<'static, ()>>,
}

impl<C> Upgradable<C> {
    pub(crate) fn new(connection: C, takeover: Takeover) -> Self {
        Self { connection: Box::pin(connection), takeover, next: None }
    }
}

impl<C: Future<Output = hyper::Result<()>>> Future for Upgradable<C> {
    type Output = hyper::Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        if self.next.is_none() {
            ready!(self.connection.as_mut().poll(context))?;
            let planned = self.takeover.next.lock().take();
            self.next = planned;
        }
        match &mut self.next {
            Some(next) => next.as_mut().poll(context).map(Ok),
            None => Poll::Ready(Ok(())),
        }
    }
}
