//! A linearizability checker for registers: the Wing–Gong search with Lowe's memoization, key by
//! key.
//!
//! Every write has a unique value, so an overwritten value never returns. The search therefore
//! skips orders that overwrite a value before all operations that read it.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::operation::{Operation, Value};

/// Checks a history; the error holds the operations on the first key that is not linearizable.
pub fn check(history: &[Operation]) -> Result<(), Vec<Operation>> {
    let mut keys: BTreeMap<usize, Vec<Operation>> = BTreeMap::new();
    for operation in history {
        keys.entry(operation.key).or_default().push(*operation);
    }
    keys.into_values().try_for_each(|operations| {
        if Search::new(&operations).succeeds() { Ok(()) } else { Err(operations) }
    })
}

/// The call or the return of an operation.
#[derive(Clone, Copy)]
struct Moment {
    operation: usize,
    is_return: bool,
}

/// The search state: a doubly linked list of the calls and returns not yet linearized.
struct Search<'a> {
    operations: &'a [Operation],
    moments: Vec<Moment>,
    /// For each operation, the position of its return in `moments`.
    returns: Vec<usize>,
    /// The list's links. Position `end` is a sentinel that is both its head and its tail.
    next: Vec<usize>,
    before: Vec<usize>,
    end: usize,
}

impl<'a> Search<'a> {
    fn new(operations: &'a [Operation]) -> Self {
        let mut timed: Vec<(u64, Moment)> = Vec::new();
        for (operation, step) in operations.iter().enumerate() {
            let returned = if step.known() { step.returned } else { u64::MAX };
            timed.push((step.called, Moment { operation, is_return: false }));
            timed.push((returned, Moment { operation, is_return: true }));
        }
        // Calls sort before returns with the same time, so such operations count as concurrent.
        timed.sort_by_key(|(time, moment)| (*time, moment.is_return));
        let moments: Vec<Moment> = timed.into_iter().map(|(_, moment)| moment).collect();
        let end = moments.len();
        let mut returns = vec![0; operations.len()];
        for (position, moment) in moments.iter().enumerate().filter(|(_, moment)| moment.is_return)
        {
            returns[moment.operation] = position;
        }
        let next = (1..=end).chain([0]).collect();
        let before = [end].into_iter().chain(0..end).collect();
        Self { operations, moments, returns, next, before, end }
    }

    fn succeeds(mut self) -> bool {
        let mut left = self.operations.iter().filter(|operation| operation.known()).count();
        let mut done = vec![0_u64; self.operations.len().div_ceil(64)];
        let mut seen = HashSet::new();
        let mut taken = Vec::new();
        let mut held = None;
        let mut unseen: HashMap<Value, usize> = HashMap::new();
        for value in self.operations.iter().filter_map(Operation::saw) {
            *unseen.entry(value).or_default() += 1;
        }
        let mut position = self.next[self.end];
        while left > 0 {
            let moment = self.moments[position];
            let operation = &self.operations[moment.operation];
            if moment.is_return {
                // An operation returned without being linearized, so backtrack.
                let Some((last, previous)) = taken.pop() else { return false };
                let undone: Moment = self.moments[last];
                done[undone.operation / 64] ^= 1 << (undone.operation % 64);
                left += usize::from(self.operations[undone.operation].known());
                if let Some(value) = self.operations[undone.operation].saw() {
                    *unseen.entry(value).or_default() += 1;
                }
                held = previous;
                self.put_back(last);
                position = self.next[last];
                continue;
            }
            let waiting = |value: &Value| unseen.get(value).copied().unwrap_or(0);
            let own = usize::from(held.is_some() && operation.saw() == held);
            let final_for_held = held.as_ref().is_none_or(|value| waiting(value) == own);
            let after = operation.after(held).filter(|after| *after == held || final_for_held);
            if let Some(after) = after {
                done[moment.operation / 64] ^= 1 << (moment.operation % 64);
                if seen.insert((done.clone(), after)) {
                    taken.push((position, held));
                    if let Some(value) = operation.saw() {
                        *unseen.entry(value).or_default() -= 1;
                    }
                    left -= usize::from(operation.known());
                    held = after;
                    self.take(position);
                    position = self.next[self.end];
                    continue;
                }
                done[moment.operation / 64] ^= 1 << (moment.operation % 64);
            }
            position = self.next[position];
        }
        true
    }

    /// Unlinks a call and its return from the list.
    fn take(&mut self, call: usize) {
        for position in [call, self.returns[self.moments[call].operation]] {
            let before = self.before[position];
            let next = self.next[position];
            self.next[before] = next;
            self.before[next] = before;
        }
    }

