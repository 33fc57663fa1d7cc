//! Bounds the watches that single watchers have at the cluster, each of which may hold its whole window.
//!
//! A client that does not read never comes to give a place back, so the one who needs a place takes it from a watch that
//! has had its turn. That one goes on at its next revision in another place.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Room for so many things.
pub(super) struct Places<T> {
    most: usize,
    state: Mutex<State<T>>,
}

struct State<T> {
    taken: BTreeMap<Turn, Content<T>>,
    next: u64,
}

/// When it ends, and a number that tells it from others.
type Turn = (Instant, u64);
type Content<T> = Arc<Mutex<Option<T>>>;

/// One place; it is free again when this is dropped.
pub(super) struct Place<T> {
    places: Arc<Places<T>>,
    turn: Turn,
    content: Content<T>,
}

impl<T> Places<T> {
    pub(super) fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, state: Mutex::new(State { taken: BTreeMap::new(), next: 0 }) })
    }

    /// An empty place for at least `length`, unless all are in their turn. What was in it is dropped.
    pub(super) fn take(self: &Arc<Self>, now: Instant, length: Duration) -> Option<Place<T>> {
        let mut state = self.state.lock();
        if state.taken.len() >= self.most {
            let over = state.taken.first_entry().filter(|first| first.key().0 <= now)?;
            *over.remove().lock() = None;
        }
        state.next += 1;
        let (turn, content) = ((now + length, state.next), Content::default());
        state.taken.insert(turn, Arc::clone(&content));
        Some(Place { places: Arc::clone(self), turn, content })
    }
}

impl<T> Place<T> {
    pub(super) fn fill(&self, thing: T) {
        *self.content.lock() = Some(thing);
    }

    /// Uses what is in it, unless the place went to another.
    pub(super) fn with<R>(&self, using: impl FnOnce(&mut T) -> R) -> Option<R> {
        self.content.lock().as_mut().map(using)
    }
}

impl<T> Drop for Place<T> {
    fn drop(&mut self) {
        self.places.state.lock().taken.remove(&self.turn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::clock::Clock;

    const TURN: Duration = Duration::from_secs(10);

    #[test]
    fn a_place_is_had_when_one_is_given_back_or_the_oldest_has_had_its_turn() {
        let (places, begun) = (Places::new(2), Clock.now());
        let take = |after: Duration, name: char| {
            places.take(begun + after, TURN).inspect(|place| place.fill(name))
        };
        let first = take(Duration::ZERO, 'a').unwrap();
        drop(take(Duration::ZERO, 'b').unwrap());
        let third = take(TURN / 2, 'c').unwrap();
        assert!(take(TURN / 2, 'd').is_none());
        let fourth = take(TURN, 'd').unwrap();
        let names = [&first, &third, &fourth].map(|place| place.with(|name| *name));
        assert_eq!(names, [None, Some('c'), Some('d')]);
        drop(first);
        assert!(take(TURN, 'e').is_none(), "a place that was lost is not given back");
    }
}
