//! The order of the stores that one member has had.
//!
//! An incarnation is random. A store that begins once nothing depends on the member's former stores
//! counts instead, from [`FIRST_COUNTED`], so that every member accepts it without being asked first.
//!
//! Members store each other's incarnations, because a leader forgets what a peer has acknowledged
//! when it restarts, and could then not tell that the peer was wiped.

pub(super) const FIRST_COUNTED: u64 = 0xffff_ffff_ff00_0000;

pub(super) fn after(incarnation: u64) -> u64 {
    incarnation.saturating_add(1).max(FIRST_COUNTED)
}

/// Whether the store `newer` was allowed to continue for the store `older`.
pub fn supersedes(newer: u64, older: u64) -> bool {
    newer >= FIRST_COUNTED && newer > older
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counted_incarnation_supersedes_all_random_ones_and_those_before_it() {
        let stores = [7, u64::MAX / 2, after(7), after(after(7))];
        let superseded = |newer| stores.iter().filter(|older| supersedes(newer, **older)).count();
        assert_eq!(stores.map(superseded), [0, 0, 2, 3]);
    }
}
