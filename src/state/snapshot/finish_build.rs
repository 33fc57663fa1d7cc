//! Completes an imported state whose newest records were applied one by one during a migration.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::build::{LOST_LEASE_TTL, StateMetadata, stage_metadata};
use crate::error::StateError;
use crate::hash::rolling::RollingHash;
use crate::lease::Lease;
use crate::machine::Machine;
use crate::persistence::changes::Changes;
use etcd_base::types::ids::LeaseId;
use etcd_proto::authpb::Role;

impl Machine {
    /// Stores a role as the Go etcd has changed it. Readers see it after the next entry.
    pub fn import_role(&mut self, role: Role) -> Result<(), StateError> {
        let mut changes = Changes::new(self.engine.batch(), RollingHash::default());
        let auth = Arc::make_mut(&mut self.tables.auth);
        let stored =
            auth.import(&[], &[role], auth.is_enabled(), auth.revision() + 1, &mut changes);
        stored.map_err(|error| StateError::Damaged {
            what: "a role".into(),
            why: error.to_string(),
        })?;
        self.write_behind.submit(changes.into_parts().0)?;
        Ok(())
    }

    /// Stores the leases, users, members and alarms of `metadata`, then syncs and closes the state.
    /// It must have had no users, members or alarms before.
    pub fn finalize(mut self, metadata: &StateMetadata) -> Result<(), StateError> {
        let mut changes = Changes::new(self.engine.batch(), RollingHash::default());
        let leases = &self.tables.leases;
        let wanted: BTreeSet<LeaseId> = metadata.leases.iter().map(|lease| lease.id).collect();
        for Lease { id, .. } in leases.list() {
            if wanted.contains(&id) {
                continue;
            }
            if leases.keys(id).is_empty() {
                leases.remove(id, &mut changes);
            } else {
                leases.store(Lease { id, ttl: LOST_LEASE_TTL, remaining: 0 }, &mut changes);
            }
        }
        for lease in &metadata.leases {
            leases.store(*lease, &mut changes);
        }
        let mut batch = stage_metadata(metadata, changes)?;
        let progress = &mut self.log_state.progress;
        progress.applied = metadata.applied;
        progress.log_id = metadata.log_id.clone();
        progress.store(&mut batch);
        // Restart the rolling hash, because the other members did not apply the entries of the
        // migration.
        RollingHash::after(progress).store(progress.applied, &mut batch);
        self.write_behind.submit(batch)?;
        self.close()
    }
}
