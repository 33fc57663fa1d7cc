//! A copy of a running database must be whole or be refused, and an intact one must always open.

use std::fs;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::path::Path;

use etcd_test_support::copy_tree;
use fastrand::Rng;

use super::*;
use crate::encryption::Cipher;
use crate::engine::Options;
use crate::fjall_workarounds::journal;

fn plain_and_encrypted() -> [Options; 2] {
    [None, Some(Cipher::new(&[1; 32]).unwrap())]
        .map(|cipher| Options { cipher, ..Options::default() })
}

/// Changes one key, together with the progress, as the state machine does.
fn change(engine: &Engine, space: Space, key: &str, value: Option<&str>) {
    let mut batch = engine.batch();
    match value {
        Some(value) => batch.put(space, key.as_bytes(), value.as_bytes()),
        None => batch.delete(space, key.as_bytes()),
    }
    batch.put(Space::Meta, b"progress", format!("{key} {value:?}").as_bytes());
    batch.commit().unwrap();
}

/// Flushes and closes the database, and leaves it as it is after fjall has replaced its journal.
fn retire_journal(engine: Engine, dir: &Path) {
    engine.flush().unwrap();
    drop(engine);
    let (number, path) = journal::list(dir).unwrap().pop().unwrap();
    fs::write(dir.join(format!("{}.jnl", number + 1)), []).unwrap();
    fs::remove_file(path).unwrap();
}

fn is_verified(engine: &Engine) -> bool {
    engine.verify_checksums(&engine.database().unwrap()).unwrap()
}

#[test]
fn a_copy_that_lacks_a_change_to_any_keyspace_is_refused() {
    let lost = [("new", Some("v")), ("old", Some("changed")), ("old", None)];
    for options in plain_and_encrypted() {
        for (space, (key, value)) in COVERED.into_iter().flat_map(|it| lost.map(|lost| (it, lost)))
        {
            let [dir, early] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let open = || Engine::open(dir.path(), &options);
            let engine = open().unwrap();
            let tables = engine.database().unwrap().space(space).path().to_path_buf();
            change(&engine, space, "old", Some("v"));
            retire_journal(engine, dir.path());
            copy_tree(&tables, early.path());
            let engine = open().unwrap();
            change(&engine, space, key, value);
            retire_journal(engine, dir.path());
            change(&open().unwrap(), space, "later", Some("v"));
            fs::remove_dir_all(&tables).unwrap();
            copy_tree(early.path(), &tables);
            for _ in 0..2 {
                let error = open().map(drop).unwrap_err();
                let is_named = error.to_string().contains(&format!("{:?}", space.name()));
                assert!(error.is_damage() && is_named, "{space:?} {key}: {error}");
            }
        }
    }
}

#[test]
fn a_copy_with_an_empty_journal_and_tables_of_different_ages_is_refused() {
    for space in [Space::Auth, Space::Meta] {
        let [dir, early] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let open = || Engine::open(dir.path(), &Options::default());
        let engine = open().unwrap();
        let tables = engine.database().unwrap().space(space).path().to_path_buf();
        change(&engine, Space::Auth, "user", Some("v"));
        retire_journal(engine, dir.path());
        copy_tree(&tables, early.path());
        let engine = open().unwrap();
        change(&engine, Space::Auth, "user", None);
        retire_journal(engine, dir.path());
        fs::remove_dir_all(&tables).unwrap();
        copy_tree(early.path(), &tables);
        assert!(open().is_err_and(|error| error.is_damage()), "{space:?}");
    }
}

#[test]
fn the_checksums_hold_after_any_writes_and_at_any_end_of_the_journal() {
    let mut rng = Rng::with_seed(1);
    for options in plain_and_encrypted() {
        let dir = tempfile::tempdir().unwrap();
        for round in 0..8 {
            let engine = Engine::open(dir.path(), &options).unwrap();
            assert_eq!(is_verified(&engine), round > 0);
            let mut write = |engine: &Engine| {
                for _ in 0..20 {
                    let space = rng.choice(Space::ALL).unwrap();
                    let value = rng.bool().then(|| rng.u8(..).to_string());
                    change(engine, space, &rng.u8(..3).to_string(), value.as_deref());
                }
            };
            write(&engine);
            engine.merge(Space::ALL[round % Space::ALL.len()]).unwrap();
            engine.persist().unwrap();
            let (_, path) = journal::list(dir.path()).unwrap().pop().unwrap();
            let synced = fs::metadata(&path).unwrap().len();
            write(&engine);
            drop(engine);
            // A journal has its true length only after the database has been opened again.
            if round > 0 {
                let file = fs::File::options().write(true).open(&path).unwrap();
                file.set_len(rng.u64(synced..file.metadata().unwrap().len())).unwrap();
            }
        }
    }
}

#[test]
fn checksums_that_an_earlier_release_has_outdated_are_ignored_until_the_next_write() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Engine::open(dir.path(), &Options::default()).unwrap();
    let engine = open();
    change(&engine, Space::Auth, "user", Some("v"));
    let database = engine.database().unwrap();
    let mut batch = database.db.batch();
    batch.remove(database.space(Space::Auth), "user");
    batch.insert(database.space(Space::Meta), "progress", "earlier release");
    batch.commit().unwrap();
    drop((database, engine));
    let engine = open();
    assert!(!is_verified(&engine));
    engine.merge(Space::Meta).unwrap();
    drop(engine);
    change(&open(), Space::Leases, "lease", Some("v"));
    assert!(is_verified(&open()));
}

/// A release that knows no undo records sends them in its snapshots.
#[test]
fn the_checksums_of_another_database_are_not_stored() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Engine::open(dir.path(), &Options::default()).unwrap();
    let mut batch = open().batch();
    batch.put(Space::Meta, KEY, &Checksums([7; 5]).encode());
    batch.commit().unwrap();
    assert!(is_verified(&open()));
}

#[test]
fn the_checksums_are_hidden_from_scans_and_undo_no_record_in_an_earlier_release() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path(), &Options::default()).unwrap();
    change(&engine, Space::Records, "record", Some("v"));
    let meta = engine.scan(Space::Meta, Unbounded, Unbounded).map(|pair| pair.unwrap().0);
    assert_eq!(meta.collect::<Vec<_>>(), ["progress"]);
    assert!(Engine::is_undo_record(Space::Meta, KEY));
    let first = KEY.strip_prefix(b"undo/").unwrap();
    let last = engine.get(Space::Meta, KEY).unwrap().unwrap();
    assert!(last[..] < *first);
    assert_eq!(engine.scan(Space::Records, Excluded(first), Included(&last)).count(), 0);
}
