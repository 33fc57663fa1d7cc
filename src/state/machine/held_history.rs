//! Where the state machine takes and obeys [holds](crate::mvcc::holds) on its history.

use std::time::Instant;

use crate::machine::Machine;
use crate::mvcc::compaction::{Scope, Sweep};
use crate::outcome::Outcome;
use etcd_proto::etcdserverpb::AlarmType;

impl Machine {
    pub(super) fn hold_deferred_reads(&self, outcome: &mut Outcome) {
        for read in &mut outcome.late {
            read.hold = Some(self.shared.holds.hold(read.compacted));
        }
    }

    /// Whether a compaction may drop records. Readers learn of that before the first is gone.
    pub(super) fn may_sweep(&mut self, sweep: &mut Sweep, now: Instant) -> bool {
        let tables = &mut self.tables;
        if sweep.scope == Scope::V2 || sweep.at <= tables.retained {
            return true;
        }
        let is_urgent =
            tables.writer.live() > tables.quota / 4 * 3 || tables.alarms.any(AlarmType::Nospace);
        if !sweep.delay.is_over(&self.shared.holds, now, is_urgent) {
            return false;
        }
        tables.retained = sweep.at;
        self.publish();
        true
    }
}
