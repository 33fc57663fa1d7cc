//! Transactions: comparisons, order of operations, headers, errors and nesting.

use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::request_op::Request as OpRequest;
use etcd_proto::etcdserverpb::response_op::Response as OpResponse;
use etcd_proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest,
};

use crate::tests::support::{
    Store, all, delete, get, inner_revision, keys, op_delete, op_put, op_range, op_txn, put, range,
    then,
};
use crate::{ApplyError, ReadError};
use etcd_base::types::range::KeyRange;

fn compare(key: &str, result: CompareResult, target: CompareTarget, with: TargetUnion) -> Compare {
    Compare {
        key: key.to_owned().into(),
        result: result as i32,
        target: target as i32,
        target_union: Some(with),
        ..Default::default()
    }
}

fn holds(store: &Store, compare: Compare) -> bool {
    let txn = TxnRequest { compare: vec![compare], ..Default::default() };
    store.reader.txn_readonly(&txn, usize::MAX).unwrap().succeeded
}

fn found(op: &ResponseOp) -> String {
    match op.response.as_ref().unwrap() {
        OpResponse::ResponseRange(response) => keys(&response.kvs),
        other => panic!("not a range: {other:?}"),
    }
}

#[test]
fn conditions_compare_each_target() {
    use CompareResult::{Equal, Greater, Less, NotEqual};
    use CompareTarget::{Create, Lease, Mod, Value, Version};
    let mut store = Store::new();
    store.grant(7);
    store.put("k", "a");
    store.try_put(PutRequest { lease: 7, ..put("k", "m") }).unwrap();
    let cases = [
        (Version, TargetUnion::Version(2), [true, false, false, false]),
        (Create, TargetUnion::CreateRevision(1), [false, true, false, true]),
        (Mod, TargetUnion::ModRevision(9), [false, false, true, true]),
        (Lease, TargetUnion::Lease(7), [true, false, false, false]),
        (Value, TargetUnion::Value("n".into()), [false, false, true, true]),
        (Value, TargetUnion::Value("m".into()), [true, false, false, false]),
        // A comparison's operand counts as zero if its type does not match the target.
        (Version, TargetUnion::Lease(2), [false, true, false, true]),
        (Value, TargetUnion::Lease(2), [false, true, false, true]),
    ];
    for (target, with, expected) in cases {
        let judged = [Equal, Greater, Less, NotEqual]
            .map(|result| holds(&store, compare("k", result, target, with.clone())));
        assert_eq!(judged, expected, "{target:?} {with:?}");
    }
}

#[test]
fn a_missing_key_has_zeros_and_no_value() {
    use CompareResult::{Equal, Less, NotEqual};
    let store = Store::new();
    let zero = TargetUnion::Version(0);
    assert!(holds(&store, compare("x", Equal, CompareTarget::Version, zero)));
    let lease = TargetUnion::Lease(1);
    assert!(holds(&store, compare("x", Less, CompareTarget::Lease, lease)));
    for result in [Equal, NotEqual, Less] {
        let value = TargetUnion::Value("v".into());
        assert!(!holds(&store, compare("x", result, CompareTarget::Value, value)));
    }
}

#[test]
fn a_condition_on_an_interval_must_hold_for_every_key() {
    use CompareResult::{Equal, Greater, NotEqual};
    let mut store = Store::new();
    store.put("a", "1");
    store.put("b", "2");
    let over = |end: &'static str, one: Compare| Compare { range_end: end.into(), ..one };
    let created = |rev| TargetUnion::CreateRevision(rev);
    let create = CompareTarget::Create;
    assert!(holds(&store, over("c", compare("a", Greater, create, created(1)))));
    assert!(!holds(&store, over("c", compare("a", Greater, create, created(2)))));
    assert!(holds(&store, over("\0", compare("x", Equal, create, created(0)))));
    let value = CompareTarget::Value;
    let with = |text: &'static str| TargetUnion::Value(text.into());
    assert!(holds(&store, over("c", compare("a", NotEqual, value, with("3")))));
    assert!(!holds(&store, over("c", compare("a", NotEqual, value, with("2")))));
    assert!(!holds(&store, over("\0", compare("x", NotEqual, value, with("3")))));
}

#[test]
fn unknown_comparisons_hold_and_unknown_targets_are_zero() {
    let mut store = Store::new();
    store.put("k", "v");
    let odd = compare("k", CompareResult::Equal, CompareTarget::Version, TargetUnion::Version(5));
    assert!(holds(&store, Compare { result: 9, ..odd.clone() }));
    assert!(holds(&store, Compare { target: 9, ..odd.clone() }));
    assert!(!holds(&store, odd));
}

