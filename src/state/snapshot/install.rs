//! Installs a snapshot received from another member.

use std::sync::Arc;

use super::receive::Received;
use crate::error::StateError;
use crate::lease::LeaseEvent;
use crate::machine::Machine;
use crate::persistence::write_behind::WriteBehind;
use etcd_base::failpoint::{self, Point};

impl Machine {
    /// Atomically replaces the state with a received snapshot: after a crash either the old or the
    /// new state is found. Readers see the new one by the time this returns, and watchers catch up
    /// from stored history.
    ///
    /// A snapshot that is not ahead of the current state is dropped.
    pub fn install_snapshot(&mut self, received: Received) -> Result<(), StateError> {
        self.shared.metrics.disk.received(received.took, received.sync);
        let ours = self.log_state.progress.applied;
        let theirs = received.loaded.log_state.progress.applied;
        if theirs <= ours {
            tracing::info!(
                applied_index = ours,
                received_index = theirs,
                "dropped a received snapshot that is not newer than this member's data"
            );
            return Ok(());
        }
        let Received { loaded, engine, fresh, .. } = received;
        engine.set_expendable(false);
        failpoint::hit(Point::AdoptBefore);
        let checkpoint = fresh.checkpoint();
        fresh.make_valid()?;
        failpoint::hit(Point::AdoptSwitched);
        let leases = Arc::clone(&self.tables.leases);
        let (log_state, mut tables) =
            loaded.into_tables(&engine, leases, self.cache_bytes, self.tables.quota);
        tables.tolerates_excess = self.tables.tolerates_excess;
        tables.waiters = std::mem::take(&mut self.tables.waiters);
        self.log_state = log_state;
        self.tables = tables;
        self.sweep = None;
        let records = &self.tables.records;
        let disk = &self.shared.metrics.disk;
        self.write_behind = WriteBehind::new(records, disk, self.supervisor.as_ref());
        self.replaced_states.add(std::mem::replace(&mut self.engine, engine));
        self.checkpoints.move_to(checkpoint);
        // Invalidate all tokens, because users may have changed in the skipped entries. Clients log
        // in again.
        self.shared.tokens.end_all();
        self.publish_installed();
        tracing::info!(
            revision = self.log_state.progress.revision,
            applied_index = theirs,
            applied_before = ours,
            "installed a snapshot from another member"
        );
        Ok(())
    }

    /// Publishes the installed state to readers and watchers.
    fn publish_installed(&mut self) {
        let compactions = self.tables.compactions;
        self.shared.reported_hashes.forget();
        self.shared
            .recent_hashes
            .restart(self.log_state.rolling.at(self.log_state.progress.applied));
        let applied = self.log_state.progress.applied;
        self.shared.comparable.restart(self.log_state.rolling.content, applied);
        self.publish();
        // Notify watchers after publishing, as after every batch, so that a woken one finds the new
        // state.
        self.shared.recent.restart(self.log_state.progress.revision, compactions.scheduled);
        // Sending a lease event fails only when there are no subscribers.
        let _ = self.shared.lease_events.send(LeaseEvent::Replaced);
        self.release(compactions.finished);
    }
}
