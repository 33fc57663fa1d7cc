//! Cross-checks the histories of a workload's clients and watchers.

use std::collections::BTreeSet;

use super::checker;
use super::operation::{Operation, Value};
use super::recording::{Acknowledged, History, number};
use super::watcher::Event;
use crate::support::cluster::Cluster;
use crate::support::cluster::requests::{local, one};

pub(super) struct Report {
    pub(super) history: Vec<History>,
    pub(super) seen: Vec<Vec<Event>>,
    pub(super) keys: Vec<String>,
}

impl Report {
    pub(super) fn operations(&self) -> usize {
        self.history.iter().map(|history| history.operations.len()).sum()
    }

    /// Checks that all watchers saw the same events, including every acknowledged write, and that
    /// the clients' history is linearizable.
    pub(super) fn check(&self) {
        let first = &self.seen[0];
        for other in &self.seen {
            let parted = first.iter().zip(other).find(|(a, b)| a != b);
            assert_eq!(parted, None, "watchers saw different events");
            assert_eq!(first.len(), other.len(), "a watcher saw more than another");
        }
        for written in self.history.iter().flat_map(|history| &history.acknowledged) {
            self.check_seen(*written);
        }
        if let Err(operations) = checker::check(&self.history()) {
            let lines: Vec<String> =
                operations.iter().map(|history| format!("{history:?}")).collect();
            panic!("not linearizable:\n{}", lines.join("\n"));
        }
    }

    /// All operations, except writes with an unknown outcome that no watcher saw.
    fn history(&self) -> Vec<Operation> {
        let done: BTreeSet<Value> = self.seen[0].iter().filter_map(|event| event.value).collect();
        let history = self.history.iter().flat_map(|history| history.operations.iter().copied());
        history
            .filter(|operation| {
                operation.known() || operation.writes().is_none_or(|value| done.contains(&value))
            })
            .collect()
    }

    fn check_seen(&self, written: Acknowledged) {
        let events = &self.seen[0];
        let node = events.binary_search_by_key(&written.revision, |event| event.revision);
        let event = node.ok().map(|node| &events[node]);
        let found = event.is_some_and(|event| {
            event.key == self.keys[written.key] && event.value == written.value
        });
        assert!(found, "lost: {written:?}, at its revision there is {event:?}");
    }

    /// Checks that every running member stores the value of each key's last event.
    pub(super) async fn check_stored(&self, cluster: &Cluster) {
        for (node, key) in cluster
            .running()
            .into_iter()
            .flat_map(|node| self.keys.iter().map(move |key| (node, key)))
        {
            let last = self.seen[0].iter().rev().find(|event| event.key == *key);
            let stored = local(&cluster.members[node].client, one(key)).await;
            let stored = stored.kvs.first().map(|kv| number(&kv.value));
            assert_eq!(stored, last.and_then(|event| event.value), "{key} at member {node}");
        }
    }
}

#[test]
fn events_that_are_missing_repeated_reordered_or_altered_are_found() {
    let event = |revision, value| Event { revision, key: "k".into(), value: Some(value) };
    let passes = |seen: [&[Event]; 2]| {
        let acknowledged = vec![Acknowledged { key: 0, value: Some(2), revision: 6 }];
        let history = vec![History { operations: Vec::new(), acknowledged }];
        let report =
            Report { history, seen: seen.map(<[_]>::to_vec).into(), keys: vec!["k".into()] };
        std::panic::catch_unwind(|| report.check()).is_ok()
    };
    let good = [event(5, 1), event(6, 2)];
    assert!(passes([&good, &good]));
    assert!(!passes([&good, &good[1..]]));
    assert!(!passes([&good, &[event(5, 1), event(6, 2), event(6, 2)]]));
    assert!(!passes([&good, &[event(6, 2), event(5, 1)]]));
    assert!(!passes([&good, &[event(5, 9), event(6, 2)]]));
    // All watchers agree, but an acknowledged write is missing.
    assert!(!passes([&good[..1], &good[..1]]));
}
