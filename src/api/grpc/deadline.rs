//! The deadline of a call, from its `grpc-timeout` header.

use std::time::Duration;

use http::{HeaderMap, HeaderName};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

use crate::errors;

// A `&str` header name would be validated and lowercased on every lookup.
static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline(Option<Instant>);

pub(super) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get(&TIMEOUT) else { return Ok(None) };
    let malformed = || errors::malformed_timeout(&String::from_utf8_lossy(value.as_bytes()));
    value.to_str().ok().and_then(parse_timeout).map(Some).ok_or_else(malformed)
}

impl Deadline {
    /// The deadline of a gRPC call that has just arrived with this `grpc-timeout`.
    pub(crate) fn after(timeout: Option<Duration>) -> Self {
        Self(timeout.and_then(|timeout| Instant::now().checked_add(timeout)))
    }

    /// Fails if the deadline has passed. Called before any write, because tokio's timers fire only
    /// at the next millisecond.
    pub fn check(self) -> Result<(), Status> {
        match self.0 {
            Some(end) if end <= Instant::now() => Err(errors::deadline_exceeded()),
            _ => Ok(()),
        }
    }

    /// Resolves to the client's error when the deadline passes.
    pub async fn passed(self) -> Status {
        match self.0 {
            Some(end) => sleep_until(end).await,
            None => std::future::pending().await,
        }
        errors::deadline_exceeded()
    }

    /// Cancels `work` at the deadline. It is taken by reference because a future that is moved into
    /// an async fn occupies its size twice.
    pub(super) async fn limit<T>(
        self,
        work: std::pin::Pin<&mut (dyn Future<Output = Result<T, Status>> + Send + '_)>,
    ) -> Result<T, Status> {
        let Some(end) = self.0 else { return work.await };
        timeout_at(end, work).await.unwrap_or_else(|_| Err(errors::deadline_exceeded()))
    }

    pub(super) fn remaining(self) -> Option<Duration> {
        self.0.map(|end| end.saturating_duration_since(Instant::now()))
    }

    pub fn is_set(self) -> bool {
        self.0.is_some()
    }
}

/// Parses `grpc-timeout`: up to eight digits and a unit, as in gRPC's `PROTOCOL-HTTP2.md`.
pub(crate) fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let plain = digits.len() <= 8 && digits.bytes().all(|byte| byte.is_ascii_digit());
    let number: u64 = digits.parse().ok().filter(|_| plain)?;
    match unit {
        "H" => Some(Duration::from_secs(number * 3600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_as_the_protocol_has_them() {
        assert_eq!(parse_timeout("5S"), Some(Duration::from_secs(5)));
        assert_eq!(parse_timeout("99999999m"), Some(Duration::from_millis(99_999_999)));
        assert_eq!(parse_timeout("1H"), Some(Duration::from_secs(3600)));
        for wrong in ["", "S", "5", "5s", "-5S", "123456789S", "5é"] {
            assert_eq!(parse_timeout(wrong), None, "{wrong}");
        }
    }
}
