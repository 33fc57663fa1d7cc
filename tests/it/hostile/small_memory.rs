//! A member with little memory refuses what cannot fit, and serves the rest in turn.

use etcd::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use futures::future::join_all;
use prost::Message;
use tonic::{Code, Status};

use super::{MIB, assert_no_refusal, assert_within, peak, start_within};
use crate::support::cluster::requests::prefix;
use crate::support::http::post;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, fill, opening, put_request};
use crate::support::wait::within;

/// The values have 12 MiB together.
const KEYS: usize = 48;
const VALUE_BYTES: usize = MIB / 4;
/// With these the values have 96 MiB, which is all that the limit leaves to the process.
const LARGE_VALUE_BYTES: usize = 2 * MIB;

fn key(number: usize) -> String {
    format!("k{number:02}")
}

async fn start() -> (Server, Session) {
    start_with(VALUE_BYTES).await
}

async fn start_with(value_bytes: usize) -> (Server, Session) {
    let server = Server::start_with(
        &Kind::Ours,
        "http",
        &["--memory-limit=128MiB", "--max-request-bytes=3000000"],
    );
    let mut session = Session::connect(&server.url()).await;
    let value = "v".repeat(value_bytes);
    fill(&mut session, KEYS, |number| put_request(&key(number), &value)).await;
    (server, session)
}

fn first(keys: usize) -> RangeRequest {
    RangeRequest { key: "k".into(), range_end: key(keys).into(), ..Default::default() }
}

fn delete_all(prev_kv: bool) -> DeleteRangeRequest {
    DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv }
}

fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = requests.into_iter().map(|request| RequestOp { request: Some(request) });
    TxnRequest { success: success.collect(), ..Default::default() }
}

fn writing_txn(ranges: Vec<RangeRequest>) -> TxnRequest {
    let put = Request::RequestPut(put_request("x", "written"));
    txn(ranges.into_iter().map(Request::RequestRange).chain([put]))
}

