//! Ends requests whose client stops sending in the middle.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::{Sleep, sleep};
use tonic::Status;

use super::errors;

/// Measures how long a client that owes more request data has sent nothing.
pub(super) struct StallTimer {
    timeout: Duration,
    /// The stall timer, created only when a read blocks; most requests arrive complete.
    timer: Option<Pin<Box<Sleep>>>,
}

impl StallTimer {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, timer: None }
    }

    /// Restarts the stall timeout after request data has arrived.
    pub(super) fn reset(&mut self) {
        self.timer = None;
    }

    /// Resolves to the error for a stalled request once the timeout has passed.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(self.timeout)));
        timer.as_mut().poll(context).map(|()| errors::request_never_ends(self.timeout))
    }
}

/// The body of an HTTP request, which fails when it stalls.
pub(super) struct TimedBody<B> {
    body: B,
    stall: StallTimer,
}

impl<B> TimedBody<B> {
    pub(super) fn new(body: B, timeout: Duration) -> Self {
        Self { body, stall: StallTimer::new(timeout) }
    }
}

impl<B> Body for TimedBody<B>
where
    B: Body<Data = Bytes, Error: Into<axum::BoxError>> + Unpin,
{
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            return self.stall.poll(context).map(|status| Some(Err(status.into())));
        };
        self.stall.reset();
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    #[tokio::test]
    async fn a_body_fails_when_nothing_more_comes() {
        let first = stream::iter([std::io::Result::Ok(Frame::data(Bytes::from("value=")))]);
        let body = StreamBody::new(first.chain(stream::pending()));
        let mut body = TimedBody::new(body, Duration::from_millis(1));
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "value=");
        let error = body.frame().await.unwrap().unwrap_err();
        assert!(error.to_string().contains("the request did not end"), "{error}");
    }
}
