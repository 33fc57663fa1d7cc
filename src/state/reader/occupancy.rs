//! How much of the quota is in use, and how much of that is history.

use super::Reader;
use crate::mvcc::index::Reclaimable;
use crate::quota;

/// The use of the quota at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Occupancy {
    pub revision: i64,
    pub used: u64,
    /// Ascending in revision and in bytes.
    pub history: Vec<Reclaimable>,
}

impl Occupancy {
    /// A lower bound of the bytes that no compaction frees.
    pub fn live(&self) -> u64 {
        self.used.saturating_sub(self.history.last().map_or(0, |all| all.bytes))
    }
}

impl Reader {
    /// Blocks while it walks the key index. `None` while a compaction runs, because the records that
    /// it has yet to delete count against the quota but are not in the index.
    pub fn occupancy(&self) -> Option<Occupancy> {
        let state = self.shared.published.load_full();
        (!state.compacting && !state.v2_trim.is_unfinished()).then(|| Occupancy {
            revision: state.revision,
            used: quota::used(state.live, self.shared.leases.len()),
            history: state.root.reclaimable(state.compacted, state.revision),
        })
    }
}
