//! The order of the stores that one member has had.
//!
//! An incarnation is random. A store that may continue for a lost one takes that store's incarnation
//! and counts up its highest 16 bits, so every member can tell without being asked first.

/// The difference between an incarnation and the next one.
pub(super) const GENERATION: u64 = 1 << 48;

pub(super) fn after(incarnation: u64) -> u64 {
    incarnation.wrapping_add(GENERATION)
}

/// Whether the store `newer` was allowed to continue for the store `older`.
pub fn supersedes(newer: u64, older: u64) -> bool {
    let distance = newer.wrapping_sub(older);
    distance.is_multiple_of(GENERATION) && distance.cast_signed() > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_incarnations_after_one_supersede_it() {
        for first in [0, 7, u64::MAX / 2, u64::MAX] {
            let third = after(after(first));
            assert!(supersedes(after(first), first) && supersedes(third, first));
            assert!(!supersedes(first, first) && !supersedes(first, third));
            assert!(!supersedes(third ^ 1, first));
        }
    }
}