#[test]
fn operations_run_in_order_and_see_each_other() {
    let mut store = Store::new();
    store.put("a", "1");
    let (revision, response) = store.txn(then(vec![
        op_range(all()),
        op_delete(delete("x", "")),
        op_put(put("b", "2")),
        op_range(all()),
        op_delete(delete("a", "")),
        op_range(all()),
        op_range(RangeRequest { revision: 2, ..all() }),
    ]));
    assert_eq!(revision, 3);
    assert!(response.succeeded && response.header.is_none());
    let ranges = [0, 3, 5, 6].map(|position| found(&response.responses[position]));
    assert_eq!(ranges, ["a", "a b", "b", "a"]);
    let revisions: Vec<_> = response.responses.iter().map(inner_revision).collect();
    assert_eq!(revisions, [2, 2, 3, 3, 3, 3, 3].map(Some));
    assert_eq!(store.get("b").unwrap().mod_revision, 3);
}

#[test]
fn the_other_branch_runs_when_a_condition_fails() {
    let mut store = Store::new();
    let never =
        compare("k", CompareResult::Greater, CompareTarget::Version, TargetUnion::Version(0));
    let txn = TxnRequest {
        compare: vec![never],
        success: vec![op_put(put("yes", ""))],
        failure: vec![op_put(put("no", ""))],
    };
    let (_, response) = store.txn(txn);
    assert!(!response.succeeded);
    assert_eq!(keys(&store.contents()), "no");
}

#[test]
fn transactions_that_change_nothing_keep_the_revision() {
    let mut store = Store::new();
    store.put("k", "");
    let (revision, response) =
        store.txn(then(vec![op_delete(delete("x", "")), op_txn(then(vec![]))]));
    assert_eq!((revision, inner_revision(&response.responses[0])), (2, Some(2)));
    assert_eq!(store.txn(TxnRequest::default()).0, 2);
}

#[test]
fn nested_comparisons_see_the_state_before_the_outer_transaction() {
    let mut store = Store::new();
    let missing =
        compare("k", CompareResult::Equal, CompareTarget::Version, TargetUnion::Version(0));
    let inner = TxnRequest {
        compare: vec![missing],
        success: vec![op_put(put("inner", "")), op_range(all())],
        failure: vec![],
    };
    let (revision, response) = store.txn(then(vec![op_put(put("k", "")), op_txn(inner)]));
    assert_eq!(revision, 2);
    let Some(OpResponse::ResponseTxn(nested)) = &response.responses[1].response else { panic!() };
    assert!(nested.succeeded);
    assert_eq!(nested.header, Some(Default::default()), "present, but empty");
    assert_eq!(found(&nested.responses[1]), "inner k");
    let kv = store.get("inner").unwrap();
    assert_eq!((kv.create_revision, kv.version), (2, 1));
}

#[test]
fn whatever_refuses_a_step_refuses_the_whole() {
    let mut store = Store::new();
    store.put("k", "v");
    store.put("k", "w");
    store.compact(3);
    let good = || op_put(put("new", ""));
    let at = |revision| op_range(RangeRequest { revision, ..get("k") });
    let keep = |key| op_put(PutRequest { ignore_value: true, ..put(key, "") });
    let leased = || op_put(PutRequest { lease: 4, ..put("k", "") });
    let cases: Vec<(Vec<RequestOp>, ApplyError)> = vec![
        (vec![good(), leased()], ApplyError::LeaseNotFound),
        (vec![good(), keep("x")], ApplyError::KeyNotFound),
        (vec![good(), at(4)], ApplyError::FutureRevision),
        (vec![good(), at(2)], ApplyError::Compacted),
        (vec![good(), at(-1)], ApplyError::Compacted),
        (vec![at(4), leased()], ApplyError::LeaseNotFound),
        (vec![good(), op_txn(then(vec![leased()]))], ApplyError::LeaseNotFound),
        (vec![good(), op_txn(then(vec![at(9)]))], ApplyError::FutureRevision),
        (vec![good(), RequestOp { request: None }], ApplyError::KeyNotFound),
        (vec![good(), op_put(put("", ""))], ApplyError::EmptyKey),
        (vec![good(), op_delete(delete("", ""))], ApplyError::EmptyKey),
        (
            vec![good(), op_range(RangeRequest { sort_order: 8, ..all() })],
            ApplyError::InvalidSortOption,
        ),
        // The key is deleted before the put that wants to keep its value.
        (vec![op_delete(delete("a", "\0")), keep("k")], ApplyError::KeyNotFound),
    ];
    for (ops, expected) in cases {
        let txn = then(ops);
        assert_eq!(store.try_txn(txn.clone()).unwrap_err(), expected, "{txn:?}");
        assert_eq!((store.reader.revision(), keys(&store.contents())), (3, "k".into()));
    }
    // Invalid operations in the branch that is not taken cause no error.
    let hidden = TxnRequest { failure: vec![leased(), at(99)], ..then(vec![good(), keep("k")]) };
    assert_eq!(store.txn(hidden).0, 4);
    assert_eq!(store.get("k").unwrap().value, "w");
}

