//! Lets the tests of other crates hold the engine in a state that is otherwise brief.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::atomic::Ordering;

use super::Engine;

impl Engine {
    /// Pretends from now on that a merge of the database's tables is running.
    pub fn seem_to_merge(&self) {
        self.inner.merges.store(true, Ordering::Release);
    }

    /// Runs `work` while nothing is committed. Its argument writes the next chunk of a run.
    pub fn without_commits<T>(&self, work: impl FnOnce(&dyn Fn()) -> T) -> T {
        self.inner.pending.exclusively(|| work(&|| assert!(self.write_chunk().unwrap())))
    }
}
