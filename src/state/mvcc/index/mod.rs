//! The key index: every key in memory with its newest state and the revisions and sizes of its
//! history.
//!
//! One writer owns an [`Index`]; readers hold a [`Root`], which never changes once they have it.

mod bulk;
pub mod checkpoint;
mod codec;
mod compact;
mod compacted_records;
mod delete;
mod deletion_queue;
mod key_entry;
mod key_history;
mod keys;
mod live;
#[cfg(test)]
mod model;
mod node;
mod reclaimable;
mod root;
mod shared_leaf;
#[cfg(test)]
mod tests;
mod writer;

use bytes::Bytes;

use etcd_base::types::revision::Revision;

pub use compacted_records::Dropped;
pub use deletion_queue::DeletionQueue;
pub use reclaimable::Reclaimable;
pub use root::Root;
pub use writer::Index;

/// What the index knows about a live key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyMeta {
    pub create: i64,
    /// Revision of the newest put, which identifies the record that holds the value.
    pub modified: Revision,
    /// Number of puts since the key was created, starting at 1.
    pub version: i64,
    /// ID of the lease that the key is attached to; zero for none.
    pub lease: i64,
}

/// The result of one step of index compaction.
#[derive(Clone, Debug, Default)]
pub struct Step {
    /// Records that compaction dropped from the index; the caller deletes them from storage.
    pub dropped: Dropped,
    /// The key at which the next compaction step resumes; `None` when the whole index is done.
    pub next: Option<Bytes>,
}
