//! Shrinks a failing sequence with proptest, by removing steps and parts of transactions.

use std::fmt::Debug;

use etcd::proto::etcdserverpb::TxnRequest;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use super::step::{Action, Step};

/// Returns the smallest sequence for which `fails` holds that is found in `max_replays` calls.
/// The value tree is driven here because proptest's own runner cannot await a test.
pub(super) async fn shrink(
    mut steps: Vec<Step>,
    max_replays: usize,
    mut fails: impl AsyncFnMut(&[Step]) -> bool,
) -> Vec<Step> {
    let mut replays = 0;
    loop {
        let before = steps.clone();
        let strategies: Vec<_> = steps.iter().map(parts).collect();
        let mut tree = subsequence(&strategies).new_tree(&mut TestRunner::deterministic()).unwrap();
        while replays < max_replays && tree.simplify() {
            let candidate = tree.current();
            if candidate == steps {
                continue;
            }
            replays += 1;
            if fails(&candidate).await {
                steps = candidate;
            } else {
                tree.complicate();
            }
        }
        if steps == before {
            return steps;
        }
    }
}

/// Starts as all of `items`, and shrinks by removing halves, then quarters, down to single items.
/// proptest's `vec` removes one item at a time, which would take a replay for each step.
fn subsequence<T: Clone + Debug + 'static>(items: &[BoxedStrategy<T>]) -> BoxedStrategy<Vec<T>> {
    let content = match items {
        [] => return Just(Vec::new()).boxed(),
        [item] => item.clone().prop_map(|item| vec![item]).boxed(),
        _ => {
            let (left, right) = items.split_at(items.len() / 2);
            (subsequence(left), subsequence(right))
                .prop_map(|(left, right)| [left, right].concat())
                .boxed()
        }
    };
    (prop::bool::weighted(1.0), content)
        .prop_map(|(keep, content)| if keep { content } else { Vec::new() })
        .boxed()
}

/// Starts as `step`. A transaction shrinks by losing comparisons and operations.
fn parts(step: &Step) -> BoxedStrategy<Step> {
    fn some_of<T: Clone + Debug + 'static>(items: &[T]) -> BoxedStrategy<Vec<T>> {
        subsequence(&items.iter().map(|item| Just(item.clone()).boxed()).collect::<Vec<_>>())
    }
    let Some(Action::Txn(txn)) = &step.action else { return Just(step.clone()).boxed() };
    (some_of(&txn.compare), some_of(&txn.success), some_of(&txn.failure))
        .prop_map(|(compare, success, failure)| {
            Step::new(Action::Txn(TxnRequest { compare, success, failure }))
        })
        .boxed()
}
