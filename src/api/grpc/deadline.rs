//! When a client gives up.

use std::time::Duration;

use http::{HeaderMap, HeaderName};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

use super::metadata::parse_timeout;
use crate::api::status;

// As a text, it would be checked and put into lower case at every call.
static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// The end of a call's `grpc-timeout`, if it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline(Option<Instant>);

/// The `grpc-timeout` of a call.
///
/// # Errors
/// If it is malformed.
pub(super) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get(&TIMEOUT) else { return Ok(None) };
    let malformed = || status::malformed_timeout(&String::from_utf8_lossy(value.as_bytes()));
    value.to_str().ok().and_then(parse_timeout).map(Some).ok_or_else(malformed)
}

impl Deadline {
    /// Of a call that has just arrived.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        Self(timeout(headers).ok().flatten().and_then(|limit| Instant::now().checked_add(limit)))
    }

    /// To be asked before anything is changed: timers only fire at the next millisecond.
    ///
    /// # Errors
    /// If it has passed.
    pub(crate) fn check(self) -> Result<(), Status> {
        match self.0 {
            Some(end) if end <= Instant::now() => Err(status::deadline_exceeded()),
            _ => Ok(()),
        }
    }

    /// Resolves when it passes.
    pub(crate) async fn passed(self) -> Status {
        match self.0 {
            Some(end) => sleep_until(end).await,
            None => std::future::pending().await,
        }
        status::deadline_exceeded()
    }

    /// Gives up `work` when it passes. By reference, because a future that is moved in takes its room twice.
    pub(super) async fn limit<T>(
        self,
        work: std::pin::Pin<&mut impl Future<Output = Result<T, Status>>>,
    ) -> Result<T, Status> {
        let Some(end) = self.0 else { return work.await };
        timeout_at(end, work).await.unwrap_or_else(|_| Err(status::deadline_exceeded()))
    }

    /// Whether the call has one.
    pub(crate) fn is_set(self) -> bool {
        self.0.is_some()
    }
}
