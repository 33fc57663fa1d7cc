//! A request between its arrival and its result.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::AuditLog;
use super::entry::{Entry, Kind};
use super::queue::Priority;
use etcd_base::telemetry::metrics::IntCounter;
use etcd_base::types::phrase::Phrase;

/// How long a request waits for its line. Shorter than the usual client timeout, so that the client
/// receives the reason.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a health check, which makes several requests within that timeout.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// In the refusing mode, a request's line was not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unrecorded {
    #[error("{}; the request was not executed", Phrase::AuditLog)]
    Refused,
    #[error("{}; the request may have been executed", Phrase::AuditLog)]
    Withheld,
}

/// The entry of a request in progress. Dropped without a result, it is recorded as cancelled.
pub struct Pending {
    pub entry: Entry,
    /// Whether this is a read that is answered even if its line cannot be stored.
    pub is_health_check: bool,
    log: AuditLog,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Arrived,
    /// The line that announces the request is queued.
    Announced,
    Refused,
    Ended,
}

/// In the refusing mode, the line that a response must wait for.
#[must_use]
pub struct Receipt {
    stored: oneshot::Receiver<()>,
    /// `None` for a health check.
    error: Option<Unrecorded>,
    refused: IntCounter,
}

impl Receipt {
    pub async fn stored(self) -> Result<(), Unrecorded> {
        let Some(error) = self.error else {
            let _answered_anyway = timeout(HEALTH_CHECK_TIMEOUT, self.stored).await;
            return Ok(());
        };
        let stored = timeout(STORE_TIMEOUT, self.stored).await;
        if stored.is_ok_and(|stored| stored.is_ok()) {
            return Ok(());
        }
        self.refused.inc();
        Err(error)
    }
}

impl Pending {
    pub fn new(log: AuditLog, entry: Entry) -> Self {
        Self { entry, is_health_check: false, log, stage: Stage::Arrived }
    }

    pub fn refuses(&self) -> bool {
        self.log.refuses()
    }

    pub fn has_ended(&self) -> bool {
        self.stage == Stage::Ended
    }

    /// Call before the request is executed. In the refusing mode it fails while the output does,
    /// and it announces a request that changes something in a line of its own and waits for that.
    pub async fn begin(&mut self) -> Result<(), Unrecorded> {
        if !self.refuses() || self.is_health_check || !self.log.selects(&self.entry) {
            return Ok(());
        }
        let inner = &self.log.inner;
        if !inner.queue.is_available() {
            self.stage = Stage::Refused;
            inner.refused.inc();
            return Err(Unrecorded::Refused);
        }
        if self.entry.kind == Kind::Read {
            return Ok(());
        }
        self.entry.number("request", inner.queue.next_request());
        self.stage = Stage::Announced;
        let stored = self.push("Started", Priority::Kept, Unrecorded::Refused).stored().await;
        stored.inspect_err(|_| self.stage = Stage::Refused)
    }

    /// Records the result, once. The response may leave when the receipt, if any, is stored.
    pub fn end(&mut self, result: &str) -> Option<Receipt> {
        let stage = std::mem::replace(&mut self.stage, Stage::Ended);
        match stage {
            Stage::Ended => None,
            Stage::Announced => Some(self.push(result, Priority::Kept, Unrecorded::Withheld)),
            Stage::Arrived if self.refuses() && self.log.selects(&self.entry) => {
                // A write may have been executed under a policy that did not select it yet.
                let is_read = self.entry.kind == Kind::Read;
                let error = if is_read { Unrecorded::Refused } else { Unrecorded::Withheld };
                Some(self.push(result, Priority::Droppable, error))
            }
            Stage::Arrived | Stage::Refused => {
                self.log.record(&self.entry, result);
                None
            }
        }
    }

    /// Records the result, and waits until the response may leave.
    pub async fn finish(&mut self, result: &str) -> Result<(), Unrecorded> {
        match self.end(result) {
            Some(receipt) => receipt.stored().await,
            None => Ok(()),
        }
    }

    /// Records nothing: the request has other lines.
    pub fn discard(&mut self) {
        self.stage = Stage::Ended;
    }

    fn push(&self, result: &str, priority: Priority, error: Unrecorded) -> Receipt {
        let (waiter, stored) = oneshot::channel();
        let inner = &self.log.inner;
        inner.queue.push(&self.entry.render(result), priority, Some(waiter));
        let error = (!self.is_health_check).then_some(error);
        Receipt { stored, error, refused: inner.refused.clone() }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        // Nobody is left to wait for the line.
        let _unheeded = self.end("Canceled");
    }
}
