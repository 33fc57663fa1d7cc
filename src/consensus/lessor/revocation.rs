//! Revokes expired leases quickly, but leaves room in the log and in applying for clients' writes.
//!
//! Each lease gets an ordinary revocation request, and so a revision of its own. The requests are
//! proposed in batches of about one log entry; several batches share one
//! [grant fence](crate::Proposer::fence_grants).

use std::collections::{BTreeSet, HashSet, VecDeque};

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Duration, MissedTickBehavior};

use super::Inner;
use etcd_audit::{Entry, Kind, OK};
use etcd_base::types::ids::LeaseId;
use etcd_proto::etcdserverpb::LeaseRevokeRequest;
use etcd_proto::internal::request::Op;
use etcd_state::{ApplyError, Outcome, Response};

/// Maximum revocations that are proposed at once; as many as a log entry holds.
const BATCH_LEASES: usize = 256;
/// A batch takes no further lease once it deletes this many keys, because other writes wait for it.
const BATCH_KEYS: usize = 1024;
/// Time between two batches, which limits the rate to 128,000 leases a second. Applying a batch
/// takes less than that, so other writes rarely find more than one ahead of them.
const BATCH_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum batches that are proposed and not applied; fewer than the entries that a leader keeps in
/// flight, so that a client's write does not wait for a free slot.
const BATCHES_IN_FLIGHT: usize = 3;
/// Maximum batches behind one fence. A fence costs a commit, but grants of its IDs and renewals of
/// other expired leases wait for its end.
const BATCHES_PER_FENCE: usize = 12;

/// A revocation could not be proposed or was refused; the cause has been logged.
pub(super) struct RevokeFailed;

/// The expired leases whose revocation has not been proposed yet.
#[derive(Default)]
pub(super) struct Expired {
    queue: VecDeque<LeaseId>,
    /// Whether to search the deadlines for more expired leases once the queue is empty.
    may_have_more: bool,
}

impl Expired {
    pub(super) fn begin_round(&mut self) {
        self.may_have_more = true;
    }

    /// Refills an empty queue from `due`, which returns at most the given number of leases. A round
    /// continues until it returns fewer.
    pub(super) fn refill(&mut self, due: impl FnOnce(usize) -> Vec<LeaseId>) {
        if self.may_have_more && self.queue.is_empty() {
            let limit = BATCHES_PER_FENCE * BATCH_LEASES;
            self.queue = due(limit).into();
            self.may_have_more = self.queue.len() == limit;
        }
    }

    /// Takes the batches for one fence, from `urgent` first.
    pub(super) fn take_batches(
        &mut self,
        urgent: &mut BTreeSet<LeaseId>,
        key_count: impl Fn(LeaseId) -> usize,
    ) -> Vec<Vec<LeaseId>> {
        let mut seen = HashSet::new();
        let ids = std::iter::from_fn(|| urgent.pop_first().or_else(|| self.queue.pop_front()));
        let mut ids = ids.filter(|id| seen.insert(*id));
        let next_batch = || {
            let mut batch = Vec::new();
            let mut keys = 0;
            while batch.len() < BATCH_LEASES && keys < BATCH_KEYS {
                let Some(id) = ids.next() else { break };
                keys += key_count(id);
                batch.push(id);
            }
            (!batch.is_empty()).then_some(batch)
        };
        std::iter::from_fn(next_batch).take(BATCHES_PER_FENCE).collect()
    }
}

impl Inner {
    /// Revokes those of the leases that are still expired once the log has drained. The proposals
    /// are bound to `term`: a later leader may have renewed them.
    pub(super) async fn expire(
        &self,
        mut batches: Vec<Vec<LeaseId>>,
        term: u64,
    ) -> Result<(), RevokeFailed> {
        let _fence = self.proposer.fence_grants(term, batches.concat()).await.map_err(|error| {
            let leases: usize = batches.iter().map(Vec::len).sum();
            tracing::warn!(leases, %error, "failed to revoke lease");
            RevokeFailed
        })?;
        if self.leading_term() != Some(term) {
            return Err(RevokeFailed);
        }
        self.with_deadlines(|deadlines| {
            batches.retain_mut(|batch| {
                batch.retain(|id| {
                    self.refresh(deadlines, *id);
                    deadlines.begin_revoke(*id)
                });
                !batch.is_empty()
            });
        });
        self.revoke_batches(&batches, term).await
    }

