//! Limits the number of catch-up watches, each of which may buffer a whole HTTP/2 window.
//!
//! A client that does not read never releases its slot, so slots are preempted: a watcher that
//! needs one takes it from a watch whose time slice is over. That watch later resumes at its next
//! revision in another slot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A fixed number of preemptible slots, each holding one catch-up watch.
pub(super) struct Slots<T> {
    capacity: usize,
    state: Mutex<State<T>>,
}

struct State<T> {
    taken: BTreeMap<SlotKey, Content<T>>,
    next: u64,
}

/// When a catch-up watch may be preempted, and a sequence number to make the map key unique.
type SlotKey = (Instant, u64);
type Content<T> = Arc<Mutex<Option<T>>>;

/// One of the limited, preemptible slots for catch-up watches; released when dropped.
pub(super) struct Slot<T> {
    slots: Arc<Slots<T>>,
    key: SlotKey,
    content: Content<T>,
}

impl<T> Slots<T> {
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, state: Mutex::new(State { taken: BTreeMap::new(), next: 0 }) })
    }

    /// Takes a catch-up watch slot for a time slice of `length`. If none is free, preempts one
    /// whose time slice is over and drops its value; `None` if there is no such slot.
    pub(super) fn take(self: &Arc<Self>, now: Instant, length: Duration) -> Option<Slot<T>> {
        let mut state = self.state.lock();
        if state.taken.len() >= self.capacity {
            let over = state.taken.first_entry().filter(|first| first.key().0 <= now)?;
            *over.remove().lock() = None;
        }
        state.next += 1;
        let key = (now + length, state.next);
        let content = Content::default();
        state.taken.insert(key, Arc::clone(&content));
        Some(Slot { slots: Arc::clone(self), key, content })
    }
}

impl<T> Slot<T> {
    pub(super) fn fill(&self, value: T) {
        *self.content.lock() = Some(value);
    }

    /// Runs `using` on the value in this slot; `None` if another watcher has preempted the slot.
    pub(super) fn with<R>(&self, using: impl FnOnce(&mut T) -> R) -> Option<R> {
        self.content.lock().as_mut().map(using)
    }
}

impl<T> Drop for Slot<T> {
    fn drop(&mut self) {
        self.slots.state.lock().taken.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME_SLICE: Duration = Duration::from_secs(10);

    #[test]
    fn a_slot_is_free_after_a_release_or_when_the_oldest_time_slice_ends() {
        let slots = Slots::new(2);
        let begun = Instant::now();
        let take = |after: Duration, name: char| {
            slots.take(begun + after, TIME_SLICE).inspect(|slot| slot.fill(name))
        };
        let first = take(Duration::ZERO, 'a').unwrap();
        drop(take(Duration::ZERO, 'b').unwrap());
        let third = take(TIME_SLICE / 2, 'c').unwrap();
        assert!(take(TIME_SLICE / 2, 'd').is_none());
        let fourth = take(TIME_SLICE, 'd').unwrap();
        let names = [&first, &third, &fourth].map(|slot| slot.with(|name| *name));
        assert_eq!(names, [None, Some('c'), Some('d')]);
        drop(first);
        assert!(take(TIME_SLICE, 'e').is_none(), "dropping a preempted slot must free nothing");
    }
}
