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

/// How many calls and cleanups of this member use each key.
type Users = Arc<watch::Sender<HashMap<Bytes, usize>>>;

/// Counts a call as a user of its key until it is granted or cleaned up.
pub(super) struct KeyUse {
    users: Users,
    key: Bytes,
}

impl KeyUse {
    pub(super) fn is_only_user(&self) -> bool {
        self.users.borrow().get(&self.key) == Some(&1)
    }
}

impl Drop for KeyUse {
    fn drop(&mut self) {
        self.users.send_modify(|users| match users.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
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
        self.users.send_modify(|users| *users.entry(key.clone()).or_default() += 1);
        KeyUse { users: Arc::clone(&self.users), key }
    }

    /// Has a key deleted, whatever becomes of the connection it belonged to.
    pub(super) fn hand_in(&self, wait: AbandonedWait) {
        // It is refused only when the member stops, and then the key ends with its lease.
        let _ = self.new.send(wait);
    }
}

async fn clean_up(proposer: &Proposer, wait: AbandonedWait) {
    let AbandonedWait { mut claim, pending, key_use: _key_use } = wait;
    // If the result stays unknown, the key cannot be told from that of a later call. It ends with its lease.
    if let Some(pending) = pending
        && let Ok((revision, attempt)) = pending.await
    {
        claim.record(revision, &attempt);
    }
    let Some(op) = claim.cleanup() else { return };
    // The member's own account: the caller's login may be over, and it put the key itself.
    while let Err(error) = proposer.propose(op.clone()).await {
        if error == ProposeError::Stopped {
            return;
        }
        tracing::debug!(%error, "cannot delete the key of a caller that went away; trying again");
        sleep(RETRY).await;
    }
}