fn any_write(rng: &mut fastrand::Rng) -> RequestOp {
    let mut pick = |from: &[&'static str]| from[rng.usize(..from.len())];
    let key = pick(&["a", "b", "c", "d"]);
    let end = pick(&["", "\0", "b", "c", "d", "e"]);
    match pick(&["put", "keep", "keep", "delete"]) {
        "put" => op_put(put(key, "v")),
        "keep" => op_put(PutRequest { ignore_value: true, ..put(key, "") }),
        _ => op_delete(delete(key, end)),
    }
}

fn touches(op: &RequestOp, key: &[u8]) -> bool {
    match &op.request {
        Some(OpRequest::RequestPut(put)) => put.key == key,
        Some(OpRequest::RequestDeleteRange(delete)) => {
            KeyRange::new(delete.key.clone(), delete.range_end.clone()).contains(key)
        }
        _ => false,
    }
}

#[test]
fn a_put_keeps_what_lived_before_unless_the_last_step_that_touched_it_was_a_deletion() {
    const ROUNDS: usize = 1_000;
    let mut store = Store::new();
    let mut rng = fastrand::Rng::with_seed(1);
    let mut refused = 0;
    for _ in 0..ROUNDS {
        let before = store.contents();
        let mut ops: Vec<_> = (0..rng.usize(..8)).map(|_| any_write(&mut rng)).collect();
        let is_lost = |at: usize| {
            let Some(OpRequest::RequestPut(put)) = &ops[at].request else { return false };
            let last = ops[..at].iter().rev().find(|op| touches(op, &put.key));
            let last = last.and_then(|op| op.request.as_ref());
            let deleted = matches!(last, Some(OpRequest::RequestDeleteRange(_)));
            put.ignore_value && (deleted || before.iter().all(|kv| kv.key != put.key))
        };
        let expected = (0..ops.len()).any(is_lost).then_some(ApplyError::KeyNotFound);
        refused += usize::from(expected.is_some());
        let nested = ops.split_off(ops.len() / 2);
        ops.push(op_txn(then(nested)));
        let txn = then(ops);
        assert_eq!(store.try_txn(txn.clone()).err(), expected, "{txn:?} on {}", keys(&before));
    }
    assert!((1..ROUNDS).contains(&refused), "{refused}");
}

#[test]
fn a_negative_revision_means_the_current_one_while_nothing_is_compacted() {
    let mut store = Store::new();
    store.put("k", "v");
    let at = |revision| {
        then(vec![op_range(RangeRequest { revision, ..get("k") }), op_put(put("x", ""))])
    };
    assert_eq!(found(&store.txn(at(-1)).1.responses[0]), "k");
    assert_eq!(store.try_txn(at(-2)).unwrap_err(), ApplyError::Compacted);
}

#[test]
fn a_key_deleted_and_put_again_in_one_transaction_is_new() {
    let mut store = Store::new();
    store.put("k", "old");
    let (revision, _) =
        store.txn(then(vec![op_delete(delete("k", "\0")), op_put(put("k", "new"))]));
    let kv = store.get("k").unwrap();
    assert_eq!((revision, kv.create_revision, kv.mod_revision, kv.version), (3, 3, 3, 1));
    let events = &store.reader.events().since(3).unwrap()[0];
    assert_eq!(events.events.len(), 2);
    assert_eq!(
        events.prev.iter().map(|at| at.map(|at| at.main)).collect::<Vec<_>>(),
        [Some(2), None]
    );
    assert_eq!(store.reader.prev_kv(b"k", 3).unwrap().unwrap().value, "old");
    let old = store.reader.range(&RangeRequest { revision: 2, ..get("k") }).unwrap();
    assert_eq!(old.kvs[0].value, "old");
}

#[test]
fn watchers_get_the_value_from_before_a_transaction_that_puts_and_deletes() {
    let mut store = Store::new();
    store.put("k", "old");
    store.txn(then(vec![
        op_txn(then(vec![op_put(put("k", "new")), op_put(put("fresh", ""))])),
        op_delete(delete("f", "z")),
    ]));
    assert!(store.contents().is_empty());
    let events = &store.reader.events().since(3).unwrap()[0];
    let prev: Vec<_> = events.prev.iter().map(|at| at.map(|at| at.main)).collect();
    assert_eq!(prev, [Some(2), None, None, Some(2)]);
}

#[test]
fn read_only_transactions_need_no_log() {
    let mut store = Store::new();
    store.put("a", "1");
    store.put("b", "2");
    let txn =
        then(vec![op_range(range("a", "z")), op_range(RangeRequest { revision: 2, ..all() })]);
    let response = store.reader.txn_readonly(&txn, usize::MAX).unwrap();
    assert_eq!(response.header.unwrap().revision, 3);
    assert_eq!(response.responses.iter().map(found).collect::<Vec<_>>(), ["a b", "a"]);
    let future = then(vec![op_range(RangeRequest { revision: 9, ..all() })]);
    assert!(matches!(
        store.reader.txn_readonly(&future, usize::MAX),
        Err(ReadError::FutureRevision)
    ));
    let writes = then(vec![op_put(put("a", ""))]);
    assert!(matches!(store.reader.txn_readonly(&writes, usize::MAX), Err(ReadError::NotReadOnly)));
}
