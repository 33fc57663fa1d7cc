//! HTTP requests other than gRPC: one request on a connection of its own, through hyper.
//!
//! No task is spawned for HTTP/1.1. Whoever waits for the response or reads its body drives the
//! connection, and dropping either closes it. Errors are texts for the operator.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Fuse};
use http::{Request, Response, Version};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::BoxError;
use super::Connection;
use super::tls::handshake_errors;

/// The largest body that [`fetch`] accepts. Member lists and discovery directories are far smaller.
const MAX_BODY_BYTES: usize = 1 << 20;

/// A streaming response body that owns and drives its connection.
pub struct ResponseBody {
    body: Incoming,
    /// Drives the connection; its errors are dropped, as hyper reports them through the body too.
    connection: Fuse<BoxFuture<'static, ()>>,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let _ = self.connection.poll_unpin(context);
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Sends a request and returns as soon as the response headers have arrived. The protocol is
/// HTTP/2 if the request has that version, and HTTP/1.1 otherwise.
pub async fn send<B>(
    connection: Connection,
    request: Request<B>,
) -> Result<Response<ResponseBody>, String>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<BoxError>,
{
    let io = TokioIo::new(connection);
    let (response, connection) = if request.version() == Version::HTTP_2 {
        let handshake = http2::handshake(TokioExecutor::new(), io).await;
        let (mut sender, connection) = handshake.map_err(|error| describe(&error))?;
        (async move { sender.send_request(request).await }.boxed(), connection.map(drop).boxed())
    } else {
        let handshake = http1::handshake(io).await;
        let (mut sender, connection) = handshake.map_err(|error| describe(&error))?;
        let connection = connection.map(drop).boxed();
        (async move { sender.send_request(request).await }.boxed(), connection)
    };
    let mut response = response;
    let mut connection = connection.fuse();
    let response = poll_fn(|context| {
        let _ = connection.poll_unpin(context);
        response.poll_unpin(context)
    });
    let response = response.await.map_err(|error| describe(&error))?;
    Ok(response.map(|body| ResponseBody { body, connection }))
}

/// Reads a response to its end; fails if the body exceeds `max_bytes`.
pub async fn read_body(
    response: Response<ResponseBody>,
    max_bytes: usize,
) -> Result<Response<Vec<u8>>, String> {
    let (head, body) = response.into_parts();
    let mut body = pin!(body);
    let mut bytes = Vec::new();
    while let Some(frame) = poll_fn(|context| body.as_mut().poll_frame(context)).await {
        if let Ok(chunk) = frame.map_err(|error| describe(&error))?.into_data() {
            bytes.extend_from_slice(&chunk);
        }
        if bytes.len() > max_bytes {
            return Err(format!("the response is longer than {max_bytes} bytes"));
        }
    }
    Ok(Response::from_parts(head, bytes))
}

/// Sends a request and reads the whole response, up to `MAX_BODY_BYTES`.
pub async fn fetch<B>(
    connection: Connection,
    request: Request<B>,
) -> Result<Response<Vec<u8>>, String>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<BoxError>,
{
    read_body(send(connection, request).await?, MAX_BODY_BYTES).await
}

/// Limits a whole exchange, from dialling to the last byte. Only long polls pass `None`.
pub async fn with_timeout<T>(
    timeout: Option<Duration>,
    exchange: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let Some(timeout) = timeout else { return exchange.await };
    let result = tokio::time::timeout(timeout, exchange).await;
    result.unwrap_or_else(|_| Err(format!("no response within {timeout:?}")))
}

/// hyper's own error text leaves out the cause, such as a TLS alert.
fn describe(error: &hyper::Error) -> String {
    let Some(cause) = std::error::Error::source(error) else { return error.to_string() };
    let cause = cause.downcast_ref().map_or_else(|| cause.to_string(), handshake_errors::describe);
    format!("{error}: {cause}")
}
