//! Keeps grants of certain lease IDs out of the leader's log for a moment.
//!
//! A revocation or a checkpoint in the log names a lease by its ID alone. If a client's revocation and a new grant of
//! that ID got into the log first, it would hit the new lease. So the leader fences the ID, lets the log drain, checks
//! that the lease is still the one it means, and only then proposes. Entries and their meaning stay as every version
//! knows them.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{RwLock, RwLockReadGuard};

use super::proposer::Shared;
use etcd_base::types::ids::LeaseId;
use etcd_proto::internal::Request;
use etcd_proto::internal::request::Op;

/// The lease IDs that must not be granted at the moment.
#[derive(Debug, Default)]
pub(crate) struct FencedIds {
    /// For each lease ID, the number of guards that currently block its grant.
    ids: Mutex<HashMap<LeaseId, usize>>,
    /// Read-locked while a forwarded proposal is checked for fenced lease IDs and given to
    /// openraft.
    forwarding: RwLock<()>,
}

impl FencedIds {
    /// Whether `request` grants a lease whose ID is fenced (blocked for now), and so has to wait.
    pub(crate) fn blocks(&self, request: &Request) -> bool {
        let Some(Op::LeaseGrant(grant)) = &request.op else { return false };
        self.ids.lock().contains_key(&LeaseId(grant.id))
    }

    /// Admits a forwarded batch unless it grants a lease ID that is blocked for now. Hold the guard
    /// until openraft has the batch.
    pub(crate) async fn admit(&self, batch: &[Request]) -> Option<RwLockReadGuard<'_, ()>> {
        let guard = self.forwarding.read().await;
        (!batch.iter().any(|request| self.blocks(request))).then_some(guard)
    }
}

/// While this guard exists, the member appends no grant of its lease IDs.
#[must_use]
pub struct GrantFence {
    shared: Arc<Shared>,
    ids: Vec<LeaseId>,
}

impl GrantFence {
    /// Blocks lease grants with these IDs. Returns once every batch of proposals that followers
    /// forwarded, and that was admitted earlier, has been passed to openraft.
    pub(super) async fn raise(shared: Arc<Shared>, ids: Vec<LeaseId>) -> Self {
        {
            let mut fenced = shared.fenced.ids.lock();
            ids.iter().for_each(|id| *fenced.entry(*id).or_default() += 1);
        }
        let fence = Self { shared, ids };
        drop(fence.shared.fenced.forwarding.write().await);
        fence
    }
}

impl Drop for GrantFence {
    fn drop(&mut self) {
        let mut fenced = self.shared.fenced.ids.lock();
        for id in &self.ids {
            if let Entry::Occupied(mut fences) = fenced.entry(*id) {
                *fences.get_mut() -= 1;
                if *fences.get() == 0 {
                    fences.remove();
                }
            }
        }
        drop(fenced);
        self.shared.queue.wake();
    }
}
