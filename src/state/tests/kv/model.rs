//! Random histories, compared with a model that keeps every revision as a whole.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use crate::reader::Limits;
use crate::tests::support::{Store, all, delete, op_delete, op_put, put, then};
use crate::tests::transfer::check_counters;
use crate::{Options, ReadError};
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::range_request::SortOrder;
use etcd_proto::etcdserverpb::{PutRequest, RangeRequest};
use etcd_proto::mvccpb::KeyValue;
use etcd_test_support::proptest_config;

#[derive(Clone, Debug)]
enum Write {
    Put {
        key: String,
        value: u32,
        lease: i64,
    },
    /// A put with `ignore_value` and `ignore_lease`.
    Touch(String),
    Delete(String, String),
    /// A transaction that deletes the first key and puts the second.
    Replace(String, String, u32),
    /// Revokes a lease and grants it again.
    Revoke(i64),
    /// A compaction this many revisions above the previous one.
    Compact(i64),
}

#[derive(Clone, Debug)]
struct Read {
    revision: Index,
    key: String,
    end: String,
    limit: i64,
    order: SortOrder,
}

/// The background activity that a test step runs on the store after checking its write.
#[derive(Clone, Copy, Debug)]
enum Background {
    Nothing,
    Crash,
    Restart,
    MaintenanceStep,
    FinishMaintenance,
}

type Step = (Write, [Read; 3], Background);

/// Generates up to 410 random test steps. proptest shrinks by turning a step into `None`.
fn history() -> impl Strategy<Value = Vec<Option<Step>>> {
    let key = || (0..12).prop_map(|number| format!("k{number}"));
    let write = prop_oneof![
        4 => (key(), 0..1000_u32, 0..3_i64)
            .prop_map(|(key, value, lease)| Write::Put { key, value, lease }),
        1 => key().prop_map(Write::Touch),
        2 => (key(), key()).prop_map(|(key, end)| Write::Delete(key, end)),
        1 => (key(), key(), 0..1000_u32).prop_map(|(a, b, value)| Write::Replace(a, b, value)),
        1 => (1..3_i64).prop_map(Write::Revoke),
        1 => (0..12_i64).prop_map(Write::Compact),
    ];
    let order = prop::sample::select(vec![SortOrder::None, SortOrder::Descend]);
    let read = (any::<Index>(), key(), key(), 0..4_i64, order)
        .prop_map(|(revision, key, end, limit, order)| Read { revision, key, end, limit, order });
    let background = (0..40).prop_map(|roll| match roll {
        0..33 => Background::Nothing,
        33..37 => Background::MaintenanceStep,
        37 => Background::FinishMaintenance,
        38 => Background::Restart,
        _ => Background::Crash,
    });
    vec(prop::option::weighted(0.99, (write, prop::array::uniform3(read), background)), 410)
}

type Contents = BTreeMap<String, KeyValue>;

struct Model {
    /// The model's keys and values after each revision, from revision 1.
    revisions: Vec<Contents>,
    compacted: i64,
}

impl Model {
    fn revision(&self) -> i64 {
        self.revisions.len() as i64
    }

    fn at(&self, revision: i64) -> &Contents {
        &self.revisions[(revision - 1) as usize]
    }

    fn begin(&self) -> Contents {
        self.at(self.revision()).clone()
    }

    fn put(&self, contents: &mut Contents, key: &str, value: &str, lease: i64) {
        let now = self.revision() + 1;
        let before = contents.get(key);
        let kv = KeyValue {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            create_revision: before.map_or(now, |kv| kv.create_revision),
            mod_revision: now,
            version: before.map_or(0, |kv| kv.version) + 1,
            lease,
        };
        contents.insert(key.to_owned(), kv);
    }

    fn end(&mut self, contents: Contents) {
        if contents != self.begin() {
            self.revisions.push(contents);
        }
    }
}

fn within(key: &str, from: &str, end: &str) -> bool {
    from <= key && key < end
}

