//! A copy of a running member reads each file at another moment. It must be whole, or be refused.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::tests::support::{Store, all, put, updates};
use crate::{Machine, Options, StateError};
use etcd_base::telemetry::metrics::Registry;
use etcd_proto::internal::request::Op;
use etcd_proto::mvccpb::KeyValue;
use etcd_storage::engine::{self, Engine};
use etcd_test_support::copy_tree;

const RECORDS: &str = "state/keyspaces/1";

/// Writes 4 MiB in one batch, which bypasses the journal.
fn write_table(store: &mut Store, prefix: &str) {
    let value = "v".repeat(64 << 10);
    let puts = (0..65).map(|n| Op::Put(put(&format!("{prefix}{n}"), &value)));
    store.batch(puts.collect());
}

/// A copy of `store` that has read the tables of the records before `meanwhile`, and all else after.
fn copy(store: Store, meanwhile: impl FnOnce(&mut Store)) -> TempDir {
    let early = tempfile::tempdir().unwrap();
    store.machine.engine.flush().unwrap();
    let mut store = store.paused(|dir| copy_tree(&dir.join(RECORDS), early.path()));
    meanwhile(&mut store);
    let copy = store.into_files();
    fs::remove_dir_all(copy.path().join(RECORDS)).unwrap();
    copy_tree(early.path(), &copy.path().join(RECORDS));
    copy
}

fn served(copy: &Path, options: &Options) -> Result<Vec<KeyValue>, StateError> {
    let engine = Engine::open(&copy.join("state"), &engine::Options::default())?;
    let (_machine, reader) = Machine::open(engine, options, &Registry::new())?;
    Ok(reader.range(&all()).unwrap().kvs)
}

#[track_caller]
fn assert_refused(copy: &Path, options: &Options) {
    for start in 1..=2 {
        match served(copy, options) {
            Ok(kvs) => panic!("start {start} serves {} keys", kvs.len()),
            Err(error) => assert!(error.is_damage(), "{error}"),
        }
    }
}

#[test]
fn records_that_a_copy_lacks_are_missed_below_the_compacted_revision() {
    let mut store = Store::new();
    store.put("first", "v");
    let copy = copy(store, |store| {
        write_table(store, "missed");
        let revision = store.put("last", "v");
        store.compact(revision);
    });
    assert_refused(copy.path(), &Options::default());
}

#[test]
fn an_index_checkpoint_does_not_hide_records_that_a_copy_lacks() {
    for is_compacted in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let checkpoint = Some(dir.path().join("index"));
        let options = Options { checkpoint, checkpoint_interval: 10, ..Options::default() };
        let mut store = Store::with(options.clone());
        store.put("first", "v");
        let copy = copy(store, |store| {
            write_table(store, "missed");
            let revision = store.put("last", "v");
            if is_compacted {
                store.compact(revision);
            }
            store.finish_maintenance();
        });
        assert!(dir.path().join("index").exists());
        assert_refused(copy.path(), &options);
    }
}

#[test]
fn an_index_checkpoint_below_a_compaction_does_not_hide_them_either() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { checkpoint: Some(dir.path().join("index")), ..Options::default() };
    let mut store = Store::with(options.clone());
    store.put("first", "v");
    let copy = copy(store.restart(), |store| {
        write_table(store, "missed");
        let revision = store.put("last", "v");
        store.accept_compaction(revision).unwrap();
    });
    assert_refused(copy.path(), &options);
}

#[test]
fn a_copy_whose_journal_makes_up_for_its_older_tables_is_whole() {
    let dir = tempfile::tempdir().unwrap();
    let checkpoint = Some(dir.path().join("index"));
    let options = Options { checkpoint, checkpoint_interval: 10, ..Options::default() };
    let mut store = Store::with(options.clone());
    store.batch(updates(20, 0));
    let mut expected = Vec::new();
    let copy = copy(store, |store| {
        store.batch(updates(30, 1));
        store.batch(updates(10, 2));
        let (revision, _) = store.delete("k0005", "k0015");
        store.compact(revision);
        store.machine.engine.flush().unwrap();
        expected = store.contents();
    });
    assert_eq!(served(copy.path(), &options).unwrap(), expected);
    assert!(dir.path().join("index").exists());
    assert_eq!(served(copy.path(), &Options::default()).unwrap(), expected);
}
