//! Deletes the keys of clients that cancelled while waiting for a lock or an election.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

use etcd_base::tasks::{Stage, Supervisor};
use etcd_consensus::{ProposeError, Proposer};
use etcd_proto::internal::request::Op;
use etcd_state::lock_queue::{Attempt, Claim};

const MAX_CONCURRENT: usize = 256;
/// The pause before a failed deletion is proposed again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How long a stopping member waits for pending lock key deletions, which may lack a quorum.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A proposed write of a lock key; it yields the revision at which it was applied, and its result.
pub(crate) type PendingWrite = BoxFuture<'static, Result<(i64, Attempt), Status>>;

type Users = Arc<watch::Sender<HashMap<Bytes, Usage>>>;

/// The running Lock or Campaign calls on this member that wait with the same lock key.
#[derive(Default)]
struct Usage {
    /// The number of running lock or campaign calls and pending cleanups that use the key.
    users: usize,
    calls: usize,
    /// The newest deletion of the lock key left by a cancelled call, with the mod revision that it
    /// expects. It supersedes older ones.
    cleanup: Option<(i64, Op)>,
}

/// Marks a lock key as in use by a call, until the lock is granted or the key is cleaned up.
pub(crate) struct KeyUse {
    users: Users,
    key: Bytes,
}

impl KeyUse {
    pub(crate) fn is_only_user(&self) -> bool {
        let users = self.users.borrow();
        users.get(&self.key).is_some_and(|usage| usage.users == 1 && usage.cleanup.is_none())
    }

    pub(crate) fn end_call(&self) {
        self.update(|usage| usage.calls -= 1);
    }

    /// The lock key deletion to propose for a cancelled Lock or Campaign call. While another call
    /// waits on the key, the deletion is left to that call's cleanup: overlapping calls write the
    /// key in any order, so the cancelled one may have written last.
    fn cleanup(&self, claim: &Claim) -> Option<Op> {
        let mut due = None;
        self.update(|usage| {
            let own = claim.cleanup().map(|op| (claim.owned(), op));
            usage.cleanup = usage.cleanup.take().into_iter().chain(own).max_by_key(|(at, _)| *at);
            if usage.calls == 0 {
                due = usage.cleanup.take().map(|(_, op)| op);
            }
        });
        due
    }

    fn update(&self, change: impl FnOnce(&mut Usage)) {
        self.users.send_modify(|users| {
            if let Some(usage) = users.get_mut(&self.key) {
                change(usage);
            }
        });
    }
}

impl Drop for KeyUse {
    fn drop(&mut self) {
        self.users.send_modify(|users| match users.get_mut(&self.key) {
            Some(usage) if usage.users > 1 => usage.users -= 1,
            _ => drop(users.remove(&self.key)),
        });
    }
}

/// The state that a cancelled lock or campaign call leaves for cleanup.
pub(crate) struct AbandonedWait {
    pub(crate) claim: Claim,
    pub(crate) pending: Option<PendingWrite>,
    pub(crate) key_use: Arc<KeyUse>,
}

/// The handle of the task that deletes the keys of cancelled Lock and Campaign calls.
pub(crate) struct AbandonedWaits {
    new: mpsc::UnboundedSender<AbandonedWait>,
    users: Users,
}

impl AbandonedWaits {
    pub(crate) fn start(proposer: Proposer, supervisor: &Supervisor) -> Self {
        let (new, submitted) = mpsc::unbounded_channel();
        let users = Users::default();
        let mut remaining = users.subscribe();
        let stop = supervisor.stop_token(Stage::Maintenance);
        supervisor.spawn("abandoned-locks", Stage::Maintenance, async move {
            let deleted = UnboundedReceiverStream::new(submitted)
                .for_each_concurrent(MAX_CONCURRENT, |wait| clean_up(&proposer, wait));
            let finished = async {
                stop.stopped().await;
                // By this shutdown stage all connections are closed, so no new lock waiters appear.
                let _ = timeout(STOP_TIMEOUT, remaining.wait_for(HashMap::is_empty)).await;
            };
            tokio::select! {
                () = finished => {}
                () = deleted => {}
            }
        });
        Self { new, users }
    }

    pub(crate) fn use_key(&self, key: Bytes) -> KeyUse {
        self.users.send_modify(|users| {
            let usage = users.entry(key.clone()).or_default();
            usage.users += 1;
            usage.calls += 1;
        });
        KeyUse { users: Arc::clone(&self.users), key }
    }

    /// Queues a cancelled call's lock key for deletion, independently of the client's connection.
    pub(crate) fn submit(&self, wait: AbandonedWait) {
        // Queueing fails only during shutdown; the lock key then expires with its lease.
        let _ = self.new.send(wait);
    }
}

async fn clean_up(proposer: &Proposer, wait: AbandonedWait) {
    let AbandonedWait { mut claim, pending, key_use } = wait;
    // If the outcome of the cancelled call's put stays unknown, its lock key cannot be
    // distinguished from a later call's, and is left to expire with its lease.
    if let Some(pending) = pending
        && let Ok((revision, attempt)) = pending.await
    {
        claim.record(revision, &attempt);
    }
    let Some(op) = key_use.cleanup(&claim) else { return };
    // The lock key's deletion is proposed without a user: the caller's token may have expired, and
    // the caller was allowed to write the key.
    while let Err(error) = proposer.propose(op.clone()).await {
        if error == ProposeError::Stopped {
            return;
        }
        tracing::debug!(%error, "cannot delete the lock or election key of a disconnected client; trying again");
        sleep(RETRY_INTERVAL).await;
    }
}
