//! Requests that are too large, too deep, too many, or never end.

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use etcd::proto::etcdserverpb::request_op::Request as Inner;
use etcd::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use futures::StreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use tokio::task::JoinSet;

use super::raw::{DATA, Raw, SETTINGS};
use super::{
    Body, Connection, DEADLINE_EXCEEDED, MIB, Neighbour, REFUSED, assert_reported, framed, peak,
    start_large, start_within,
};

const PUT: &str = "/etcdserverpb.KV/Put";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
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
        let mut connection = Connection { timeout: "4S", ..connection.clone() };
        let body = unfinished(first.clone());
        calls.spawn(async move {
            let response = connection.call(PUT, body).await.unwrap();
            super::outcome(response).await
        });
    }
}

/// Both the admitted calls and those that wait for memory end at their deadline.
async fn assert_timed_out(calls: JoinSet<(u32, String)>) {
    for (code, reason) in calls.join_all().await {
        assert_eq!(code, DEADLINE_EXCEEDED, "{reason}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_grpc_messages_are_refused_with_a_reason() {
    let mut server = start_large(&[]);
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
    assert_reported(&mut server, REFUSED, "request_size");
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_bounded_in_depth_and_in_what_they_decode_to() {
    let server = start_large(&[]);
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
        assert_eq!((code, &*status), (3, reason));
    }
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < BOUND, "{} MiB", taken / MIB);
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_never_end_are_bounded_by_what_their_connection_may_hold() {
    let server = start_large(&[]);
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let mut connection = Connection::open(&server, WINDOW).await;
    let message = PutRequest { key: "k".into(), value: vec![7; MIB].into(), ..Default::default() };
    let cut = framed(&message).slice(..MIB - 1000);
    let mut calls = JoinSet::new();
    start_unfinished_puts(&mut calls, &connection, &cut, 400);
    neighbour.served(20).await;
    assert_timed_out(calls).await;
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < BOUND, "{} MiB", taken / MIB);
    // The connection works again once its memory is released.
    assert_eq!(connection.call_to_end(PUT, framed(&message)).await.0, 0);
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn total_memory_is_bounded_and_small_requests_still_pass() {
    let server = start_large(&[]);
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let message = PutRequest { key: "k".into(), value: vec![7; MIB].into(), ..Default::default() };
    let cut = framed(&message).slice(..MIB - 1000);
    let mut calls = JoinSet::new();
    for _ in 0..12 {
        start_unfinished_puts(&mut calls, &Connection::open(&server, WINDOW).await, &cut, 120);
    }
    neighbour.served(20).await;
    let put = PutRequest { key: "k".into(), ..Default::default() };
    let mut other = Connection::open(&server, WINDOW).await;
    assert_eq!(other.call_to_end(PUT, framed(&put)).await.0, 0, "a client that comes later");
    assert_timed_out(calls).await;
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < 1024 * MIB, "{} MiB", taken / MIB);
    assert_eq!(other.call_to_end(PUT, framed(&message)).await.0, 0);
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trickling_requests_give_up_their_memory_to_one_that_waits() {
    let mut server = start_large(&[]);
    // Eight connections announce 32 MiB each, which is all the memory for requests.
    let mut senders: Vec<Raw> = (0..8).map(|_| Raw::open(&server)).collect();
    let streams = || (1..).step_by(2).take(32);
    for raw in &mut senders {
        streams().for_each(|id| raw.call(id, PUT, &[0, 0, 0x10, 0, 0], false).unwrap());
        raw.call(101, STATUS, &[0; 5], true).unwrap();
        assert_eq!(raw.count_messages(1), 1);
    }
    let trickle = async {
        loop {
            for raw in &mut senders {
                streams().for_each(|id| raw.send(DATA, 0, id, &[0]).unwrap());
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let put = PutRequest { key: "k".into(), value: vec![7; MIB].into(), ..Default::default() };
    let mut other = Connection::open(&server, WINDOW).await;
    tokio::select! {
        (code, message) = other.call_to_end(PUT, framed(&put)) => assert_eq!(code, 0, "{message}"),
        () = trickle => {}
    }
    assert_reported(&mut server, REFUSED, "slow_request");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_ignores_smaller_windows_is_refused_at_the_limit_of_unread_bytes() {
    let mut server = start_within(384);
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let mut raw = Raw::open(&server);
    // Acknowledge only the first SETTINGS, which widen the windows.
    raw.send(SETTINGS, 1, 0, &[]).unwrap();
    raw.call(1, STATUS, &[0; 5], true).unwrap();
    assert_eq!(raw.count_messages(1), 1);
    for stream in (3..).step_by(2).take(400) {
        raw.call(stream, PUT, &[0, 0, 0x10, 0, 0], false).unwrap();
        (0..60).for_each(|_| raw.send(DATA, 0, stream, &[0; 16 << 10]).unwrap());
    }
    assert_reported(&mut server, REFUSED, "memory");
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < 320 * MIB, "{} MiB", taken / MIB);
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_frames_of_one_byte_cost_about_one_byte() {
    let server = start_large(&[]);
    let mut raw = Raw::open(&server);
    // These announce more than the connection may hold, so the last ones are not read.
    for stream in (1..).step_by(2).take(60) {
        raw.call(stream, PUT, &[0, 0, 0x10, 0, 0], false).unwrap();
    }
    let mut round_trip = |stream, frames: &[u8]| {
        raw.socket.write_all(frames).unwrap();
        raw.call(stream, STATUS, &[0; 5], true).unwrap();
        assert_eq!(raw.count_messages(1), 1);
        peak(&server)
    };
    let before = round_trip(201, &[]);
    let frames =
        (101..120).step_by(2).flat_map(|id| [0, 0, 1, DATA, 0, 0, 0, 0, id, 7].repeat(40_000));
    let taken = round_trip(203, &frames.collect::<Vec<_>>()).saturating_sub(before);
    assert!(taken < 32 * MIB, "{} MiB", taken / MIB);
}
