//! The set of watchers that watch the same key range.

use std::collections::BTreeSet;

/// A set of watchers, by their slot in the watcher table; no allocation for the usual single one.
#[derive(Debug)]
pub(super) enum Group {
    One(u32),
    Many(BTreeSet<u32>),
}

impl Group {
    pub(super) fn insert(&mut self, number: u32) {
        match self {
            Self::One(first) => *self = Self::Many([*first, number].into()),
            Self::Many(all) => {
                all.insert(number);
            }
        }
    }

    /// Removes a watcher. Returns `true` if the group is now empty and should be dropped.
    pub(super) fn remove(&mut self, number: u32) -> bool {
        match self {
            Self::One(only) => *only == number,
            Self::Many(all) => {
                all.remove(&number);
                all.is_empty()
            }
        }
    }

    pub(super) fn visit(&self, visit: &mut impl FnMut(u32)) {
        match self {
            Self::One(only) => visit(*only),
            Self::Many(all) => all.iter().copied().for_each(visit),
        }
    }
}
