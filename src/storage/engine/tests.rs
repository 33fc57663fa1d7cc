//! What the layers above rely on in the state database.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use fjall::AbstractTree;

use super::{Engine, MOST_LEFT, Options, Space, StorageError, View};
use crate::storage::journal;
use crate::types::clock::Clock;

impl Engine {
    /// Has it look from now on as if a merge went on.
    pub(crate) fn seem_to_merge(&self) {
        self.inner.merges.store(true, Ordering::Release);
    }
}

fn open(dir: &Path) -> Engine {
    Engine::open(dir, &Options::default()).unwrap()
}

fn keys(engine: &Engine, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Vec<Bytes> {
    engine.scan(Space::Records, from, to).map(|pair| pair.unwrap().0).collect()
}

fn fill(engine: &Engine, names: &[&str]) {
    let mut batch = engine.batch();
    for name in names {
        batch.put(Space::Records, name.as_bytes(), name.as_bytes());
    }
    batch.commit().unwrap();
}

#[test]
fn a_batch_is_whole_across_keyspaces_and_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let mut batch = engine.batch();
    assert!(batch.is_empty());
    for space in Space::ALL {
        batch.put(space, b"k", space.name().as_bytes());
        batch.put_bytes(space, "gone".into(), Bytes::from_static(b"x"));
        batch.delete(space, b"gone");
    }
    assert_eq!(batch.len(), 12);
    assert_eq!(engine.get(Space::Meta, b"k").unwrap(), None);
    batch.commit().unwrap();
    engine.persist().unwrap();
    drop(engine);
    let engine = open(dir.path());
    for space in Space::ALL {
        assert_eq!(engine.get(space, b"k").unwrap().unwrap(), space.name());
        assert_eq!(engine.get(space, b"gone").unwrap(), None);
    }
    assert!(engine.disk_bytes() > 0);
}

#[test]
fn what_was_flushed_is_not_replayed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, &["a", "b"]);
    assert!(engine.database().unwrap().db.write_buffer_size() > 0);
    engine.persist().unwrap();
    engine.flush().unwrap();
    drop(engine);
    let engine = open(dir.path());
    assert_eq!(engine.database().unwrap().db.write_buffer_size(), 0);
    assert_eq!(keys(&engine, Bound::Unbounded, Bound::Unbounded), ["a", "b"]);
}

/// Of a keyspace whose newest change is a deletion nothing is left once its tables are merged.
#[test]
fn journals_go_though_a_keyspace_is_empty_and_idle() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    for change in [Some("lease"), None] {
        let mut batch = engine.batch();
        match change {
            Some(value) => batch.put(Space::Leases, b"1", value.as_bytes()),
            None => batch.delete(Space::Leases, b"1"),
        }
        batch.commit().unwrap();
    }
    let mut dice = Dice(1);
    let noise: Vec<u8> = (0..1 << 20).map(|_| dice.below(256).to_le_bytes()[0]).collect();
    let fill = |megabytes: u64| {
        for number in 0..megabytes {
            let mut batch = engine.batch();
            batch.put(Space::Records, &number.to_be_bytes(), &noise);
            batch.commit().unwrap();
        }
    };
    fill(70);
    engine.flush().unwrap();
    engine.merge(Space::Leases).unwrap();
    fill(570);
    engine.flush().unwrap();
    let journals = journal::list(dir.path()).unwrap().len();
    assert!(journals <= 4, "{journals} journals are left");
}

#[test]
fn buffers_that_were_written_out_are_freed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, &["a", "b"]);
    let buffer =
        Arc::downgrade(&engine.database().unwrap().space(Space::Records).tree.active_memtable());
    for _ in 0..3 {
        engine.flush().unwrap();
        fill(&engine, &["a", "b"]);
    }
    let begun = Clock.now();
    while buffer.strong_count() > 0 {
        assert!(Clock.now() - begun < Duration::from_secs(60), "{} owners", buffer.strong_count());
        std::thread::park_timeout(Duration::from_millis(1));
    }
}

