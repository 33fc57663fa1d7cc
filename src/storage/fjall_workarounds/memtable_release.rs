//! Frees flushed memtables on a separate thread.
//!
//! fjall drops a flushed memtable while it holds the locks that a commit needs, and freeing 100,000
//! records takes 40 to 60 ms. This module keeps an extra `Arc` to every memtable, so that fjall's
//! drop frees nothing, and drops that last reference on a thread of its own.

use std::any::Any;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fjall::{AbstractTree, Keyspace};
use parking_lot::Mutex;

use crate::keyspace::Space;
use etcd_base::tasks::Backoff;

/// First interval for polling whether fjall has dropped a memtable. The interval doubles, because a
/// reader can keep a memtable alive for long.
const FIRST_POLL: Duration = Duration::from_millis(5);
const MAX_POLL: Duration = Duration::from_millis(500);

/// A memtable; fjall does not export the type.
type Memtable = Arc<dyn Any + Send + Sync>;

/// The active memtable of each keyspace.
#[derive(Default)]
pub(crate) struct Memtables {
    newest: Mutex<[Option<Memtable>; Space::ALL.len()]>,
}

impl Memtables {
    /// Takes a reference to the keyspace's active memtable, and schedules the previous one to be
    /// freed after its flush. Must be called after every write, so that no memtable is missed.
    pub(crate) fn retain(&self, space: Space, keyspace: &Keyspace) -> bool {
        let memtable = keyspace.tree.active_memtable();
        let is_full = memtable.size() >= space.max_memtable_bytes();
        let memtable: Memtable = memtable;
        let mut newest = self.newest.lock();
        let Some(held) = newest.get_mut(space.slot()) else { return is_full };
        if held.as_ref().is_some_and(|held| Arc::ptr_eq(held, &memtable)) {
            return is_full;
        }
        let before = held.replace(memtable);
        let is_new = before.is_some();
        before.into_iter().for_each(free);
        is_full || is_new
    }
}

/// Frees a memtable once this is its last reference. If no thread can be spawned, fjall frees it.
fn free(memtable: Memtable) {
    let wait = move || {
        let mut backoff = Backoff::new(FIRST_POLL, MAX_POLL);
        while Arc::strong_count(&memtable) > 1 {
            thread::park_timeout(backoff.next_pause());
        }
    };
    let _ = thread::Builder::new().name("free-buffer".into()).spawn(wait);
}
