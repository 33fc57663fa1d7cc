use std::path::Path;

use super::*;
use crate::engine::{Options, View};

/// The keys `[first]` to `[first + count - 1]`, each its own value, in chunks of three.
struct Numbers {
    first: u8,
    count: u8,
}

impl Run for Numbers {
    fn count(&self) -> u64 {
        self.count.into()
    }

    fn key(&self, position: u64) -> Bytes {
        vec![self.first + position as u8].into()
    }

    fn chunk(&self, positions: Range<u64>) -> Vec<Pair> {
        positions.take(3).map(|position| (self.key(position), self.key(position))).collect()
    }
}

/// Chunks in the runs of [`staged`].
const CHUNKS: usize = 5;

fn open(dir: &Path) -> Engine {
    Engine::open(dir, &Options::default()).unwrap()
}

/// Commits the key 1, and stages a batch with the keys 2 to 15, of which all but 9 and 15 are in runs.
fn staged(dir: &Path) -> Engine {
    let engine = open(dir);
    let mut batch = engine.batch();
    batch.put(Space::Records, &[1], &[1]);
    batch.commit().unwrap();
    let mut batch = engine.batch();
    batch.put_run(Arc::new(Numbers { first: 2, count: 7 }));
    batch.put(Space::Records, &[9], &[9]);
    batch.put_run(Arc::new(Numbers { first: 10, count: 5 }));
    batch.put(Space::Records, &[15], &[15]);
    batch.stage().unwrap();
    engine
}

fn keys(view: &View, space: Space, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Vec<u8> {
    let pairs = view.scan(space, from, to).map(Result::unwrap);
    pairs.inspect(|(key, value)| assert_eq!(key, value)).map(|(key, _)| key[0]).collect()
}

fn assert_holds(view: &View, expected: &[u8]) {
    assert_eq!(keys(view, Space::Records, Bound::Unbounded, Bound::Unbounded), expected);
    assert_eq!(view.scan(Space::Meta, Bound::Unbounded, Bound::Unbounded).count(), 0);
    for from in 0..17 {
        let value = view.get(Space::Records, &[from]).unwrap();
        assert_eq!(value, expected.contains(&from).then(|| Bytes::from(vec![from])));
        for to in [from, from + 1, from + 6] {
            let within = |range: Range<u8>| -> Vec<u8> {
                range.filter(|key| expected.contains(key)).collect()
            };
            let scan = |from: Bound<&[u8]>, to: Bound<&[u8]>| keys(view, Space::Records, from, to);
            assert_eq!(scan(Bound::Included(&[from]), Bound::Excluded(&[to])), within(from..to));
            let shifted = within(from + 1..to + 1);
            assert_eq!(scan(Bound::Excluded(&[from]), Bound::Included(&[to])), shifted);
        }
    }
}

#[test]
fn reads_see_all_of_a_run_however_much_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let engine = staged(dir.path());
    let all: Vec<u8> = (1..=15).collect();
    let mut views = vec![engine.view()];
    while engine.write_chunk().unwrap() {
        views.push(engine.view());
        assert!(all.iter().all(|key| engine.get(Space::Records, &[*key]).unwrap().is_some()));
    }
    assert_eq!(views.len(), 1 + CHUNKS);
    engine.commit_pending().unwrap();
    views.push(engine.view());
    views.iter().for_each(|view| assert_holds(view, &all));
}

#[test]
fn a_later_deletion_overrides_a_run_and_both_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let engine = staged(dir.path());
    let mut batch = engine.batch();
    batch.delete(Space::Records, &[4]);
    batch.stage().unwrap();
    let rest: Vec<u8> = (1..=15).filter(|key| *key != 4).collect();
    assert_holds(&engine.view(), &rest);
    engine.persist().unwrap();
    drop(engine);
    assert_holds(&open(dir.path()).view(), &rest);
}

#[test]
fn a_crash_after_any_chunk_loses_the_whole_batch() {
    let dir = tempfile::tempdir().unwrap();
    for chunks in 1..=CHUNKS {
        let engine = staged(dir.path());
        (0..chunks).for_each(|_| assert!(engine.write_chunk().unwrap()));
        drop(engine);
        assert_holds(&open(dir.path()).view(), &[1]);
    }
}

#[test]
fn an_interrupted_undo_is_completed_by_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let engine = staged(dir.path());
    engine.write_runs().unwrap();
    let mut undone = Changes::default();
    (3..6).for_each(|key| undone.set(Space::Records, vec![key].into(), None));
    engine.write(&undone).unwrap();
    drop(engine);
    assert_holds(&open(dir.path()).view(), &[1]);
}

#[test]
fn a_writer_over_its_limit_waits_for_a_part_of_the_runs_only() {
    let dir = tempfile::tempdir().unwrap();
    let engine = staged(dir.path());
    engine.throttle(0).unwrap();
    assert_eq!(engine.inner.runs.oldest().map(|(_, position)| position), Some(3));
    engine.write_runs().unwrap();
    engine.throttle(0).unwrap();
    assert_eq!(engine.inner.pending.waiting(), 0);
}
