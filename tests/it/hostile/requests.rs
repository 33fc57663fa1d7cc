//! Requests that are too large, too deep, too many, or never end.

use bytes::Bytes;
use etcd::proto::etcdserverpb::request_op::Request as Inner;
use etcd::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use futures::StreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use tokio::task::JoinSet;

use super::{Body, Connection, MIB, Neighbour, RESOURCE_EXHAUSTED, framed, peak, server};
use crate::support::wait::comes_true;

const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";
const WINDOW: u32 = 64 << 10;
/// The memory limit of one connection plus the server's own working memory.
const BOUND: usize = 128 * MIB + 64 * MIB;

/// A request body that sends `bytes` and then stalls.
fn unfinished(bytes: Bytes) -> Body {
    let first = futures::stream::iter([Ok(Frame::data(bytes))]);
    StreamBody::new(first.chain(futures::stream::pending())).boxed_unsync()
}

/// Starts `count` puts that send `first` and then stall; their statuses arrive through `calls`.
fn start_unfinished_puts(
    calls: &mut JoinSet<(u32, String)>,
    connection: &Connection,
    first: &Bytes,
    count: usize,
) {
    for _ in 0..count {
        let (mut connection, body) = (connection.clone(), unfinished(first.clone()));
        calls.spawn(async move {
            let response = connection.call(PUT, body).await.unwrap();
            super::outcome(response).await
        });
    }
}

/// Repeats a put while it is refused for memory: the server may not have seen the resets of
/// cancelled calls yet.
async fn put_when_there_is_room(connection: &mut Connection, put: &PutRequest) {
    let status = comes_true("memory to be released", async || {
        let status = connection.call_to_end(PUT, framed(put)).await;
        (status.0 != RESOURCE_EXHAUSTED).then_some(status)
    });
    assert_eq!(status.await, (0, String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_grpc_messages_are_refused_with_a_reason() {
    let server = server();
    let neighbour = Neighbour::start(&server).await;
    let mut connection = Connection::open(&server, WINDOW).await;
    for (what, body, code, reason) in [
        ("nothing", &b""[..], 13, "unexpected EOF"),
        ("half a prefix", b"\0\0", 13, "unexpected EOF"),
        ("half a message", b"\0\0\0\0\x09abc", 13, "unexpected EOF"),
        ("a compressed message", b"\x01\0\0\0\x01a", 13, "compress"),
        ("no protobuf", b"\0\0\0\0\x02\xff\xff", 13, "grpc: error unmarshalling request"),
        ("four gigabytes to come", b"\0\xff\xff\xff\xff", 8, "larger than max (4294967295 vs. "),
    ] {
        let status = connection.call_to_end(PUT, Bytes::from_static(body)).await;
        assert!(status.0 == code && status.1.contains(reason), "{what}: {status:?}");
    }
    let put =
        PutRequest { key: "k".into(), value: vec![0; 1600 << 10].into(), ..Default::default() };
    let status = connection.call_to_end(PUT, framed(&put)).await;
    assert_eq!(status, (3, "etcdserver: request is too large".to_owned()));
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_bounded_in_depth_and_in_what_they_decode_to() {
    let server = server();
    let neighbour = Neighbour::start(&server).await;
    let mut connection = Connection::open(&server, WINDOW).await;
    let mut deep = TxnRequest::default();
    for _ in 0..45 {
        let op = RequestOp { request: Some(Inner::RequestTxn(deep)) };
        deep = TxnRequest { success: vec![op], ..Default::default() };
    }
    assert_eq!(connection.call_to_end(TXN, framed(&deep)).await.0, 0, "45 levels are read");
    // Encode by hand, because prost's encoder would overflow the stack.
    let mut bytes = Vec::new();
    for _ in 0..10_000 {
        let mut op = vec![0x22];
        prost::encoding::encode_varint(bytes.len() as u64, &mut op);
        op.extend(&bytes);
        bytes = vec![0x12];
        prost::encoding::encode_varint(op.len() as u64, &mut bytes);
        bytes.extend(op);
    }
    let mut body = vec![0];
    body.extend((bytes.len() as u32).to_be_bytes());
    body.extend(&bytes);
    let status = connection.call_to_end(TXN, body.into()).await;
    assert!(status.0 == 13 && status.1.contains("recursion limit"), "{status:?}");
    let before = peak(&server);
    let mut many = JoinSet::new();
    for _ in 0..20 {
        let mut connection = connection.clone();
        // A transaction of a million empty operations in 2 MB.
        let mut body = vec![0];
        body.extend((2_000_000_u32).to_be_bytes());
        body.extend([0x12, 0].repeat(1_000_000));
        many.spawn(async move { connection.call_to_end(TXN, body.into()).await });
    }
    let reason = "etcdserver: too many operations in txn request";
    while let Some(status) = many.join_next().await {
        let (code, status) = status.unwrap();
        assert!(status == reason || code == RESOURCE_EXHAUSTED, "{code}: {status}");
    }
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < BOUND, "{} MiB", taken / MIB);
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_never_end_are_bounded_by_what_their_connection_may_hold() {
    let server = server();
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let mut connection = Connection::open(&server, WINDOW).await;
    let message = PutRequest { key: "k".into(), value: vec![7; MIB].into(), ..Default::default() };
    let cut = framed(&message).slice(..MIB - 1000);
    let mut calls = JoinSet::new();
    start_unfinished_puts(&mut calls, &connection, &cut, 400);
    // About 127 puts fit into the limit and stay pending; the others are refused at once.
    for _ in 0..270 {
        let (code, reason) = calls.join_next().await.unwrap().unwrap();
        assert_eq!(code, RESOURCE_EXHAUSTED, "{reason}");
        assert!(reason.contains("134217728 bytes"), "{reason}");
    }
    neighbour.served(20).await;
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < BOUND, "{} MiB", taken / MIB);
    calls.shutdown().await;
    // The connection works again once its memory is released.
    let put = PutRequest { key: "k".into(), ..Default::default() };
    put_when_there_is_room(&mut connection, &put).await;
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn total_memory_is_bounded_and_small_requests_still_pass() {
    let server = server();
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let message = PutRequest { key: "k".into(), value: vec![7; MIB].into(), ..Default::default() };
    let cut = framed(&message).slice(..MIB - 1000);
    let mut calls = JoinSet::new();
    // Twelve connections of 120 MiB, each below the limit of one connection.
    for _ in 0..12 {
        start_unfinished_puts(&mut calls, &Connection::open(&server, WINDOW).await, &cut, 120);
    }
    // Puts worth 1 GiB plus the granted bytes stay pending; the others are refused at once.
    for _ in 0..350 {
        let (code, reason) = calls.join_next().await.unwrap().unwrap();
        assert_eq!(code, RESOURCE_EXHAUSTED, "{reason}");
        assert!(reason.contains("all connections together hold all of the 1073741824"), "{reason}");
    }
    neighbour.served(20).await;
    let put = PutRequest { key: "k".into(), ..Default::default() };
    let mut other = Connection::open(&server, WINDOW).await;
    assert_eq!(other.call_to_end(PUT, framed(&put)).await.0, 0, "a client that comes later");
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < (1024 + 256) * MIB, "{} MiB", taken / MIB);
    calls.shutdown().await;
    put_when_there_is_room(&mut other, &message).await;
    neighbour.leave().await;
}
