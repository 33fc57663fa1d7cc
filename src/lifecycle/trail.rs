//! Which leaders wrote the entries that a member has applied.
//!
//! Raft assumes that a committed entry is in the log of every later leader. A member that is put back
//! from a copy breaks that: the log forks, and one index has two entries. Two trails show a fork
//! however far one member is behind, and after the entries have left the log.

use std::fmt;

/// A trail forgets older terms.
const MAX_TERMS: usize = 1024;
/// The terms in an excerpt.
const EXCERPT_TERMS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Term {
    number: u64,
    /// The first index that is known to be of this term.
    first: u64,
    /// Identifies the term's first batch of requests; zero if that is not known. Members that have
    /// forgotten a term can elect a second leader in it.
    nonce: u64,
}

/// Indexes count from 1. The text form is the applied index, followed by ` TERM:FIRST:NONCE` for
/// each term, all in hex.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trail {
    applied: u64,
    /// Ascending, and without a gap up to `applied`.
    terms: Vec<Term>,
    /// Whether the newest term was seen from its start, and has had no batch yet.
    awaits_nonce: bool,
}

impl Trail {
    /// The trail of a state whose last entry has this term and index. The `stored` one may be ahead
    /// of the state, or lack the terms that an earlier release has applied. `is_exact` is false if a
    /// tool has chosen that term.
    pub fn resume(stored: Option<Self>, term: u64, applied: u64, is_exact: bool) -> Self {
        let mut terms = stored.map(|trail| trail.terms).unwrap_or_default();
        terms.retain(|known| known.first <= applied);
        if terms.last().is_none_or(|last| last.number != term) {
            terms =
                Vec::from_iter(is_exact.then_some(Term { number: term, first: applied, nonce: 0 }));
        }
        Self { applied, terms, awaits_nonce: false }
    }

    /// Adds the next committed entry, with the ID of its batch if it has one. Returns whether a term
    /// has changed.
    pub fn add(&mut self, term: u64, index: u64, batch: Option<u64>) -> bool {
        let is_new = self.terms.last().is_none_or(|last| last.number != term);
        if is_new {
            self.awaits_nonce = self.applied == 0 || !self.terms.is_empty();
            self.terms.drain(..self.terms.len().saturating_sub(MAX_TERMS - 1));
            self.terms.push(Term { number: term, first: index, nonce: 0 });
        }
        self.applied = index;
        match self.terms.last_mut().zip(batch.filter(|_| self.awaits_nonce)) {
            Some((last, nonce)) => {
                last.nonce = nonce;
                self.awaits_nonce = false;
                true
            }
            None => is_new,
        }
    }

    /// The newest terms up to `index`: what a member that has applied as much needs for
    /// [`Self::fork_from`].
    pub fn excerpt(&self, index: u64) -> Self {
        let known = self.up_to(index);
        let terms = known.iter().skip(known.len().saturating_sub(EXCERPT_TERMS)).copied().collect();
        Self { applied: self.applied.min(index), terms, awaits_nonce: false }
    }

    fn up_to(&self, index: u64) -> &[Term] {
        let count = self.terms.partition_point(|term| term.first <= index);
        self.terms.get(..count).unwrap_or_default()
    }

    /// Whether no log that has the applied entries can have an entry of `term` at `index`.
    pub fn rules_out(&self, term: u64, index: u64) -> bool {
        match self.up_to(index).last() {
            Some(known) if index > self.applied => term < known.number,
            Some(known) => term != known.number,
            None => self.terms.first().is_some_and(|oldest| term > oldest.number),
        }
    }

    /// The newest index that both have applied, if their logs have forked.
    pub fn fork_from(&self, other: &Self) -> Option<u64> {
        let common = self.applied.min(other.applied);
        let is_reused = |theirs: &Term| {
            let position = self.terms.binary_search_by_key(&theirs.number, |own| own.number);
            let own = position.ok().and_then(|position| self.terms.get(position));
            own.is_some_and(|own| own.nonce != 0 && theirs.nonce != 0 && own.nonce != theirs.nonce)
        };
        let is_foreign = |term: &Term| self.rules_out(term.number, term.first) || is_reused(term);
        let last = other.up_to(common).last();
        let has_forked = last.is_some_and(|term| self.rules_out(term.number, common))
            || other.terms.iter().any(is_foreign);
        has_forked.then_some(common)
    }

    pub fn parse(text: &str) -> Option<Self> {
        let hex = |word: &str| u64::from_str_radix(word, 16).ok();
        let term = |word: &str| {
            let (number, rest) = word.split_once(':')?;
            let (first, nonce) = rest.split_once(':')?;
            Some(Term { number: hex(number)?, first: hex(first)?, nonce: hex(nonce)? })
        };
        let mut words = text.split(' ');
        let applied = hex(words.next()?)?;
        let terms: Vec<Term> = words.map(term).collect::<Option<_>>()?;
        let ascends =
            terms.is_sorted_by(|one, next| one.number < next.number && one.first < next.first);
        ascends.then_some(Self { applied, terms, awaits_nonce: false })
    }
}

