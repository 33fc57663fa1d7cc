//! Tests of which requests are quick enough to be applied without a switch to the apply thread.

use super::auth::store_with_auth;
use super::support::{Store, delete, get, op_delete, op_put, op_range, op_txn, put, then};
use crate::auth::Caller;
use etcd_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, TxnRequest,
};
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ProposalBatch, Request};

fn batch(ops: Vec<Op>) -> ProposalBatch {
    let requests = ops.into_iter().map(|op| Request { op: Some(op), ..Request::default() });
    ProposalBatch { origin: 1, id: 1, requests: requests.collect() }
}

/// Finishes background work, then checks whether `ops` can be applied without a thread switch.
fn is_quick(store: &mut Store, ops: Vec<Op>) -> bool {
    store.finish_maintenance();
    store.machine.is_quick(&batch(ops))
}

fn puts(count: usize) -> Vec<Op> {
    (0..count).map(|_| Op::Put(put("k", "v"))).collect()
}

#[test]
fn puts_that_read_nothing_are_quick() {
    let mut store = Store::new();
    let mut is_quick = |ops| is_quick(&mut store, ops);
    assert!(is_quick(puts(1)));
    assert!(is_quick(puts(5)));
    let slow = [
        Op::Put(PutRequest { prev_kv: true, ..put("k", "v") }),
        Op::Put(PutRequest { ignore_value: true, ..put("k", "") }),
        Op::Compaction(CompactionRequest::default()),
    ];
    for op in slow {
        let mut ops = puts(1);
        ops.push(op.clone());
        assert!(!is_quick(vec![op.clone()]), "{op:?}");
        assert!(!is_quick(ops), "{op:?}");
    }
}

#[test]
fn a_put_with_a_lease_is_quick_unless_it_needs_permissions_for_many_keys() {
    for (mut store, has_auth) in [(Store::new(), false), (store_with_auth(), true)] {
        store.grant(7);
        for keys in 0..20 {
            let leased = PutRequest { lease: 7, ..put(&format!("k{keys}"), "v") };
            let taken = then(vec![op_put(leased.clone())]);
            let other = TxnRequest { failure: taken.success.clone(), ..then(vec![]) };
            for op in [Op::Put(leased.clone()), Op::Txn(taken), Op::Txn(other)] {
                assert_eq!(is_quick(&mut store, vec![op]), !has_auth || keys <= 16, "{keys} keys");
            }
            store.run_as(&Caller::Member, Op::Put(leased)).unwrap();
        }
    }
}

#[test]
fn to_delete_one_key_is_quick() {
    let mut store = Store::new();
    let mut is_quick = |delete| is_quick(&mut store, vec![Op::DeleteRange(delete)]);
    assert!(is_quick(delete("k", "")));
    assert!(!is_quick(delete("k", "l")));
    assert!(!is_quick(DeleteRangeRequest { prev_kv: true, ..delete("k", "") }));
}

#[test]
fn a_transaction_is_quick_if_what_it_would_do_now_is() {
    let mut store = Store::new();
    let created = store.put("k", "v");
    let at = |revision| Compare {
        key: "k".into(),
        target: CompareTarget::Mod as i32,
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    };
    let txn = |compare, success| TxnRequest {
        compare: vec![compare],
        success,
        failure: vec![op_range(get("k"))],
    };
    let mut is_quick = |txn| is_quick(&mut store, vec![Op::Txn(txn)]);
    let put_k = || op_put(put("k", "w"));
    assert!(is_quick(txn(at(created), vec![put_k()])));
    assert!(is_quick(txn(at(created), vec![op_delete(delete("k", ""))])));
    assert!(is_quick(txn(at(created), vec![])));
    assert!(!is_quick(txn(at(created + 1), vec![put_k()])), "it would read a record");
    assert!(!is_quick(txn(at(created), vec![put_k(); 9])));
    assert!(!is_quick(txn(at(created), vec![op_range(get("k"))])));
    assert!(!is_quick(txn(at(created), vec![op_txn(then(vec![put_k()]))])));
    let nested = op_txn(then(vec![]));
    let mut span = get("k");
    span.range_end = "l".into();
    let reads = op_range(span);
    let deletes = op_delete(delete("k", "l"));
    for other in [vec![nested], vec![reads], vec![deletes], vec![put_k(); 9]] {
        let txn = TxnRequest { failure: other, ..txn(at(created), vec![put_k()]) };
        assert!(!is_quick(txn), "the other branch is looked at, too");
    }
    let value = Some(TargetUnion::Value("v".into()));
    let by_value =
        Compare { target: CompareTarget::Value as i32, target_union: value, ..at(created) };
    assert!(!is_quick(txn(by_value, vec![put_k()])));
    assert!(!is_quick(txn(Compare { range_end: "l".into(), ..at(created) }, vec![put_k()])));
}

#[test]
fn nothing_is_quick_while_a_compaction_is_carried_out() {
    let mut store = Store::new();
    store.put("k", "1");
    store.put("k", "2");
    store.accept_compaction(3).unwrap();
    assert!(!store.machine.is_quick(&batch(puts(1))));
    assert!(is_quick(&mut store, puts(1)));
}
