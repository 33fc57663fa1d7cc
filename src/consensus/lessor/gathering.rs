//! Lets the periodic renewals of many streams share one call to the leader and one confirmation.
//!
//! Each client of a registry renews one lease every few seconds. Alone, such a renewal costs a call
//! from the follower to the leader and a poll of a voter, several times what the stream costs.

use std::time::Duration;

use futures::future::join_all;
use tokio::sync::oneshot;

use super::{Lessor, LessorError};
use etcd_base::tasks::Stage;
use etcd_base::types::ids::LeaseId;

/// How long the first renewal waits for others: half a percent of the shortest default TTL.
const GATHER_TIME: Duration = Duration::from_millis(10);
/// After this time a caller also renews its leases alone. A shared renewal waits for the revocation
/// of any expired lease in it, which a full disk or an alarm can put off.
const SHARED_TIMEOUT: Duration = Duration::from_millis(250);
/// The maximum number of leases that are gathered. Further renewals are made at once.
pub(super) const MAX_GATHERED: usize = 1024;

type Reply = oneshot::Sender<Result<Vec<i64>, LessorError>>;

/// The renewals that wait for the end of [`GATHER_TIME`].
#[derive(Default)]
pub(super) struct Gathered {
    ids: Vec<LeaseId>,
    /// The callers, in the order of `ids`, and how many of those each has added.
    callers: Vec<(usize, Reply)>,
}

impl Lessor {
    /// Like [`Self::renew`], after a short wait for the renewals of other callers.
    pub async fn renew_with_others(&self, ids: &[LeaseId]) -> Result<Vec<i64>, LessorError> {
        if self.inner.linear.is_whole_cluster() {
            return self.renew(ids).await;
        }
        self.renew_shared(ids).await
    }

    pub(super) async fn renew_shared(&self, ids: &[LeaseId]) -> Result<Vec<i64>, LessorError> {
        let Some(shared) = self.gather(ids) else { return self.renew(ids).await };
        let alone = async {
            tokio::time::sleep(SHARED_TIMEOUT).await;
            Box::pin(self.renew(ids)).await
        };
        tokio::select! {
            biased;
            Ok(ttls) = shared => ttls,
            ttls = alone => ttls,
        }
    }

    /// Adds `ids` to the next shared renewal, unless that is full.
    pub(super) fn gather(
        &self,
        ids: &[LeaseId],
    ) -> Option<oneshot::Receiver<Result<Vec<i64>, LessorError>>> {
        let mut gathered = self.inner.gathered.lock();
        if gathered.ids.len() + ids.len() > MAX_GATHERED {
            return None;
        }
        let (reply, ttls) = oneshot::channel();
        let is_first = gathered.callers.is_empty();
        gathered.ids.extend(ids);
        gathered.callers.push((ids.len(), reply));
        drop(gathered);
        if is_first {
            let renewal = self.clone().renew_gathered();
            self.inner.supervisor.spawn("renewals", Stage::Consensus, renewal);
        }
        Some(ttls)
    }

    async fn renew_gathered(self) {
        tokio::time::sleep(GATHER_TIME).await;
        let Gathered { ids, mut callers } = std::mem::take(&mut *self.inner.gathered.lock());
        let stop = self.inner.supervisor.stop_token(Stage::Consensus);
        let renewed = tokio::select! {
            renewed = self.renew(&ids) => renewed,
            // A leader that does not respond must not pile up calls that nobody waits for.
            _ = join_all(callers.iter_mut().map(|(_, reply)| reply.closed())) => return,
            () = stop.stopped() => return,
        };
        let mut ttls = renewed.map(Vec::into_iter);
        for (count, reply) in callers {
            let own = ttls.as_mut().map(|ttls| ttls.take(count).collect()).map_err(|error| *error);
            // Sending fails for a caller that has timed out.
            let _ = reply.send(own);
        }
    }
}
