//! Checks for the health endpoints that a write can commit.
//!
//! A linearizable read is not enough: followers confirm their leader without touching the disk,
//! even when their disk hangs or their log lags far behind. Only a committed entry proves it.

use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use super::error::ProposeError;
use super::node::Node;
use etcd_proto::etcdserverpb::AlarmRequest;
use etcd_proto::internal::request::Op;

/// How long a successful commit check is reused. Health checks need no login, so they must not be a
/// way to fill the log.
const VALID_FOR: Duration = Duration::from_millis(100);

/// Start time of the last successful commit check. Locked during a check, so only one runs at a
/// time.
#[derive(Default)]
pub(super) struct LastCommit(Mutex<Option<Instant>>);

impl Node {
    /// Proposes a no-op and waits until any new entry is committed and applied locally. Call it
    /// after a linearizable read, so that entries committed earlier do not count.
    pub async fn check_commit(&self) -> Result<(), ProposeError> {
        let began = Instant::now();
        let applied = self.status().applied;
        let check = async {
            let mut last = self.last_commit.0.lock().await;
            if last.is_none_or(|last| last + VALID_FOR < began) {
                let now = Instant::now();
                let proposer = self.proposer();
                tokio::select! {
                    () = self.applied(applied + 1) => {}
                    // The no-op proposal is an alarm listing, which goes through the log as in
                    // etcd. An overloaded member refuses it, but then the entries of clients prove
                    // that writes commit.
                    Ok(_) = proposer.propose(Op::Alarm(AlarmRequest::default())) => {}
                }
                *last = Some(now);
            }
        };
        let timeout = self.shared.limits.timeout();
        tokio::time::timeout(timeout, check).await.map_err(|_| ProposeError::Timeout)
    }
}
