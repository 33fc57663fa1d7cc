//! What a member needs of its state in order to compare it with that of another member.

use super::Reader;
use crate::error::StateError;
use crate::hash::baseline::BaselineSource;
use etcd_lifecycle::{Baseline, Content};

impl Reader {
    /// The member's content, with its running hash after the entry `index`. It reads no file.
    pub fn content_at(&self, index: u64) -> Content {
        self.shared.comparable.content(self.applied_index(), index)
    }

    /// Waits until an entry has requested a baseline, which the caller must then read.
    pub async fn requested_baseline(&self) -> BaselineSource {
        self.shared.comparable.next_source().await
    }

    /// Blocks while it reads the whole store. Returns whether it has got to the end before a newer
    /// baseline was requested or `is_stopped` became true.
    pub fn read_baseline(
        &self,
        source: &BaselineSource,
        is_stopped: impl Fn() -> bool,
    ) -> Result<bool, StateError> {
        let comparable = &self.shared.comparable;
        let index = source.index();
        let hash = source.hash(|| !is_stopped() && comparable.baseline(index).is_some());
        let known = hash.as_ref().ok().copied().flatten();
        comparable.finish(index, known.map_or(Baseline::Unreadable, Baseline::Known));
        hash.map(|hash| hash.is_some())
    }
}
