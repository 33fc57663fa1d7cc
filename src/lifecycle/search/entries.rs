//! The entries of an abstract log, and the trail that a member keeps of them.

use crate::Trail;

/// Each entry has a number of its own, and a later one has a higher number. It is a whole term,
/// whose number is the entry's index: the leaders of two forks have forgotten each other's terms,
/// and only their batches tell them apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Entries(u128);

impl Entries {
    pub(super) fn push(&mut self, number: u64) {
        self.0 |= 1 << number;
    }

    pub(super) fn count(self) -> u64 {
        self.0.count_ones().into()
    }

    pub(super) fn starts_with(self, other: Self) -> bool {
        other.0 & !self.0 == 0
    }

    pub(super) fn is_ahead_of(self, other: Self) -> bool {
        self != other && self.starts_with(other)
    }

    pub(super) fn has_forked_from(self, other: Self) -> bool {
        !self.starts_with(other) && !other.starts_with(self)
    }

    fn numbers(self) -> impl Iterator<Item = u64> {
        let rests = std::iter::successors(Some(self.0), |rest| Some(rest & rest.checked_sub(1)?));
        rests.take_while(|rest| *rest != 0).map(|rest| rest.trailing_zeros().into())
    }

    /// An entry has one predecessor, so its number stands for all entries up to it.
    pub(super) fn hash_at(self, index: u64) -> u64 {
        self.numbers().take(index as usize).last().unwrap_or_default()
    }

    pub(super) fn trail(self) -> Trail {
        let mut trail = Trail::default();
        for (index, number) in (1..).zip(self.numbers()) {
            trail.add(index, index, Some(number));
        }
        trail
    }
}
