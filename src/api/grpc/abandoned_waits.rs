//! Deletes the keys of callers that went away while they waited for a lock or an election.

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

use crate::consensus::{ProposeError, Proposer};
use crate::proto::internal::request::Op;
use crate::state::lock_queue::{Attempt, Claim};
use crate::tasks::{Stage, Supervisor};

/// Deletions proposed at one time.
const AT_ONCE: usize = 256;
/// Pause before a deletion is proposed again; proposals themselves wait for seconds.
const RETRY: Duration = Duration::from_millis(100);

/// How long a member that stops waits for the last deletions, which may lack a quorum.
const LAST: Duration = Duration::from_secs(1);

/// A proposed [`Claim::write`]; it yields the revision at which it was applied, and its result.
pub(super) type PendingWrite = BoxFuture<'static, Result<(i64, Attempt), Status>>;

type Users = Arc<watch::Sender<HashMap<Bytes, Usage>>>;

/// The use of one key at this member.
#[derive(Default)]
struct Usage {
    /// Calls and their cleanups.
    users: usize,
    /// Calls that have not ended.
    calls: usize,
    /// The newest deletion that an abandoned call left, with the mod revision it is for. Older ones are void.
    cleanup: Option<(i64, Op)>,
}

/// Counts a call as a user of its key until it is granted or cleaned up.
pub(super) struct KeyUse {
    users: Users,
    key: Bytes,
}

impl KeyUse {
    pub(super) fn is_only_user(&self) -> bool {
        let users = self.users.borrow();
        users.get(&self.key).is_some_and(|usage| usage.users == 1 && usage.cleanup.is_none())
    }

    pub(super) fn end_call(&self) {
        self.update(|usage| usage.calls -= 1);
    }

    /// The deletion to propose for an abandoned call. While another call waits on the key, it is left to the cleanup
    /// of that one: calls that overlap write the key in any order, so the abandoned one may have written last.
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

/// What a call that was not granted leaves behind.
pub(super) struct AbandonedWait {
    pub(super) claim: Claim,
    pub(super) pending: Option<PendingWrite>,
    pub(super) key_use: Arc<KeyUse>,
}

/// Takes the keys of callers that went away, to delete them.
pub(super) struct AbandonedWaits {
    new: mpsc::UnboundedSender<AbandonedWait>,
    users: Users,
}

impl AbandonedWaits {
    pub(super) fn start(proposer: Proposer, supervisor: &Supervisor) -> Self {
        let (new, handed_in) = mpsc::unbounded_channel();
        let users = Users::default();
        let mut remaining = users.subscribe();
        let stop = supervisor.stop_token(Stage::Upkeep);
        supervisor.spawn("abandoned-locks", Stage::Upkeep, async move {
            let deleted = UnboundedReceiverStream::new(handed_in)
                .for_each_concurrent(AT_ONCE, |wait| clean_up(&proposer, wait));
            let finished = async {
                stop.stopped().await;
                // Connections have ended by then, and with them all waiters.
                let _ = timeout(LAST, remaining.wait_for(HashMap::is_empty)).await;
            };
            tokio::select! {
                () = finished => {}
                () = deleted => {}
            }
        });
        Self { new, users }
    }

    pub(super) fn use_key(&self, key: Bytes) -> KeyUse {
        self.users.send_modify(|users| {
            let usage = users.entry(key.clone()).or_default();
            usage.users += 1;
            usage.calls += 1;
        });
        KeyUse { users: Arc::clone(&self.users), key }
    }

    /// Has a key deleted, whatever becomes of the connection it belonged to.
    pub(super) fn hand_in(&self, wait: AbandonedWait) {
        // It is refused only when the member stops, and then the key ends with its lease.
        let _ = self.new.send(wait);
    }
}

async fn clean_up(proposer: &Proposer, wait: AbandonedWait) {
    let AbandonedWait { mut claim, pending, key_use } = wait;
    // If the result stays unknown, the key cannot be told from that of a later call. It ends with its lease.
    if let Some(pending) = pending
        && let Ok((revision, attempt)) = pending.await
    {
        claim.record(revision, &attempt);
    }
    let Some(op) = key_use.cleanup(&claim) else { return };
    // The member's own account: the caller's login may be over, and it put the key itself.
    while let Err(error) = proposer.propose(op.clone()).await {
        if error == ProposeError::Stopped {
            return;
        }
        tracing::debug!(%error, "cannot delete the key of a caller that went away; trying again");
        sleep(RETRY).await;
    }
}
