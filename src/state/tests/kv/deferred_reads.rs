//! Responses that are too large to be read during apply.

use crate::apply::deferred_reads::INLINE_READ_BYTES;
use crate::tests::support::{
    Store, all, delete, keys, op_delete, op_put, op_range, op_txn, put, then,
};
use crate::{ReadError, Response};
use etcd_proto::etcdserverpb::response_op::Response as OpResponse;
use etcd_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use etcd_proto::internal::request::Op;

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