async fn error<T>(call: impl Future<Output = Result<T, Status>>) -> String {
    let status = within("an error", call).await.map(drop).unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    for text in
        ["request fewer keys at a time", "open calls hold", "raise --memory-limit, which is"]
    {
        assert!(status.message().contains(text), "{status}");
    }
    status.message().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_fit_is_refused_and_an_error_says_whether_it_was_written() {
    let (server, mut session) = start_with(LARGE_VALUE_BYTES).await;
    let kv = &mut session.kv;
    let sorted = RangeRequest {
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Value.into(),
        ..first(KEYS)
    };
    let filtered = RangeRequest { min_mod_revision: 2, ..first(KEYS) };
    let old = RangeRequest { revision: 48, ..first(KEYS) };
    for range in [first(KEYS), sorted, filtered.clone(), old.clone()] {
        error(kv.range(range)).await;
    }
    error(kv.txn(txn(vec![Request::RequestRange(first(20)); 64]))).await;
    let kept = |number| PutRequest { ignore_value: true, ..put_request(&key(number), "") };
    for message in [
        error(kv.txn(writing_txn(vec![first(20); 64]))).await,
        error(kv.txn(txn((0..KEYS).map(kept).map(Request::RequestPut)))).await,
        error(kv.delete_range(delete_all(true))).await,
    ] {
        assert!(message.ends_with("nothing was written"), "{message}");
    }
    let json = post(server.address(), "/v3/kv/range", &[], r#"{"key":"aw==","range_end":"bA=="}"#);
    assert_eq!(json.status, 429);
    let keys = kv.range(RangeRequest { keys_only: true, ..old }).await.unwrap().into_inner();
    assert_eq!((keys.kvs.len(), keys.header.unwrap().revision), (47, 49));

    // The size of a filtered range shows only when it is read.
    let message = error(kv.txn(writing_txn(vec![filtered]))).await;
    assert!(message.contains("was applied at revision 50"), "{message}");
    assert_eq!(session.value("x").await, "written");
    assert_within(&server, 128);
}

/// The API server lists in pages of 10,000 keys, and several may start at once.
#[tokio::test(flavor = "multi_thread")]
async fn kubernetes_lists_62_megabytes_of_secrets_in_512_mebibytes() {
    const SECRETS: usize = 620;
    let server = Server::start_with(&Kind::Ours, "http", &["--memory-limit=512MiB"]);
    let mut session = Session::connect(&server.url()).await;
    let value = "s".repeat(100_000);
    fill(&mut session, SECRETS, |number| put_request(&format!("/secrets/{number}"), &value)).await;
    let page = RangeRequest { limit: 10_000, ..prefix("/secrets/") };
    let list = async |_| {
        let mut kv = Session::connect(&server.url()).await.kv;
        kv.range(page.clone()).await.unwrap().into_inner().kvs.len()
    };
    assert_eq!(within("the lists", join_all((0..6).map(list))).await, [SECRETS; 6]);
    assert_no_refusal(server.address());
    assert!(peak(&server) < 512 * MIB, "{} MiB", peak(&server) / MIB);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_could_not_be_in_memory_twice_is_served_in_every_form() {
    const SMALL_KEYS: usize = 12_000;
    let server = start_within(256);
    let mut session = Session::connect(&server.url()).await;
    let value = "v".repeat(10_000);
    for batch in 0..SMALL_KEYS / 100 {
        let put = |key| Request::RequestPut(put_request(&format!("k{key}/{batch}"), &value));
        session.kv.txn(txn((0..100).map(put))).await.unwrap();
    }
    let mut kv = session.kv.max_decoding_message_size(usize::MAX);
    let sorted = RangeRequest { sort_target: SortTarget::Value.into(), ..prefix("k") };
    for request in [prefix("k"), sorted] {
        assert_eq!(kv.range(request).await.unwrap().into_inner().kvs.len(), SMALL_KEYS);
    }
    let response = kv.txn(txn([Request::RequestRange(prefix("k"))])).await.unwrap();
    assert!(response.get_ref().encoded_len() > SMALL_KEYS * value.len());
    let json = post(server.address(), "/v3/kv/range", &[], r#"{"key":"aw==","range_end":"bA=="}"#);
    assert!(json.body.len() > SMALL_KEYS * value.len() && json.body.ends_with(r#""12000"}"#));
    assert_no_refusal(server.address());
    assert_within(&server, 256);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_fit_alone_take_turns() {
    let (server, session) = start().await;
    let calls = (0..16).map(|number| {
        let mut kv = session.kv.clone();
        async move {
            assert_eq!(kv.range(first(20)).await.unwrap().into_inner().kvs.len(), 20);
            kv.txn(writing_txn(vec![first(number + 4)])).await.unwrap();
            let put = put_request(&key(number), &"w".repeat(VALUE_BYTES));
            let response = kv.put(PutRequest { prev_kv: true, ..put }).await.unwrap();
            assert_eq!(response.into_inner().prev_kv.unwrap().value.len(), VALUE_BYTES);
        }
    });
    within("all responses", join_all(calls)).await;
    let invalid = put_request("", &"v".repeat(100_000));
    let put = async |_| session.kv.clone().put(invalid.clone()).await.unwrap_err().code();
    assert_eq!(within("a burst", join_all((0..60).map(put))).await, [Code::InvalidArgument; 60]);
    assert_no_refusal(server.address());
    assert_within(&server, 128);
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_catch_up_and_get_more_previous_values_than_their_queues_hold() {
    let (server, mut session) = start().await;
    let mut streams: Vec<_> = (0..6).map(|_| session.watch()).collect();
    let catching_up = streams.iter_mut().enumerate().map(|(number, stream)| async move {
        // Watchers of the same range would share their events.
        let RangeRequest { key, range_end, .. } = first(KEYS + number);
        let all = WatchCreateRequest { key, range_end, fragment: number < 3, ..Default::default() };
        stream.send(opening(WatchCreateRequest { start_revision: 1, prev_kv: true, ..all })).await;
        let mut revisions = Vec::new();
        while revisions.len() < KEYS {
            let events = stream.next().await.events;
            revisions.extend(events.into_iter().map(|event| event.kv.unwrap().mod_revision));
        }
        assert_eq!(revisions, (2..50).collect::<Vec<i64>>());
    });
    join_all(catching_up).await;
    session.kv.delete_range(delete_all(false)).await.unwrap();
    let deletions = streams.iter_mut().map(|stream| async move {
        let mut bytes = 0;
        loop {
            let response = stream.next().await;
            for event in response.events {
                bytes += event.prev_kv.unwrap().value.len();
            }
            if !response.fragment {
                return bytes;
            }
        }
    });
    assert_eq!(join_all(deletions).await, [KEYS * VALUE_BYTES; 6]);
    assert_no_refusal(server.address());
    assert_within(&server, 128);
}
