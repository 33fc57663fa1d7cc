//! Random requests under random nested quotas, compared with a map that tries each request on a copy.

use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;

use crate::ApplyError;
use crate::limits::Exceeded;
use crate::tests::support::{Store, delete, op_delete, op_put, op_txn, prefix_subject, put, quota};
use crate::tests::transfer::receive;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::request_op::Request as OpRequest;
use etcd_proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use etcd_proto::internal::request::Op;
use etcd_proto::load::Limit;

const STEPS: usize = 3000;

/// The length of each key's value.
type Keys = BTreeMap<Bytes, usize>;

#[derive(Default)]
struct Model {
    keys: Keys,
    quotas: BTreeMap<String, Limit>,
}

fn used(keys: &Keys, prefix: &str) -> u64 {
    let below = keys.iter().filter(|(key, _)| key.starts_with(prefix.as_bytes()));
    below.map(|(key, value)| (key.len() + value) as u64).sum()
}

/// Plays operations on `keys`. Comparisons see `before`.
fn play(ops: &[RequestOp], before: &Keys, keys: &mut Keys) -> Result<(), ApplyError> {
    for op in ops {
        match op.request.as_ref().unwrap() {
            OpRequest::RequestPut(put) if put.ignore_value => {
                if !before.contains_key(&put.key) || !keys.contains_key(&put.key) {
                    return Err(ApplyError::KeyNotFound);
                }
            }
            OpRequest::RequestPut(put) => {
                keys.insert(put.key.clone(), put.value.len());
            }
            OpRequest::RequestDeleteRange(delete) => {
                let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
                keys.retain(|key, _| !range.contains(key));
            }
            OpRequest::RequestTxn(txn) => {
                let holds = txn.compare.iter().all(|exists| before.contains_key(&exists.key));
                play(if holds { &txn.success } else { &txn.failure }, before, keys)?;
            }
            OpRequest::RequestRange(_) => {}
        }
    }
    Ok(())
}

impl Model {
    fn write(&mut self, op: &RequestOp) -> (Result<(), ApplyError>, Vec<Exceeded>) {
        let mut after = self.keys.clone();
        if let Err(error) = play(std::slice::from_ref(op), &self.keys, &mut after) {
            return (Err(error), Vec::new());
        }
        let mut exceeded = Vec::new();
        for (prefix, limit) in &self.quotas {
            let needed_bytes = used(&after, prefix);
            let quota_bytes = limit.quota_bytes;
            if needed_bytes > quota_bytes && needed_bytes > used(&self.keys, prefix) {
                let prefix = prefix.clone().into();
                let log_only = limit.log_only;
                exceeded.push(Exceeded { prefix, quota_bytes, needed_bytes, log_only });
            }
        }
        if let Some(enforced) = exceeded.iter().rfind(|quota| !quota.log_only) {
            return (Err(ApplyError::PrefixQuota), vec![enforced.clone()]);
        }
        self.keys = after;
        (Ok(()), exceeded)
    }

    fn compare(&self, store: &Store, step: usize) {
        let keys: Keys = store.contents().into_iter().map(|kv| (kv.key, kv.value.len())).collect();
        assert_eq!(keys, self.keys, "step {step}");
        let statuses = store.reader.limit_statuses().1.into_iter();
        let got: Vec<_> = statuses.map(|it| (it.limit.unwrap(), it.used_bytes)).collect();
        let expected = self.quotas.iter().map(|(prefix, it)| (it.clone(), used(&keys, prefix)));
        assert_eq!(got, expected.collect::<Vec<_>>(), "step {step}");
    }
}

fn name(random: &mut Rng, max_length: usize) -> String {
    (0..random.usize(1..=max_length)).map(|_| random.char('a'..='c')).collect()
}

fn any_put(random: &mut Rng) -> PutRequest {
    let key = name(random, 4);
    match random.u8(..12) {
        0 => PutRequest { ignore_value: true, ..put(&key, "") },
        _ => put(&key, &"v".repeat(random.usize(..40))),
    }
}

fn any_delete(random: &mut Rng) -> DeleteRangeRequest {
    let key = name(random, 4);
    let end = match random.u8(..12) {
        0 => "\0".to_owned(),
        1 => name(random, 3),
        2..6 => format!("{key}z"),
        _ => String::new(),
    };
    delete(&key, &end)
}

fn any_op(random: &mut Rng, depth: u8) -> RequestOp {
    match random.u8(..10) {
        0..4 if depth > 0 => {
            let exists = Compare {
                result: CompareResult::Greater as i32,
                target: CompareTarget::Version as i32,
                key: name(random, 2).into(),
                target_union: Some(TargetUnion::Version(0)),
                ..Compare::default()
            };
            let mut branch = || -> Vec<RequestOp> {
                (0..random.usize(..6)).map(|_| any_op(random, depth - 1)).collect()
            };
            op_txn(TxnRequest { compare: vec![exists], success: branch(), failure: branch() })
        }
        4 | 5 => op_delete(any_delete(random)),
        _ => op_put(any_put(random)),
    }
}

fn change_quota(random: &mut Rng, store: &mut Store, model: &mut Model) {
    let prefix = name(random, 3);
    if random.bool() {
        store.run(Op::LimitDelete(prefix_subject(&prefix))).result.unwrap();
        model.quotas.remove(&prefix);
    } else {
        let bytes = 1 + random.u64(..400 / prefix.len() as u64);
        let limit = Limit { log_only: random.u8(..3) == 0, ..quota(&prefix, bytes) };
        store.run(Op::LimitSet(limit.clone())).result.unwrap();
        model.quotas.insert(prefix, limit);
    }
}

#[test]
fn quotas_refuse_exactly_the_requests_that_grow_a_prefix_beyond_them() {
    let mut random = Rng::with_seed(51);
    let mut store = Store::member();
    let mut model = Model::default();
    let mut refused = 0;
    let mut logged = 0;
    for step in 1..=STEPS {
        if random.u8(..15) == 0 {
            change_quota(&mut random, &mut store, &mut model);
        }
        // Requests of one entry see each other's writes before they are published.
        let writes: Vec<_> = (0..random.usize(1..3)).map(|_| any_op(&mut random, 2)).collect();
        let ops = writes.iter().map(|write| match write.request.clone().unwrap() {
            OpRequest::RequestPut(put) => Op::Put(put),
            OpRequest::RequestDeleteRange(delete) => Op::DeleteRange(delete),
            OpRequest::RequestTxn(txn) => Op::Txn(txn),
            OpRequest::RequestRange(_) => panic!("no range is generated"),
        });
        for (write, outcome) in writes.iter().zip(store.batch(ops.collect())) {
            refused += usize::from(outcome.result == Err(ApplyError::PrefixQuota));
            logged += usize::from(outcome.result.is_ok() && !outcome.exceeded.is_empty());
            let got = (outcome.result.map(drop), outcome.exceeded);
            assert_eq!(got, model.write(write), "step {step}: {write:?}");
        }
        match step {
            600 => store = store.reopen(),
            1200 => store.compact(store.reader.revision()),
            1800 => store = store.restart(),
            2400 => {
                let mut other = Store::member();
                let received = receive(&other, &store);
                other.machine.install_snapshot(received).unwrap();
                other.index = store.index;
                store = other;
            }
            _ => {}
        }
        model.compare(&store, step);
    }
    assert!(refused > 50 && logged > 20, "{refused} refused, {logged} logged");
}
