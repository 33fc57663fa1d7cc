//! Repeats one step of a join until `--timeout`, and says what it waits for.

use std::time::{Duration, Instant};

use etcd_pki::issuer::{IssuerError, Token};

/// For each step: reaching the issuer, the admission, and the promotion.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5 * 60);
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Waiting {
    pub(super) timeout: Duration,
    since: Instant,
    what: &'static str,
    last_reason: String,
}

impl Waiting {
    /// `what` continues "waiting for".
    pub(super) fn begin(what: &'static str, timeout: Option<Duration>) -> Self {
        let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT);
        Self { timeout, since: Instant::now(), what, last_reason: String::new() }
    }

    /// Pauses before another attempt; `false` once the time is up.
    pub(super) async fn pause(&mut self, reason: &str) -> bool {
        if self.since.elapsed() >= self.timeout {
            return false;
        }
        if reason != self.last_reason {
            eprintln!("waiting for {}: {reason}", self.what);
            reason.clone_into(&mut self.last_reason);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        true
    }
}

/// Calls the issuer until it decides. With an ordinary token and no `--timeout` there is one attempt,
/// so that a person at a terminal learns of a closed port at once.
pub(super) async fn call_issuer<T>(
    token: &Token,
    timeout: Option<Duration>,
    call: impl AsyncFn() -> Result<T, IssuerError>,
) -> Result<T, IssuerError> {
    let waits = token.prepared.is_some() || timeout.is_some();
    let mut waiting = Waiting::begin("the issuer", timeout);
    loop {
        let response = call().await;
        let Err(IssuerError::Unreachable(reason) | IssuerError::Later(reason)) = &response else {
            return response;
        };
        if !waits || !waiting.pause(reason).await {
            return response;
        }
    }
}
