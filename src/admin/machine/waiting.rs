//! Repeats one step of a join until `--timeout`, and says what it waits for.

use std::time::{Duration, Instant};

use crate::commands::args::Args;
use crate::commands::join::TIMEOUT;
use crate::error::CommandError;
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
    pub(super) fn begin(what: &'static str, args: &Args) -> Result<Self, CommandError> {
        let timeout = args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?;
        Ok(Self { timeout, since: Instant::now(), what, last_reason: String::new() })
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
    args: &Args,
    call: impl AsyncFn() -> Result<T, IssuerError>,
) -> Result<Result<T, IssuerError>, CommandError> {
    let waits = token.prepared.is_some() || args.get(&TIMEOUT).is_some();
    let mut waiting = Waiting::begin("the issuer", args)?;
    loop {
        let response = call().await;
        let Err(IssuerError::Unreachable(reason) | IssuerError::Later(reason)) = &response else {
            return Ok(response);
        };
        if !waits || !waiting.pause(reason).await {
            return Ok(response);
        }
    }
}
