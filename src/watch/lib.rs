//! Delivers events to watchers.
//!
//! One [`Hub`] per node follows the committed revisions and queues each for the streams with
//! matching watchers. Writers never wait for it: the hub pulls from a ring of recent revisions. A
//! watcher whose stream is full, or that starts in the past, is *unsynced* until catch-up has
//! replayed the missed revisions from the ring or from stored history. No event is ever dropped. A
//! compaction waits for unsynced watchers unless their clients are slow; one that it overtakes is
//! cancelled with the compacted revision.
//!
//! A watcher is a small record in a table. There is no task per watcher or stream: a
//! [`WatchStream`] is polled by its connection.

mod catchup;
mod encoded;
mod event_source;
mod group;
mod held_history;
mod history;
mod hub;
mod intervals;
mod lag;
mod large_revision;
pub mod limits;
mod metrics;
mod permissions;
mod previous;
mod response;
mod send_queue;
mod slab;
mod stream;
mod watcher;
mod watcher_index;
mod watcher_table;

#[cfg(test)]
mod tests;

pub use encoded::Output;
pub use hub::Hub;
pub use lag::LaggingWatcher;
pub use large_revision::Failure;
pub use response::is_forbidden;
pub use stream::{StreamOptions, WatchStream};