#[test]
fn scans_respect_their_bounds() {
    use Bound::{Excluded, Included, Unbounded};
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, &["a", "b", "c", "d"]);
    assert_eq!(keys(&engine, Unbounded, Unbounded), ["a", "b", "c", "d"]);
    assert_eq!(keys(&engine, Included(b"b"), Excluded(b"d")), ["b", "c"]);
    assert_eq!(keys(&engine, Excluded(b"b"), Included(b"d")), ["c", "d"]);
    for (from, to) in [(Included(&b"c"[..]), Included(&b"b"[..])), (Excluded(b"b"), Excluded(b"b"))]
    {
        assert!(keys(&engine, from, to).is_empty());
    }
}

#[test]
fn a_view_keeps_its_moment() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, &["a", "b"]);
    let view = engine.view();
    let mut batch = engine.batch();
    batch.put(Space::Records, b"a", b"changed");
    batch.delete(Space::Records, b"b");
    batch.put(Space::Records, b"c", b"new");
    batch.commit().unwrap();
    assert_eq!(view.get(Space::Records, b"a").unwrap().unwrap(), "a");
    let seen = view.scan(Space::Records, Bound::Unbounded, Bound::Unbounded);
    assert_eq!(seen.map(|pair| pair.unwrap().1).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(keys(&engine, Bound::Unbounded, Bound::Unbounded), ["a", "c"]);
}

#[test]
fn many_keys_are_deleted_in_steps() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let mut batch = engine.batch();
    for number in 0..10_000_u32 {
        batch.put(Space::Records, &number.to_be_bytes(), b"x");
    }
    batch.commit().unwrap();
    let doomed = (0..10_000_u32).filter(|number| number % 10 != 0).map(u32::to_be_bytes);
    engine.delete_many(Space::Records, doomed).unwrap();
    assert_eq!(keys(&engine, Bound::Unbounded, Bound::Unbounded).len(), 1000);
}

#[test]
fn a_bulk_load_is_there_at_once_and_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let pair = |key: u32| (Bytes::copy_from_slice(&key.to_be_bytes()), Bytes::from_static(b"v"));
    let pairs = (0..5000).map(|key| Ok::<_, StorageError>(pair(key)));
    assert_eq!(engine.load(Space::Records, pairs).unwrap(), 5000);
    assert_eq!(keys(&engine, Bound::Unbounded, Bound::Unbounded).len(), 5000);
    drop(engine);
    let engine = open(dir.path());
    assert_eq!(keys(&engine, Bound::Unbounded, Bound::Unbounded).len(), 5000);

    let unsorted = [3, 5, 4].map(|key| Ok::<_, StorageError>(pair(key)));
    let error = engine.load(Space::Leases, unsorted).unwrap_err();
    assert!(matches!(error, StorageError::Unsorted { position: 2, .. }), "{error}");
    assert_eq!(engine.get(Space::Leases, &3_u32.to_be_bytes()).unwrap(), None);
}

/// fjall recovers buffers from its journal at open; the engine is to be writable at once.
#[test]
fn a_killed_database_is_whole_and_writable() {
    let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let engine = open(dir.path());
    for round in 0..50_u32 {
        let mut batch = engine.batch();
        batch.put(Space::Meta, b"round", &round.to_be_bytes());
        for number in 0..200_u32 {
            let key = [round.to_be_bytes(), number.to_be_bytes()].concat();
            batch.put(Space::Records, &key, &[7; 100]);
        }
        batch.commit().unwrap();
    }
    // A copy is what a kill leaves only while no buffer is being written out.
    assert_eq!(
        engine.database().unwrap().space(Space::Records).tree.active_memtable().len(),
        10_000
    );
    copy_tree(dir.path(), copy.path());
    drop(engine);
    let engine = open(copy.path());
    assert_eq!(engine.get(Space::Meta, b"round").unwrap().unwrap(), &49_u32.to_be_bytes()[..]);
    assert_eq!(keys(&engine, Bound::Unbounded, Bound::Unbounded).len(), 10_000);
    fill(&engine, &["more"]);
}

