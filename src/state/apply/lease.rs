use bytes::Bytes;

use super::Apply;
use crate::error::{ApplyError, Failure};
use crate::lease::{Lease, LeaseEvent, MAX_TTL};
use crate::metrics::OpCounts;
use etcd_base::types::ids::LeaseId;
use etcd_proto::etcdserverpb::{
    LeaseCheckpointRequest, LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest,
};

impl Apply<'_> {
    pub(super) fn lease_grant(
        &mut self,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Failure> {
        let id = LeaseId(request.id);
        // The proposing member has already replaced lease ID 0 with a generated one.
        if id.0 == 0 {
            return Err(ApplyError::LeaseNotFound.into());
        }
        if request.ttl > MAX_TTL {
            return Err(ApplyError::TtlTooLarge.into());
        }
        if self.tables.leases.contains(id) {
            return Err(ApplyError::LeaseExists.into());
        }
        // The proposing member has raised the TTL to the minimum for its election timeout; one
        // second is the absolute minimum.
        let ttl = request.ttl.max(1);
        self.tables.leases.store(Lease { id, ttl, remaining: 0 }, self.changes);
        self.tables.lease_events.push(LeaseEvent::Granted { id, ttl });
        Ok(LeaseGrantResponse { id: id.0, ttl, ..LeaseGrantResponse::default() })
    }

    /// Removes a lease and, in one revision, its keys in ascending order. Returns those.
    pub(super) fn lease_revoke(
        &mut self,
        request: LeaseRevokeRequest,
    ) -> Result<Vec<Bytes>, Failure> {
        let id = LeaseId(request.id);
        if !self.tables.leases.contains(id) {
            return Err(ApplyError::LeaseNotFound.into());
        }
        let keys = self.tables.leases.remove(id, self.changes);
        self.tables.op_totals.add(OpCounts { deletes: keys.len() as u64, ..OpCounts::default() });
        self.tables.writer.delete_keys(keys.clone());
        self.tables.lease_events.push(LeaseEvent::Revoked { id });
        Ok(keys)
    }

    /// Stores the remaining TTLs of leases. Skips leases that were revoked since the proposal.
    pub(super) fn lease_checkpoint(&mut self, request: &LeaseCheckpointRequest) {
        for one in &request.checkpoints {
            let id = LeaseId(one.id);
            let Some(lease) = self.tables.leases.get(id) else { continue };
            let remaining = one.remaining_ttl;
            self.tables.leases.store(Lease { remaining, ..lease }, self.changes);
            self.tables.lease_events.push(LeaseEvent::Checkpointed { id, remaining });
        }
    }
}
