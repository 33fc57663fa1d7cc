//! Keys, their histories and their values.
//!
//! Records hold the history on disk, keyed by revision; the index in memory names the records of
//! every key. Apply alone writes, through `write::Writer`; readers work on an immutable root.

pub(super) mod batched_reads;
pub mod cache;
pub mod holds;
pub mod index;
pub(super) mod rebuild_index;
pub mod recent_events;

pub(super) mod compaction;
pub(super) mod read;
pub(super) mod record;
mod spare_cores;
mod tombstones;
pub(super) mod write;

pub use index::checkpoint;
