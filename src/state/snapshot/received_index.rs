//! Builds the key index of a snapshot while its records arrive, so that none is read back from disk.

use std::ops::Range;

use bytes::Bytes;

use crate::error::StateError;
use crate::mvcc::index::Index;
use crate::mvcc::rebuild_index;
use crate::persistence::load::Loaded;
use crate::persistence::progress::{Compactions, Progress, V2Trim};
use etcd_storage::engine::Engine;

pub(super) struct ReceivedIndex {
    index: Index,
    records: u64,
    /// The highest revision that has a record.
    newest: i64,
    /// The last run of revisions without records. Whether a compaction explains it is known only at
    /// the end, because a snapshot's metadata follows its records.
    last_gap: Range<i64>,
}

impl ReceivedIndex {
    pub(super) fn new() -> Self {
        Self { index: Index::new(), records: 0, newest: 0, last_gap: 0..0 }
    }

    /// Adds a record whose storage key is above all earlier ones.
    pub(super) fn add(&mut self, key: &Bytes, value: Bytes) -> Result<(), StateError> {
        let revision = rebuild_index::replay(&mut self.index, key, value)?;
        self.advance(revision);
        self.records += 1;
        Ok(())
    }

    fn advance(&mut self, revision: i64) {
        let skipped = self.newest.saturating_add(1)..revision;
        if !skipped.is_empty() {
            self.last_gap = skipped;
        }
        self.newest = self.newest.max(revision);
    }

    /// Loads the rest of the state from `engine`. Fails if a revision that is not compacted has no
    /// records, or if a record is newer than the state.
    pub(super) fn into_state(mut self, engine: &Engine) -> Result<Loaded, StateError> {
        let view = engine.view();
        let newest = self.newest;
        let end = Progress::load(&view)?.unwrap_or_default().revision;
        if newest > end {
            return Err(StateError::Incomplete(format!(
                "the snapshot contains revision {newest}, but the newest applied entry produced \
                 revision {end}"
            )));
        }
        self.advance(end.saturating_add(1));
        let compacted = Compactions::load(&view)?.scheduled.max(V2Trim::load(&view)?.revision);
        let missing = self.last_gap.start.max(compacted.max(1).saturating_add(1));
        if self.last_gap.contains(&missing) {
            let why = format!("the records of revision {missing} are missing");
            return Err(StateError::Incomplete(why));
        }
        Loaded::with_index(engine, self.index, self.records)
    }
}