/// Performs one write on both the store and the model.
fn act(store: &mut Store, model: &mut Model, write: Write) {
    let mut contents = model.begin();
    match write {
        Write::Put { key: a, value, lease } => {
            let value = value.to_string();
            store.try_put(PutRequest { lease, ..put(&a, &value) }).unwrap();
            model.put(&mut contents, &a, &value, lease);
        }
        Write::Touch(a) => {
            let keep = PutRequest { ignore_value: true, ignore_lease: true, ..put(&a, "") };
            let done = store.try_put(keep).is_ok();
            assert_eq!(done, contents.contains_key(&a));
            if let Some(kv) = contents.get(&a).cloned() {
                let value = String::from_utf8(kv.value.to_vec()).unwrap();
                model.put(&mut contents, &a, &value, kv.lease);
            }
        }
        Write::Delete(a, b) => {
            let deleted = store.delete(&a, &b).1.deleted;
            let before = contents.len();
            contents.retain(|key, _| !within(key, &a, &b));
            assert_eq!(deleted, (before - contents.len()) as i64);
        }
        Write::Replace(a, b, value) => {
            let value = value.to_string();
            store.txn(then(vec![op_delete(delete(&a, "")), op_put(put(&b, &value))]));
            contents.remove(&a);
            model.put(&mut contents, &b, &value, 0);
        }
        Write::Revoke(lease) => {
            store.revoke(lease).1.unwrap();
            store.grant(lease);
            contents.retain(|_, kv| kv.lease != lease);
        }
        Write::Compact(ahead) => {
            let target = model.compacted.max(0) + ahead;
            let fits = target > model.compacted && target <= model.revision();
            assert_eq!(store.accept_compaction(target).is_ok(), fits);
            if fits {
                model.compacted = target;
            }
        }
    }
    model.end(contents);
}

fn check(store: &Store, model: &Model, read: Read) {
    assert_eq!(store.reader.revision(), model.revision());
    assert_eq!(store.reader.compacted(), model.compacted);
    let Read { revision, key: a, end: b, limit, order } = read;
    let revision = 1 + revision.index(model.revisions.len()) as i64;
    let request = RangeRequest {
        key: a.clone().into(),
        range_end: b.clone().into(),
        revision,
        limit,
        sort_order: order as i32,
        ..Default::default()
    };
    let response = store.reader.range(&request);
    if revision < model.compacted {
        assert!(matches!(response, Err(ReadError::Compacted)));
        return;
    }
    let response = response.unwrap();
    let mut expected: Vec<KeyValue> = model
        .at(revision)
        .iter()
        .filter(|(key, _)| within(key, &a, &b))
        .map(|(_, kv)| kv.clone())
        .collect();
    if order == SortOrder::Descend {
        expected.reverse();
    }
    assert_eq!(response.count, expected.len() as i64);
    let cut = if limit > 0 { expected.len().min(limit as usize) } else { expected.len() };
    assert_eq!(response.more, cut < expected.len());
    assert_eq!(response.kvs, expected[..cut]);
}

/// Replays all events from the oldest readable revision and compares every resulting state with the
/// model.
fn check_history(store: &Store, model: &Model) {
    check_counters(store);
    let from = model.compacted.max(1);
    let mut contents = model.at(from).clone();
    let range = KeyRange::From("\0".into());
    let page = store.reader.history(&range, from + 1, model.revision(), Limits::default()).unwrap();
    for batch in &page.revisions {
        for event in &batch.events {
            let kv = event.kv.clone().unwrap();
            let key = String::from_utf8(kv.key.to_vec()).unwrap();
            if kv.version == 0 {
                contents.remove(&key)
            } else {
                contents.insert(key, kv)
            };
        }
        assert_eq!(&contents, model.at(batch.revision), "after revision {}", batch.revision);
    }
    assert_eq!(&contents, model.at(model.revision()));
}

fn play(history: Vec<Option<Step>>, options: Options) {
    let mut store = Store::with(options);
    store.grant(1);
    store.grant(2);
    let mut model = Model { revisions: vec![Contents::new()], compacted: -1 };
    for (step, (write, reads, background)) in history.into_iter().flatten().enumerate() {
        // Every second step treats a deletion of any size as a large one.
        store.machine.tables.writer.set_large_deletion(if step % 2 == 0 { 1 } else { usize::MAX });
        act(&mut store, &mut model, write);
        reads.into_iter().for_each(|read| check(&store, &model, read));
        match background {
            Background::Crash => store = store.reopen(),
            Background::Restart => store = store.restart(),
            Background::MaintenanceStep => _ = store.machine.maintain().unwrap(),
            Background::FinishMaintenance => store.finish_maintenance(),
            Background::Nothing => {}
        }
        if step % 50 == 49 {
            check_history(&store, &model);
        }
    }
    check_history(&store, &model);
    let contents: Vec<KeyValue> = model.begin().into_values().collect();
    assert_eq!(store.reader.range(&all()).unwrap().kvs, contents);
}

#[test]
fn random_histories_agree_with_the_model() {
    proptest!(proptest_config(6, 1), |(history in history())| play(history, Options::default()));
}

#[test]
fn random_histories_agree_with_the_model_across_checkpoints() {
    proptest!(proptest_config(6, 2), |(history in history())| {
        let dir = tempfile::tempdir().unwrap();
        let checkpoint = Some(dir.path().join("index"));
        play(history, Options { checkpoint, cache_bytes: 0, ..Options::default() });
    });
}
