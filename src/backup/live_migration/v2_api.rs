//! Requests to API version 2 of the old cluster.

use std::fmt::Write;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, HOST};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::time::timeout;

use crate::backup::error::BackupError;
use crate::client::Client;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an endpoint may take to tell its version.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Reply {
    pub(super) status: StatusCode,
    /// `X-Etcd-Index`.
    pub(super) index: Option<i64>,
    /// Null if it is not JSON; `None` if it did not come in time.
    pub(super) body: Option<Value>,
}

/// A member that serves version 2 from a store of its own.
pub(super) struct V2Api<'a> {
    client: &'a Client,
    /// User and password for basic authentication.
    pub(super) credentials: Option<&'a (String, String)>,
}

impl<'a> V2Api<'a> {
    /// The first of the members that does; `None` if those that respond do not.
    pub(super) async fn find(members: &'a [Client]) -> Result<Option<Self>, BackupError> {
        let mut result = Err(failed("/version", "there is no endpoint"));
        for client in members {
            let api = Self { client, credentials: None };
            let is_served = timeout(PROBE_TIMEOUT, api.is_served()).await;
            match is_served.unwrap_or_else(|_| Err(failed("/version", "timeout"))) {
                Ok(true) => return Ok(Some(api)),
                Ok(false) => result = Ok(None),
                Err(error) if result.is_err() => result = Err(error),
                Err(_) => {}
            }
        }
        result
    }

    async fn is_served(&self) -> Result<bool, BackupError> {
        // Only this program and etcd from 3.6 on tell a storage version. Neither has such a store.
        if self.json("/version").await?.get("storage").is_some() {
            return Ok(false);
        }
        Ok(self.get("/v2/auth/enable").await?.status != StatusCode::NOT_FOUND)
    }

    /// The body of a response that must be a success.
    pub(super) async fn json(&self, target: &str) -> Result<Value, BackupError> {
        self.get(target).await?.success(target)
    }

    pub(super) async fn get(&self, target: &str) -> Result<Reply, BackupError> {
        self.poll(target, REQUEST_TIMEOUT).await
    }

    /// Waits at most `body_timeout` for the body, from the headers on.
    pub(super) async fn poll(
        &self,
        target: &str,
        body_timeout: Duration,
    ) -> Result<Reply, BackupError> {
        let reply = timeout(REQUEST_TIMEOUT, self.send(target, body_timeout)).await;
        reply.map_err(|_| failed(target, "timeout"))?.map_err(|why| failed(target, &why))
    }

    async fn send(&self, target: &str, body_timeout: Duration) -> Result<Reply, String> {
        let url = &self.client.endpoints().first().ok_or("there is no endpoint")?.url;
        let host = if url.scheme.is_unix() { "localhost" } else { url.authority.as_str() };
        let is_tls = url.scheme.is_tls();
        let uri = if is_tls { format!("https://{host}{target}") } else { target.to_owned() };
        let mut request = Request::get(uri).header(HOST, host);
        if let Some((user, password)) = self.credentials {
            let encoded = STANDARD.encode(format!("{user}:{password}"));
            request = request.header(AUTHORIZATION, format!("Basic {encoded}"));
        }
        let request = request.body(String::new()).map_err(|error| error.to_string())?;
        let io = TokioIo::new(self.client.connection().await?);
        // The client negotiates HTTP/2 over TLS. A connection ends when its sender is dropped.
        if is_tls {
            let handshake = http2::handshake(TokioExecutor::new(), io).await;
            let (mut sender, connection) = handshake.map_err(|error| error.to_string())?;
            let reply = async move { read(sender.send_request(request).await, body_timeout).await };
            tokio::join!(reply, connection).0
        } else {
            let handshake = http1::handshake(io).await;
            let (mut sender, connection) = handshake.map_err(|error| error.to_string())?;
            let reply = async move { read(sender.send_request(request).await, body_timeout).await };
            tokio::join!(reply, connection).0
        }
    }
}

async fn read(
    response: hyper::Result<Response<Incoming>>,
    body_timeout: Duration,
) -> Result<Reply, String> {
    let (head, body) = response.map_err(|error| error.to_string())?.into_parts();
    let index = head.headers.get("x-etcd-index").and_then(|it| it.to_str().ok()?.parse().ok());
    let body = timeout(body_timeout, to_bytes(Body::new(body), usize::MAX)).await.ok();
    let body = body.transpose().map_err(|error| error.to_string())?;
    let body = body.map(|bytes| serde_json::from_slice(&bytes).unwrap_or_default());
    Ok(Reply { status: head.status, index, body })
}

impl Reply {
    /// etcd's number for an error.
    pub(super) fn error_code(&self) -> Option<u64> {
        self.body.as_ref()?["errorCode"].as_u64()
    }

    /// The body, if this is a success with JSON.
    pub(super) fn success(self, target: &str) -> Result<Value, BackupError> {
        match self.body {
            Some(body) if self.status.is_success() && body.is_object() => Ok(body),
            _ if self.status == StatusCode::UNAUTHORIZED => Err(BackupError::V2Unauthorized),
            _ => Err(failed(target, &format!("unexpected response with status {}", self.status))),
        }
    }
}

pub(super) fn failed(target: &str, why: &str) -> BackupError {
    BackupError::V2Request { target: target.to_owned(), why: why.to_owned() }
}

/// A node's path as part of a URL.
pub(super) fn escape(path: &str) -> String {
    path.bytes().fold(String::new(), |mut text, byte| {
        if byte.is_ascii_alphanumeric() || b"/_-.".contains(&byte) {
            text.push(byte.into());
        } else {
            // Writing to a string does not fail.
            let _ = write!(text, "%{byte:02X}");
        }
        text
    })
}
