//! Responses that are too large to be read during apply.

use crate::apply::deferred_reads::INLINE_READ_BYTES;
use crate::tests::support::{
    Store, all, delete, keys, op_delete, op_put, op_range, op_txn, put, then,
};
use crate::{ReadError, Response};
use etcd_base::types::ids::MemberId;
use etcd_proto::etcdserverpb::response_op::Response as OpResponse;
use etcd_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};
use etcd_proto::internal::request::Op;
use prost::Message;

fn stocked() -> Store {
    let mut store = Store::new();
    let value = "v".repeat(INLINE_READ_BYTES / 4);
    for key in ["a", "b", "c", "d", "e"] {
        store.put(key, &value);
    }
    store
}

#[test]
fn deferred_reads_see_the_state_at_their_step_of_the_transaction() {
    let mut store = stocked();
    let delete = DeleteRangeRequest { prev_kv: true, ..delete("b", "f") };
    let inner = then(vec![op_range(all()), op_delete(delete)]);
    let again = PutRequest { prev_kv: true, ..put("a", "new") };
    let outcome = store.run(Op::Txn(then(vec![op_txn(inner), op_put(again), op_range(all())])));
    let response = outcome.result.unwrap();
    assert!(outcome.late.len() >= 3, "{:?}", outcome.late);
    store.put("z", "later");
    let small = store.reader.complete(&response, &outcome.late, INLINE_READ_BYTES);
    assert!(matches!(small, Err(ReadError::TooLarge(INLINE_READ_BYTES))));
    let whole = store.reader.complete(&response, &outcome.late, usize::MAX).unwrap();
    let Response::Txn(whole) = whole else { panic!("{whole:?}") };
    let Some(OpResponse::ResponseTxn(inner)) = &whole.responses[0].response else { panic!() };
    let Some(OpResponse::ResponseRange(before)) = &inner.responses[0].response else { panic!() };
    let Some(OpResponse::ResponseDeleteRange(deleted)) = &inner.responses[1].response else {
        panic!()
    };
    let Some(OpResponse::ResponsePut(first)) = &whole.responses[1].response else { panic!() };
    let Some(OpResponse::ResponseRange(after)) = &whole.responses[2].response else { panic!() };
    assert_eq!((keys(&before.kvs), before.count), ("a b c d e".to_owned(), 5));
    assert_eq!((keys(&deleted.prev_kvs), deleted.deleted), ("b c d e".to_owned(), 4));
    assert!(deleted.prev_kvs.iter().all(|kv| kv.value.len() == INLINE_READ_BYTES / 4));
    assert_eq!(first.prev_kv.as_ref().unwrap().value.len(), INLINE_READ_BYTES / 4);
    assert_eq!((keys(&after.kvs), &after.kvs[0].value[..]), ("a".to_owned(), &b"new"[..]));
}

#[test]
fn a_member_that_does_not_respond_applies_the_same_and_reads_nothing() {
    let delete = DeleteRangeRequest { prev_kv: true, ..delete("b", "f") };
    let kept = PutRequest { prev_kv: true, ignore_value: true, ..put("a", "") };
    let txn = then(vec![op_put(kept), op_range(all()), op_delete(delete)]);
    let hashes = [(1, true), (2, false)].map(|(member, responds)| {
        let mut store = stocked();
        store.machine.respond_as(MemberId(member));
        let outcome = store.run(Op::Txn(txn.clone()));
        let Ok(Response::Txn(response)) = outcome.result else { panic!() };
        assert_eq!((response.encoded_len() > 100, !outcome.late.is_empty()), (responds, responds));
        store.reader.applied_hash()
    });
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn the_least_size_of_a_response_leaves_out_the_other_branch_and_deleted_keys() {
    let store = stocked();
    let mebibytes = |txn| {
        let op = Op::Txn(txn);
        (
            store.reader.expected_response_bytes(&op) >> 20,
            store.reader.min_response_bytes(&op) >> 20,
        )
    };
    assert_eq!(
        mebibytes(then(vec![op_range(all()), op_txn(then(vec![op_range(all())]))])),
        (10, 10)
    );
    assert_eq!(mebibytes(TxnRequest { failure: vec![op_range(all())], ..then(vec![]) }), (5, 0));
    assert_eq!(mebibytes(then(vec![op_delete(delete("a", "z")), op_range(all())])), (5, 0));
}

#[test]
fn prev_kv_of_plain_puts_and_deletions_can_be_deferred() {
    let mut store = stocked();
    let outcome =
        store.run(Op::DeleteRange(DeleteRangeRequest { prev_kv: true, ..delete("a", "z") }));
    let response = outcome.result.unwrap();
    let whole = store.reader.complete(&response, &outcome.late, usize::MAX).unwrap();
    let Response::DeleteRange(whole) = whole else { panic!("{whole:?}") };
    assert_eq!(keys(&whole.prev_kvs), "a b c d e");
    store.put("k", &"v".repeat(INLINE_READ_BYTES + 1));
    let outcome = store.run(Op::Put(PutRequest { prev_kv: true, ..put("k", "") }));
    let response = outcome.result.unwrap();
    let whole = store.reader.complete(&response, &outcome.late, usize::MAX).unwrap();
    let Response::Put(whole) = whole else { panic!("{whole:?}") };
    assert_eq!(whole.prev_kv.unwrap().value.len(), INLINE_READ_BYTES + 1);
}

#[test]
fn a_compaction_waits_for_a_deferred_read_which_fails_if_it_is_overtaken() {
    let mut store = Store::new();
    store.put("a", &"v".repeat(INLINE_READ_BYTES + 1));
    let mut outcome = store.run(Op::Put(PutRequest { prev_kv: true, ..put("a", "new") }));
    let response = outcome.result.unwrap();
    assert_eq!(outcome.late.len(), 1);
    store.compact(3);
    let whole = store.reader.complete(&response, &outcome.late, usize::MAX).unwrap();
    assert!(matches!(whole, Response::Put(put) if put.prev_kv.is_some()));
    outcome.late[0].hold = None;
    store.finish_maintenance();
    let gone = store.reader.complete(&response, &outcome.late, usize::MAX);
    assert!(matches!(gone, Err(ReadError::Compacted)), "{gone:?}");
}
