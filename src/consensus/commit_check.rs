//! Finds out for health checks whether a write can commit.
//!
//! A linearizable read does not tell: members confirm their leader without touching the disk, also when theirs hangs or
//! their log lags far behind. Only an entry that commits does.

use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use super::error::ProposeError;
use super::node::Node;
use crate::proto::etcdserverpb::AlarmRequest;
use crate::proto::internal::request::Op;

/// How long a success holds for further checks. They need no login, and must not be a way to fill the log.
const VALID_FOR: Duration = Duration::from_millis(100);

/// When the last check that succeeded began. Held during a check, so that there is one at a time.
#[derive(Default)]
pub(super) struct LastCommit(Mutex<Option<Instant>>);

impl Node {
    /// Waits until an entry commits and is applied here; proposes one that changes nothing. Call it after a
    /// linearizable read, so that entries which had committed before do not count.
    ///
    /// # Errors
    /// When none does within the time of a proposal.
    pub async fn check_commit(&self) -> Result<(), ProposeError> {
        // Its own disk is watched, and there is no other.
        if self.status().is_leader && self.members().len() == 1 {
            return Ok(());
        }
        let (began, applied) = (self.shared.clock.now(), self.status().applied);
        let check = async {
            let mut last = self.last_commit.0.lock().await;
            if last.is_none_or(|last| last + VALID_FOR < began) {
                let (now, proposer) = (self.shared.clock.now(), self.proposer());
                tokio::select! {
                    () = self.applied(applied + 1) => {}
                    // Listing the alarms goes through the log, as in etcd. An overloaded member refuses it, and then the
                    // entries of clients tell.
                    Ok(_) = proposer.propose(Op::Alarm(AlarmRequest::default())) => {}
                }
                *last = Some(now);
            }
        };
        let timeout = self.shared.limits.timeout();
        tokio::time::timeout(timeout, check).await.map_err(|_| ProposeError::Timeout)
    }
}