fn copy_tree(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_tree(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Numbers that are the same in every run.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        (self.0 >> 33) % end
    }

    fn key(&mut self) -> [u8; 1] {
        [b'a' + u8::try_from(self.below(20)).unwrap()]
    }
}

#[test]
fn what_is_left_reads_as_what_is_committed() {
    type Model = std::collections::BTreeMap<Vec<u8>, Vec<u8>>;
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let (mut dice, mut model, mut views) = (Dice(7), Model::new(), Vec::new());
    let check = |view: &View, model: &Model, dice: &mut Dice| {
        let (from, to) = (dice.key(), dice.key());
        let range = (Bound::Excluded(&from[..]), Bound::Included(&to[..]));
        let found = view.scan(Space::Auth, range.0, range.1).map(Result::unwrap);
        let found: Vec<_> = found.map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
        let expected = if from < to {
            model.range::<[u8], _>(range).map(|(key, value)| (key.clone(), value.clone())).collect()
        } else {
            Vec::new()
        };
        assert_eq!(found, expected);
        let value = view.get(Space::Auth, &from).unwrap().map(|value| value.to_vec());
        assert_eq!(value.as_ref(), model.get(&from[..]));
        value
    };
    for round in 0..4000_u64 {
        let mut batch = engine.batch();
        for _ in 0..dice.below(4) {
            let key = dice.key();
            if dice.below(3) == 0 {
                batch.delete(Space::Auth, &key);
                model.remove(&key[..]);
            } else {
                batch.put(Space::Auth, &key, &round.to_be_bytes());
                model.insert(key.to_vec(), round.to_be_bytes().to_vec());
            }
        }
        batch.leave().unwrap();
        match dice.below(10) {
            0 => engine.commit_pending().unwrap(),
            1 => views.push((engine.view(), model.clone())),
            2 => drop(views.pop()),
            _ => {}
        }
        check(&engine.view(), &model, &mut dice);
        let key = dice.key();
        let value = engine.get(Space::Auth, &key).unwrap().map(|value| value.to_vec());
        assert_eq!(value.as_ref(), model.get(&key[..]));
        if let Some((view, then)) = views.first() {
            check(view, then, &mut dice);
        }
    }
}

#[test]
fn what_is_left_is_lost_as_a_whole_or_not_at_all() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let leave = |name: &[u8]| {
        let mut batch = engine.batch();
        batch.put(Space::Records, name, name);
        batch.put(Space::Meta, b"newest", name);
        batch.leave().unwrap();
    };
    leave(b"a");
    leave(b"b");
    engine.commit_pending().unwrap();
    leave(b"c");
    assert_eq!(engine.get(Space::Meta, b"newest").unwrap().unwrap(), "c");
    drop(engine);
    let engine = open(dir.path());
    assert_eq!(engine.get(Space::Meta, b"newest").unwrap().unwrap(), "b");
    assert_eq!(keys(&engine, Bound::Unbounded, Bound::Unbounded), ["a", "b"]);
}

#[test]
fn a_write_that_a_merge_may_hold_up_is_not_taken_for_stuck() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let mut batch = engine.batch();
    batch.put(Space::Meta, b"k", b"v");
    batch.leave().unwrap();
    // One that failed counts as under way.
    assert!(engine.inner.pending.commit_pending(|_| Err("the disk is gone")).is_err());
    assert!(engine.at_work() > Duration::ZERO);
    engine.seem_to_merge();
    assert_eq!(engine.at_work(), Duration::ZERO);
}

#[test]
fn too_much_that_is_left_is_committed_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    for number in 0..MOST_LEFT >> 20 {
        assert_eq!(engine.database().unwrap().db.write_buffer_size(), 0);
        let mut batch = engine.batch();
        batch.put(Space::Records, &number.to_be_bytes(), &vec![7; 1 << 20]);
        batch.leave().unwrap();
    }
    assert!(engine.database().unwrap().db.write_buffer_size() > MOST_LEFT);
}
