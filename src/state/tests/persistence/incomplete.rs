//! A stored state with missing parts must fail to open.

use std::ops::Bound;

use crate::tests::support::{Store, put};
use crate::{StateError, StateMetadata, build};
use etcd_base::types::revision::Revision;
use etcd_proto::etcdserverpb::PutRequest;
use etcd_storage::engine::{Engine, Space};

fn store() -> Store {
    let mut store = Store::new();
    for n in 0..10 {
        store.put(&format!("k{n}"), "v");
    }
    store.grant(5);
    store.try_put(PutRequest { lease: 5, ..put("leased", "") }).unwrap();
    store
}

fn delete(engine: &Engine, space: Space, key: &[u8]) {
    let mut batch = engine.batch();
    batch.delete(space, key);
    batch.commit().unwrap();
}

#[test]
fn a_revision_without_records_is_missed() {
    for revision in [2, 7, 12] {
        let lost = Revision::new(revision, 0).to_bytes();
        let error = store().changed(|engine| delete(engine, Space::Records, &lost)).unwrap_err();
        let missing = format!("the records of revision {revision} are missing");
        assert!(error.to_string().contains(&missing), "{error}");
    }
}

#[test]
fn compacted_revisions_are_not_missed() {
    let mut store = store();
    store.put("k3", "again");
    store.compact(13);
    let lost = Revision::new(5, 0).to_bytes();
    assert!(store.changed(|engine| delete(engine, Space::Records, &lost)).is_ok());
}

#[test]
fn a_compacted_record_that_is_still_there_is_noticed() {
    let mut store = store();
    let key = Revision::new(5, 0).to_bytes();
    let record = store.machine.engine.get(Space::Records, &key).unwrap().unwrap();
    store.delete("k3", "");
    let revision = store.put("last", "v");
    store.compact(revision);
    let revive = |engine: &Engine| {
        let mut batch = engine.batch();
        batch.put(Space::Records, &key, &record);
        batch.commit().unwrap();
    };
    let error = store.changed(revive).unwrap_err().to_string();
    assert!(error.contains("the records take "), "{error}");
}

#[test]
fn the_record_of_a_revision_bump_is_not_one_too_many() {
    let bump = |engine: &Engine| {
        let metadata = StateMetadata { applied: 1, swept: -1, bump: 100, ..Default::default() };
        build::<StateError>(engine, std::iter::empty(), &metadata).unwrap();
    };
    Store::new().changed(bump).unwrap();
}

#[test]
fn records_ahead_of_the_progress_are_refused() {
    let rewind = |engine: &Engine| {
        let mut progress = engine.get(Space::Meta, b"progress").unwrap().unwrap().to_vec();
        progress[8..16].copy_from_slice(&9_i64.to_be_bytes());
        let mut batch = engine.batch();
        batch.put(Space::Meta, b"progress", &progress);
        batch.commit().unwrap();
    };
    let error = store().changed(rewind).unwrap_err().to_string();
    assert!(
        error.contains(
            "the store contains revision 10, but the newest applied entry produced revision 9"
        ),
        "{error}"
    );
}

#[test]
fn keys_whose_lease_is_lost_are_noticed() {
    let forget = |engine: &Engine| {
        let leases: Vec<_> = engine
            .scan(Space::Leases, Bound::Unbounded, Bound::Unbounded)
            .map(Result::unwrap)
            .collect();
        assert_eq!(leases.len(), 1);
        delete(engine, Space::Leases, &leases[0].0);
    };
    let error = store().changed(forget).unwrap_err().to_string();
    assert!(error.contains("lease 5 has keys but does not exist"), "{error}");
}
