//! What servers tell over HTTP, beside gRPC.

use std::pin::Pin;

use hyper::body::{Body, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::Client;
use crate::transport::Connection;

/// Metrics, the longest of them, are some hundred kilobytes.
const MOST_BYTES: usize = 16 << 20;

impl Client {
    /// The text that an endpoint has under a path.
    ///
    /// # Errors
    /// Why there is none.
    pub async fn page(&self, path: &str) -> Result<String, String> {
        let endpoint = self.endpoints().first().ok_or("there is no endpoint")?;
        let (tls, authority) = (endpoint.url.scheme.is_tls(), endpoint.url.authority.as_str());
        let uri = if tls { format!("https://{authority}{path}") } else { path.to_owned() };
        let request = Request::get(uri).header("host", authority).body(String::new());
        let request = request.map_err(|error| error.to_string())?;
        let connection = self.connection().await?;
        if tls { by_http2(connection, request).await } else { by_http1(connection, request).await }
    }
}

/// Encrypted connections are made for this. Asking drops its half in the end, which lets the connection end as well.
async fn by_http2(connection: Connection, request: Request<String>) -> Result<String, String> {
    let shaken = http2::handshake(TokioExecutor::new(), TokioIo::new(connection)).await;
    let (mut sender, connection) = shaken.map_err(|error| error.to_string())?;
    let asking = async move { read(sender.send_request(request).await, MOST_BYTES).await };
    text(&tokio::join!(asking, connection).0?)
}

/// Plaintext ones serve this alone.
async fn by_http1(connection: Connection, request: Request<String>) -> Result<String, String> {
    text(&request_http1(connection, request, MOST_BYTES, || {}).await?)
}

/// Sends one request over HTTP/1.1 and reads the whole response. `on_headers` is called before its body is read.
///
/// # Errors
/// The connection failed, or the body has more than `max_bytes`.
pub(crate) async fn request_http1(
    connection: Connection,
    request: Request<String>,
    max_bytes: usize,
    on_headers: impl FnOnce(),
) -> Result<Response<Vec<u8>>, String> {
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(connection)).await.map_err(|error| describe(&error))?;
    let exchange = async move {
        let response = sender.send_request(request).await;
        on_headers();
        read(response, max_bytes).await
    };
    tokio::join!(exchange, connection).0
}

async fn read(
    response: hyper::Result<Response<Incoming>>,
    max_bytes: usize,
) -> Result<Response<Vec<u8>>, String> {
    let (head, mut body) = response.map_err(|error| describe(&error))?.into_parts();
    let mut bytes = Vec::new();
    while let Some(frame) =
        std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
    {
        if let Ok(chunk) = frame.map_err(|error| describe(&error))?.into_data() {
            bytes.extend_from_slice(&chunk);
        }
        if bytes.len() > max_bytes {
            return Err(format!("the response is longer than {max_bytes} bytes"));
        }
    }
    Ok(Response::from_parts(head, bytes))
}

fn text(response: &Response<Vec<u8>>) -> Result<String, String> {
    if !response.status().is_success() {
        return Err(format!("the answer was {}", response.status()));
    }
    Ok(String::from_utf8_lossy(response.body()).into_owned())
}

/// hyper's own text leaves out the cause, such as a TLS alert.
fn describe(error: &hyper::Error) -> String {
    std::error::Error::source(error)
        .map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}