    /// Proposes the batches at a limited rate, and no further one after a failure. Returns only when
    /// all that were proposed have ended, since the grant fence must outlast them.
    async fn revoke_batches(
        &self,
        batches: &[Vec<LeaseId>],
        term: u64,
    ) -> Result<(), RevokeFailed> {
        let mut pace = tokio::time::interval(BATCH_INTERVAL);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut waiting = batches.iter();
        let mut in_flight = FuturesUnordered::new();
        let mut result = Ok(());
        loop {
            let has_next = result.is_ok() && waiting.len() > 0;
            tokio::select! {
                _ = pace.tick(), if has_next && in_flight.len() < BATCHES_IN_FLIGHT => {
                    if let Some(batch) = waiting.next() {
                        in_flight.push(self.revoke(batch, term));
                    }
                }
                Some(revoked) = in_flight.next() => result = result.and(revoked),
                else => return result,
            }
        }
    }

    async fn revoke(&self, ids: &[LeaseId], term: u64) -> Result<(), RevokeFailed> {
        self.expired.inc_by(ids.len() as u64);
        let keys = ids.iter().map(|id| self.reader.lease_table().key_count(*id) as u64).sum();
        self.expired_keys.inc_by(keys);
        let mut proposals = Vec::with_capacity(ids.len());
        for id in ids {
            let request = LeaseRevokeRequest { id: id.0 };
            proposals.push(self.proposer.propose_in(term, Op::LeaseRevoke(request)));
        }
        let outcomes = join_all(proposals).await;
        for (id, outcome) in ids.iter().zip(&outcomes) {
            self.record_expiry(*id, outcome.as_ref().ok());
        }
        for (id, outcome) in ids.iter().zip(outcomes) {
            let error = match outcome.map(|outcome| outcome.result) {
                // The client may have revoked the lease first.
                Ok(Ok(_) | Err(ApplyError::LeaseNotFound)) => continue,
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(lease = %id, leases = ids.len(), %error, "failed to revoke lease");
            return Err(RevokeFailed);
        }
        Ok(())
    }

    /// Without an outcome, the next leader may still apply the revocation.
    fn record_expiry(&self, id: LeaseId, outcome: Option<&Outcome>) {
        let Some(log) = &self.audit else { return };
        let mut entry = Entry::new(Kind::Write, "server", "LeaseExpire", None);
        entry.may_touch_any_key();
        entry.lease(id.0);
        match outcome {
            Some(Outcome { result: Ok(Response::LeaseRevoke(keys)), revision, .. }) => {
                entry.number("revision", *revision);
                entry.deleted_with_lease(keys);
                log.record(&entry, OK);
            }
            Some(_) => {}
            None => log.record(&entry, "Unavailable"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batches of each fence in a round in which leases 0 to `count` have expired.
    fn round(count: i64, urgent: &[i64], keys: usize) -> Vec<Vec<Vec<LeaseId>>> {
        let mut due = (0..count).map(LeaseId);
        let mut urgent = urgent.iter().copied().map(LeaseId).collect();
        let mut expired = Expired::default();
        expired.begin_round();
        let next_fence = || {
            expired.refill(|limit| due.by_ref().take(limit).collect());
            Some(expired.take_batches(&mut urgent, |_| keys)).filter(|batches| !batches.is_empty())
        };
        std::iter::from_fn(next_fence).collect()
    }

    #[test]
    fn one_round_takes_all_expired_leases_in_bounded_batches() {
        for (keys, batch_size) in [(0, 256), (1, 256), (100, 11), (5000, 1)] {
            let fences = round(10_000, &[], keys);
            assert_eq!(fences.iter().map(Vec::len).max(), Some(BATCHES_PER_FENCE));
            let batches = fences.concat();
            assert_eq!(batches.iter().map(Vec::len).max(), Some(batch_size), "{keys} keys");
            assert!(batches.concat().into_iter().eq((0..10_000).map(LeaseId)));
        }
    }

    #[test]
    fn leases_that_a_renewal_waits_for_come_first_and_once() {
        assert_eq!(round(3, &[2, 9], 1), [[[2, 9, 0, 1].map(LeaseId)]]);
    }

    #[test]
    fn leases_that_expire_after_the_end_of_a_round_wait_for_the_next() {
        let mut expired = Expired::default();
        let mut urgent = BTreeSet::new();
        for id in [LeaseId(1), LeaseId(2)] {
            expired.refill(|_| vec![id]);
            assert!(expired.take_batches(&mut urgent, |_| 1).is_empty());
            expired.begin_round();
            expired.refill(|_| vec![id]);
            assert_eq!(expired.take_batches(&mut urgent, |_| 1), [[id]]);
        }
    }
}
