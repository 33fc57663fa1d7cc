//! HTTP requests to the old cluster's v2 API.

use std::time::Duration;

use http::StatusCode;
use serde_json::Value;
use tokio::time::timeout;
use tonic::Status;

use super::FollowError;
use etcd_net::client::{Client, v2};
use etcd_net::transport::http_client;
use etcd_snapshot::SnapshotError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for detecting whether an endpoint serves the v2 API.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Reply {
    pub(super) status: StatusCode,
    /// The value of the `X-Etcd-Index` header.
    pub(super) index: Option<i64>,
    /// The v2 response's JSON body: null if it is not JSON, `None` if reading it timed out.
    pub(super) body: Option<Value>,
}

/// A Go etcd member that serves the v2 API from a separate v2 store.
pub(super) struct V2Api<'a> {
    client: &'a Client,
    /// User and password for basic authentication.
    pub(super) credentials: Option<&'a (String, String)>,
}

impl<'a> V2Api<'a> {
    /// Finds the first member that serves a v2 store; `None` if the reachable ones do not.
    pub(super) async fn find(members: &'a [Client]) -> Result<Option<Self>, FollowError> {
        let mut result = Err(failed("/version", "there is no endpoint"));
        for client in members {
            let api = Self { client, credentials: None };
            let is_served = timeout(PROBE_TIMEOUT, api.is_served()).await;
            match is_served.unwrap_or_else(|_| Err(unavailable("/version", "timeout"))) {
                Ok(true) => return Ok(Some(api)),
                Ok(false) => result = Ok(None),
                Err(error) if result.is_err() => result = Err(error),
                Err(_) => {}
            }
        }
        result
    }

    async fn is_served(&self) -> Result<bool, FollowError> {
        // Only this program and etcd 3.6 or later report a storage version, and neither has a v2
        // store.
        if self.json("/version").await?.get("storage").is_some() {
            return Ok(false);
        }
        Ok(self.get("/v2/auth/enable").await?.status != StatusCode::NOT_FOUND)
    }

    /// Sends a GET and returns its JSON body; fails unless the status is a success.
    pub(super) async fn json(&self, target: &str) -> Result<Value, FollowError> {
        self.get(target).await?.success(target)
    }

    pub(super) async fn get(&self, target: &str) -> Result<Reply, FollowError> {
        self.poll(target, REQUEST_TIMEOUT).await
    }

    /// Sends a GET, and waits at most `body_timeout` for the body after the headers.
    pub(super) async fn poll(
        &self,
        target: &str,
        body_timeout: Duration,
    ) -> Result<Reply, FollowError> {
        let reply = timeout(REQUEST_TIMEOUT, self.send(target, body_timeout)).await;
        reply.map_err(|_| unavailable(target, "timeout"))?.map_err(|why| unavailable(target, &why))
    }

    async fn send(&self, target: &str, body_timeout: Duration) -> Result<Reply, String> {
        let request = v2::request(self.client.get_request(target)?, self.credentials, None)?;
        let response = http_client::send(self.client.connection().await?, request).await?;
        let status = response.status();
        let index = v2::index(response.headers());
        let body = timeout(body_timeout, http_client::read_body(response, usize::MAX)).await;
        let body = body.ok().transpose()?;
        let body = body.map(|body| serde_json::from_slice(body.body()).unwrap_or_default());
        Ok(Reply { status, index, body })
    }
}

impl Reply {
    pub(super) fn error_code(&self) -> Option<u64> {
        self.body.as_ref()?["errorCode"].as_u64()
    }

    /// The body of a successful JSON response; an error for any other response.
    pub(super) fn success(self, target: &str) -> Result<Value, FollowError> {
        match self.body {
            Some(body) if self.status.is_success() && body.is_object() => Ok(body),
            _ if self.status == StatusCode::UNAUTHORIZED => Err(FollowError::V2Unauthorized),
            None => Err(unavailable(target, "timeout")),
            _ if self.status.is_server_error() => {
                Err(unavailable(target, &format!("status {}", self.status)))
            }
            _ => Err(failed(target, &format!("unexpected response with status {}", self.status))),
        }
    }
}

pub(super) fn failed(target: &str, why: &str) -> FollowError {
    FollowError::V2Request(format!("GET {target}: {why}"))
}

/// A failure that may pass, and is retried like that of an RPC.
pub(super) fn unavailable(target: &str, why: &str) -> FollowError {
    let status = Box::new(Status::unavailable(format!("GET {target}: {why}")));
    SnapshotError::Rpc { what: "read API version 2", status }.into()
}