    /// Undoes the last [`Self::take`].
    fn put_back(&mut self, call: usize) {
        for position in [self.returns[self.moments[call].operation], call] {
            let before = self.before[position];
            let next = self.next[position];
            self.next[before] = position;
            self.before[next] = position;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::operation::Action::{Delete, Get, Put, Swap};
    use super::super::operation::Outcome::{Done, Read, Swapped, Unknown};
    use super::super::operation::{Action, Outcome};
    use super::*;

    type Step = (u64, u64, Action, Outcome);

    fn operations(step: &[Step]) -> Vec<Operation> {
        let operation = |(client, step): (usize, &Step)| Operation {
            client,
            key: 0,
            called: step.0,
            returned: step.1,
            action: step.2,
            outcome: step.3,
        };
        step.iter().enumerate().map(operation).collect()
    }

    const SWAP: Action = Swap { from: Some(1), to: 2 };

    #[test]
    fn histories_of_one_register_pass() {
        let good: [&[Step]; 10] = [
            &[],
            &[(0, 1, Get, Read(None)), (2, 3, Put(1), Done), (4, 5, Get, Read(Some(1)))],
            // A write in progress may be visible or not, and may become visible between two reads.
            &[(0, 9, Put(1), Done), (1, 2, Get, Read(None)), (3, 4, Get, Read(Some(1)))],
            &[(0, 9, Put(1), Done), (0, 9, Put(2), Done), (10, 11, Get, Read(Some(1)))],
            // A write without a response may take effect late, or never.
            &[(0, 0, Put(1), Unknown), (5, 6, Get, Read(None)), (7, 8, Get, Read(Some(1)))],
            &[(0, 0, Put(1), Unknown), (5, 6, Get, Read(None))],
            // The swap failed because of a value that no read observed.
            &[
                (0, 0, Put(1), Unknown),
                (5, 6, Get, Read(None)),
                (7, 8, Swap { from: None, to: 2 }, Swapped(false)),
                (9, 10, Put(3), Done),
            ],
            &[(0, 1, Put(1), Done), (2, 3, SWAP, Swapped(true)), (4, 5, Get, Read(Some(2)))],
            &[(0, 1, Put(1), Done), (2, 0, SWAP, Unknown), (4, 5, Get, Read(Some(2)))],
            &[(0, 1, Put(1), Done), (2, 0, Delete, Unknown), (4, 5, Get, Read(None))],
        ];
        for step in good {
            assert_eq!(check(&operations(step)), Ok(()));
        }
    }

    #[test]
    fn non_linearizable_histories_are_rejected() {
        let bad: [&[Step]; 9] = [
            // A stale read, a lost write, an invented value, and values that were seen and then
            // vanished.
            &[(0, 1, Put(1), Done), (2, 3, Put(2), Done), (4, 5, Get, Read(Some(1)))],
            &[(0, 1, Put(1), Done), (2, 3, Get, Read(None))],
            &[(0, 1, Get, Read(Some(7)))],
            &[(0, 9, Put(1), Done), (1, 2, Get, Read(Some(1))), (3, 4, Get, Read(None))],
            &[(0, 0, Put(1), Unknown), (5, 6, Get, Read(Some(1))), (7, 8, Get, Read(None))],
            // A value is read before its write was called.
            &[(0, 1, Get, Read(Some(1))), (2, 0, Put(1), Unknown)],
            // Two swaps from the same value both succeed.
            &[
                (0, 1, Put(1), Done),
                (2, 9, SWAP, Swapped(true)),
                (2, 9, Swap { from: Some(1), to: 3 }, Swapped(true)),
            ],
            &[(0, 1, Put(1), Done), (2, 3, SWAP, Swapped(false))],
            &[(0, 1, Put(1), Done), (2, 3, Delete, Done), (4, 5, Get, Read(Some(1)))],
        ];
        for step in bad {
            assert!(check(&operations(step)).is_err(), "{step:?}");
        }
    }

    #[test]
    fn keys_are_checked_independently() {
        let mut step = operations(&[(0, 1, Put(1), Done), (2, 3, Get, Read(None))]);
        step[1].key = 1;
        assert_eq!(check(&step), Ok(()));
    }

    #[test]
    fn much_at_once_is_no_trouble() {
        let mut step: Vec<Step> = (0..40).map(|value| (0, 0, Put(value), Unknown)).collect();
        step.extend(
            (0..40).map(|value| (100 + 2 * value, 101 + 2 * value, Get, Read(Some(value)))),
        );
        assert_eq!(check(&operations(&step)), Ok(()));
        step.push((500, 501, Get, Read(Some(3))));
        assert!(check(&operations(&step)).is_err());
    }
}
