//! Tests of the state database's guarantees.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd_base::memory::shares;
use etcd_test_support::copy_tree;
use fastrand::Rng;
use fjall::AbstractTree;

use super::{Engine, Options, Space, StorageError, View};
use crate::fjall_workarounds::journal;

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

/// A keyspace whose last change is a deletion has no table after a compaction, which must not keep
/// fjall from removing old journals.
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
    let mut rng = Rng::with_seed(1);
    let noise: Vec<u8> = (0..1 << 20).map(|_| rng.u8(..)).collect();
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
fn flushed_memtables_are_freed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, &["a", "b"]);
    let buffer =
        Arc::downgrade(&engine.database().unwrap().space(Space::Records).tree.active_memtable());
    for _ in 0..3 {
        engine.flush().unwrap();
        fill(&engine, &["a", "b"]);
    }
    let begun = Instant::now();
    while buffer.strong_count() > 0 {
        assert!(
            Instant::now() - begun < Duration::from_secs(60),
            "{} owners",
            buffer.strong_count()
        );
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
fn a_view_does_not_see_later_writes() {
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

/// fjall recovers memtables from its journal when it opens; the engine must accept writes at once.
#[test]
fn a_killed_database_is_whole_and_writable() {
    let dir = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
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
    // Copying the database's files simulates a crash only while no memtable is being flushed.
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

/// A copy of a running member can read the journal before a flush, and the tables after it.
#[test]
fn tables_that_are_ahead_of_the_journal_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, &["a"]);
    drop(engine);
    let engine = open(dir.path());
    let (_, path) = journal::list(dir.path()).unwrap().pop().unwrap();
    let earlier = std::fs::read(&path).unwrap();
    let mut batch = engine.batch();
    batch.put(Space::Auth, b"user", b"only in the journal");
    batch.put(Space::Meta, b"progress", b"also in a table");
    batch.commit().unwrap();
    engine.merge(Space::Meta).unwrap();
    drop(engine);
    std::fs::write(&path, earlier).unwrap();
    for _ in 0..2 {
        let error = Engine::open(dir.path(), &Options::default()).map(drop).unwrap_err();
        assert!(matches!(&error, StorageError::Damaged { path: at, .. } if *at == path), "{error}");
    }
}

fn random_key(rng: &mut Rng) -> [u8; 1] {
    [rng.u8(b'a'..b'u')]
}

#[test]
fn staged_changes_read_like_committed_ones() {
    type Model = std::collections::BTreeMap<Vec<u8>, Vec<u8>>;
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let mut rng = Rng::with_seed(7);
    let mut model = Model::new();
    let mut views = Vec::new();
    let check = |view: &View, model: &Model, rng: &mut Rng| {
        let from = random_key(rng);
        let to = random_key(rng);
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
        for _ in 0..rng.u64(..4) {
            let key = random_key(&mut rng);
            if rng.u64(..3) == 0 {
                batch.delete(Space::Auth, &key);
                model.remove(&key[..]);
            } else {
                batch.put(Space::Auth, &key, &round.to_be_bytes());
                model.insert(key.to_vec(), round.to_be_bytes().to_vec());
            }
        }
        batch.stage().unwrap();
        match rng.u64(..10) {
            0 => engine.commit_pending().unwrap(),
            1 => views.push((engine.view(), model.clone())),
            2 => drop(views.pop()),
            _ => {}
        }
        check(&engine.view(), &model, &mut rng);
        let key = random_key(&mut rng);
        let value = engine.get(Space::Auth, &key).unwrap().map(|value| value.to_vec());
        assert_eq!(value.as_ref(), model.get(&key[..]));
        if let Some((view, then)) = views.first() {
            check(view, then, &mut rng);
        }
    }
}

#[test]
fn staged_changes_are_lost_as_whole_batches() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let stage = |name: &[u8]| {
        let mut batch = engine.batch();
        batch.put(Space::Records, name, name);
        batch.put(Space::Meta, b"newest", name);
        batch.stage().unwrap();
    };
    stage(b"a");
    stage(b"b");
    engine.commit_pending().unwrap();
    stage(b"c");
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
    batch.stage().unwrap();
    // After a failed commit, the timer of how long the commit has been running does not stop.
    assert!(engine.inner.pending.commit_pending(|_| Err("the disk is gone")).is_err());
    assert!(engine.at_work() > Duration::ZERO);
    engine.seem_to_merge();
    assert_eq!(engine.at_work(), Duration::ZERO);
}

#[test]
fn too_many_staged_bytes_are_committed_at_once() {
    let of_large_records = shares().staged + shares().gathered;
    for (bytes, limit) in [(1000, shares().staged), (1 << 20, of_large_records)] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        let value = Bytes::from(vec![7; bytes]);
        let committed = || engine.database().unwrap().space(Space::Records).approximate_len();
        // A record counts with its key, and with its entry in the map.
        let counted = bytes + 8 + 128;
        let mut records: usize = 0;
        while committed() == 0 {
            assert!((records * counted) as u64 <= limit);
            let mut batch = engine.batch();
            batch.put_bytes(Space::Records, records.to_be_bytes().to_vec().into(), value.clone());
            batch.stage().unwrap();
            records += 1;
        }
        assert!((records * counted) as u64 > limit, "committed after {records} records");
        assert_eq!(committed(), records);
    }
}

#[test]
fn a_merge_removes_the_tables_it_replaces_without_further_writes() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    for names in [["a", "c"], ["b", "d"]] {
        fill(&engine, &names);
        engine.flush().unwrap();
    }
    engine.merge(Space::Records).unwrap();
    let tables = engine.database().unwrap().space(Space::Records).path().join("tables");
    let start = Instant::now();
    while std::fs::read_dir(&tables).unwrap().count() > 1 {
        assert!(start.elapsed() < Duration::from_secs(30), "replaced tables are left");
        std::thread::yield_now();
    }
}