impl fmt::Display for Trail {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:x}", self.applied)?;
        self.terms
            .iter()
            .try_for_each(|it| write!(out, " {:x}:{:x}:{:x}", it.number, it.first, it.nonce))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The term of each entry, and the ID of its batch.
    type Log = Vec<(u64, Option<u64>)>;

    /// All logs of up to four entries in which each leader begins with a blank entry. A leader may
    /// skip a term, and two different leaders may have any term.
    fn logs() -> Vec<Log> {
        let mut all: Vec<(Log, u64)> = vec![(Vec::new(), 1)];
        let mut next = 0;
        while let Some((log, leader)) = all.get(next).cloned() {
            next += 1;
            let term = log.last().map_or(0, |(term, _)| *term);
            // A batch's ID depends on all that its leader has seen.
            let id = leader * 8 + log.len() as u64;
            let mut entries = vec![(term + 1, None, 1), (term + 1, None, 2), (term + 2, None, 3)];
            entries.extend((term > 0).then_some((term, Some(id), 0)));
            for (term, batch, choice) in entries.into_iter().filter(|_| log.len() < 4) {
                all.push(([log.clone(), vec![(term, batch)]].concat(), leader * 4 + choice));
            }
        }
        all.into_iter().map(|(log, _)| log).collect()
    }

    /// The trail of a member that restarts after `restart` entries, with or without its stored trail.
    fn trail(log: &Log, restart: usize, keeps: bool) -> Trail {
        let mut trail = Trail::default();
        for (index, (term, batch)) in (1..).zip(log) {
            trail.add(*term, index, *batch);
            if index == restart as u64 {
                let stored = Trail::parse(&trail.to_string()).filter(|_| keeps);
                trail = Trail::resume(stored, *term, index, true);
            }
        }
        trail
    }

    #[test]
    fn two_members_find_a_fork_if_neither_log_continues_the_other() {
        let logs = logs();
        let trails: Vec<Trail> = logs.iter().map(|log| trail(log, 0, true)).collect();
        for (one, own) in logs.iter().zip(&trails) {
            for (other, theirs) in logs.iter().zip(&trails) {
                let has_forked = !one.starts_with(other) && !other.starts_with(one);
                let found = own.fork_from(&theirs.excerpt(own.applied)).is_some()
                    || theirs.fork_from(&own.excerpt(theirs.applied)).is_some();
                // Two terms without a request look alike. The running hashes tell such logs apart.
                let ends = one.iter().zip(other).next_back();
                let is_alike = ends.is_some_and(|(one, other)| one == other && one.1.is_none());
                assert!(found == has_forked || has_forked && is_alike, "{one:?} and {other:?}");
            }
        }
    }

    #[test]
    fn restarts_and_earlier_releases_make_no_fork() {
        for log in logs() {
            for (length, restart) in (0..=log.len()).flat_map(|it| (0..5).map(move |at| (it, at))) {
                for keeps in [false, true] {
                    let behind = trail(&log[..length].to_vec(), restart, keeps);
                    let ahead = trail(&log, 4 - restart, !keeps);
                    assert_eq!(behind.fork_from(&ahead), None, "{log:?}");
                    assert_eq!(ahead.fork_from(&behind), None, "{log:?}");
                    assert!((1..).zip(&log).all(|(at, (term, _))| !behind.rules_out(*term, at)));
                }
            }
        }
    }

    #[test]
    fn a_stored_trail_that_misses_terms_or_is_ahead_is_cut_to_what_is_known() {
        let stored = Trail::parse("9 2:1:a 3:5:b");
        let resumed = |term, index, is_exact| Trail::resume(stored.clone(), term, index, is_exact);
        assert_eq!(resumed(3, 12, true).to_string(), "c 2:1:a 3:5:b");
        assert_eq!(resumed(2, 4, true).to_string(), "4 2:1:a");
        assert_eq!(resumed(7, 12, true).to_string(), "c 7:c:0");
        assert_eq!(resumed(7, 12, false).to_string(), "c");
        for text in ["", "x", "9 2:1", "9 3:1:0 2:5:0"] {
            assert_eq!(Trail::parse(text), None, "{text}");
        }
    }

    #[test]
    fn only_the_newest_terms_are_kept() {
        let mut trail = Trail::default();
        for term in 1..3000 {
            trail.add(term, term, None);
        }
        assert_eq!(trail.terms.len(), MAX_TERMS);
        assert!(
            trail.rules_out(2001, 2000) && !trail.rules_out(2000, 2000) && !trail.rules_out(5, 5)
        );
    }
}
