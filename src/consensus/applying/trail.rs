//! Keeps this member's [`Trail`] as entries are committed, and stores it with the state.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::EntryPayload;
use parking_lot::Mutex;

use crate::raft::types::{LogEntry, decode_log_id, position};
use etcd_lifecycle::Trail;
use etcd_state::Machine;

/// The trail up to the last entry that is queued for the state machine. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedTrail(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    trail: Mutex<Trail>,
    is_unsaved: AtomicBool,
}

impl SharedTrail {
    /// Begins with the trail that `machine` has stored. `is_exact` is as for [`Trail::resume`].
    pub(crate) fn load(&self, machine: &Machine, is_exact: bool) -> io::Result<()> {
        let Some(last) = machine.applied().as_deref().map(decode_log_id).transpose()? else {
            return Ok(());
        };
        let stored = machine.trail().map_err(io::Error::other)?;
        let stored = stored.and_then(|bytes| Trail::parse(std::str::from_utf8(&bytes).ok()?));
        *self.0.trail.lock() = Trail::resume(stored, last.leader_id.term, position(last), is_exact);
        // The stored one may have a gap, which a later term must not hide.
        self.0.is_unsaved.store(true, Ordering::Release);
        Ok(())
    }

    pub(crate) fn add(&self, entries: &[LogEntry]) {
        let mut trail = self.0.trail.lock();
        for LogEntry { log_id, payload } in entries {
            let batch = match payload {
                EntryPayload::Normal(proposal) => Some(proposal.batch().id),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            };
            if trail.add(log_id.leader_id.term, position(*log_id), batch) {
                self.0.is_unsaved.store(true, Ordering::Release);
            }
        }
    }

    /// Lets the next batch of `machine` store the trail, if a term has changed.
    pub(crate) fn save(&self, machine: &mut Machine) {
        if self.0.is_unsaved.swap(false, Ordering::AcqRel) {
            machine.set_trail(self.0.trail.lock().to_string().into());
        }
    }

    pub(crate) fn with<T>(&self, read: impl FnOnce(&Trail) -> T) -> T {
        read(&self.0.trail.lock())
    }
}
