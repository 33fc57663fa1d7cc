//! The state machine with its write-behind thread.

use std::time::Duration;

use crate::tests::support::{Store, all, put, updates};
use crate::{Maintenance, Options};
use etcd_base::tasks::Supervisor;
use etcd_proto::etcdserverpb::CompactionRequest;
use etcd_proto::internal::request::Op;

const LONG: Duration = Duration::from_secs(60);

fn store(supervisor: &Supervisor) -> Store {
    Store::with(Options {
        supervisor: Some(supervisor.clone()),
        // Disable the cache, so that every read goes to the engine.
        cache_bytes: 0,
        ..Options::default()
    })
}

#[tokio::test]
async fn applied_writes_are_readable_before_their_commit() {
    let supervisor = Supervisor::new();
    let mut store = store(&supervisor);
    for round in 0..300 {
        let key = format!("k{:03}", round % 100);
        let revision = store.put(&key, &round.to_string());
        assert_eq!(store.get(&key).unwrap().value, round.to_string());
        let before = store.reader.prev_kv(key.as_bytes(), revision).unwrap();
        assert_eq!(before.is_some(), round >= 100);
    }
    assert_eq!(store.reader.range(&all()).unwrap().kvs.len(), 100);
    let hash = store.reader.hash_kv(0).unwrap();
    store.machine.persist().unwrap();
    assert_eq!(store.reader.hash_kv(0).unwrap(), hash);
    drop(store);
    assert!(supervisor.shutdown(LONG).await.is_empty());
}

#[tokio::test]
async fn uncommitted_writes_are_reapplied_after_a_crash() {
    let supervisor = Supervisor::new();
    let mut crashed = store(&supervisor);
    let mut whole = Store::new();
    let ops = |round: u64| {
        let key = format!("k{:02}", round % 50);
        vec![Op::Put(put(&key, &round.to_string())), Op::Put(put("newest", &round.to_string()))]
    };
    for round in 0..2000 {
        crashed.batch(ops(round));
        whole.batch(ops(round));
    }
    crashed.options.supervisor = None;
    let mut crashed = crashed.crash(&supervisor).await;
    let applied = crashed.reader.applied_index();
    assert!(applied <= whole.index);
    crashed.index = applied;
    for round in applied..2000 {
        crashed.batch(ops(round));
    }
    assert_eq!(crashed.reader.applied_hash(), whole.reader.applied_hash());
    assert_eq!(crashed.contents(), whole.contents());
    assert_eq!(crashed.reader.sizes().in_use, whole.reader.sizes().in_use);
}

#[tokio::test]
async fn a_compaction_goes_on_while_entries_are_applied() {
    let supervisor = Supervisor::new();
    let mut store = store(&supervisor);
    for round in 0..4 {
        store.batch(updates(1500, round));
    }
    let revision = store.reader.revision();
    let compact = Op::Compaction(CompactionRequest { revision, physical: true });
    let mut done = store.run(compact).physical.unwrap();
    let mut rounds = 0;
    while done.try_recv().is_err() {
        rounds += 1;
        store.put("other", &rounds.to_string());
        if let Maintenance::Rest(_) = store.machine.maintain().unwrap() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    assert_eq!(store.deleted(), 4500);
    let contents = store.contents();
    assert_eq!(contents.len(), 1501);
    let live = store.reader.sizes().in_use;
    store.machine.persist().unwrap();
    store.options.supervisor = None;
    let store = store.crash(&supervisor).await;
    assert_eq!((store.contents(), store.reader.sizes().in_use), (contents, live));
}
