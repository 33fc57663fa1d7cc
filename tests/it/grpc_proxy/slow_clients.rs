//! Clients that never read their responses.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use etcd::proto::etcdserverpb::request_op::Request as Op;
use etcd::proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest, WatchCreateRequest};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use h2::RecvStream;
use h2::client::{Builder, SendRequest};
use http::Request;
use prost::Message;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::support::proxy::Proxy;
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::within;

const LIMIT: &str = "--memory-limit=256MiB";
/// What one connection may hold in that limit, if the proxy needs nothing for itself.
const MAX_MEBIBYTES: usize = 125;

/// An HTTP/2 connection with a fixed stream window that is never replenished.
struct StalledClient(SendRequest<Bytes>);

impl StalledClient {
    async fn connect(proxy: &Proxy, bytes: u32) -> Self {
        let socket = TcpStream::connect(&proxy.address).await.unwrap();
        let handshake = Builder::new().initial_window_size(bytes).handshake(socket);
        let (sender, connection) = handshake.await.unwrap();
        #[expect(clippy::disallowed_methods, reason = "the tasks of a test end with its runtime")]
        tokio::spawn(connection);
        Self(sender)
    }

    /// Sends a request and returns the response body once the headers have arrived.
    async fn call(&self, method: &str, message: &impl Message) -> RecvStream {
        self.stream(method, std::slice::from_ref(message)).await
    }

    async fn stream(&self, method: &str, messages: &[impl Message]) -> RecvStream {
        let request = Request::post(format!("http://proxy/etcdserverpb.{method}"))
            .header("content-type", "application/grpc");
        let mut sender = self.0.clone().ready().await.unwrap();
        let (response, mut body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        let mut framed = Vec::new();
        for message in messages {
            framed.push(0);
            framed.extend((message.encoded_len() as u32).to_be_bytes());
            framed.extend(message.encode_to_vec());
        }
        body.send_data(framed.into(), true).unwrap();
        within("an answer", response).await.unwrap().into_body()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_are_limited_by_the_memory_account() {
    const VALUE_BYTES: usize = 1 << 20;
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::start(&server.url(), &[LIMIT]);
    let stalled = StalledClient::connect(&proxy, 1).await;
    let neighbour = proxy.client().await;
    neighbour.kv().put(put_request("k", &"v".repeat(VALUE_BYTES))).await.unwrap();
    let get = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    let mut unread = Vec::new();
    let ops = [Op::RequestPut(put_request("other", "")), Op::RequestRange(get.clone())];
    let success = ops.map(|op| RequestOp { request: Some(op) }).into();
    let txn = TxnRequest { success, ..TxnRequest::default() };
    let refusal = loop {
        let mut response = stalled.call("KV/Txn", &txn).await;
        if within("its first byte", response.data()).await.is_none() {
            break Status::from_header_map(&response.trailers().await.unwrap().unwrap()).unwrap();
        }
        unread.push(response);
        assert!(unread.len() <= MAX_MEBIBYTES, "{} answers are held", unread.len());
    };
    assert!(unread.len() > MAX_MEBIBYTES * 3 / 4, "only {} answers are held", unread.len());
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    assert!(refusal.message().starts_with("the cluster has responded"), "{refusal}");
    // A read can be repeated, so it waits for room, whether or not the cache is involved.
    let cached = RangeRequest { serializable: true, ..get.clone() };
    let mut reads = pin!(join_all([&get, &cached].map(|get| stalled.call("KV/Range", get))));
    assert!(timeout(Duration::from_millis(200), &mut reads).await.is_err(), "no read has waited");
    let read = neighbour.kv().range(get.clone()).await.unwrap().into_inner();
    assert_eq!(read.kvs[0].value.len(), VALUE_BYTES);
    drop(unread);
    for mut response in reads.await {
        assert!(within("its first byte", response.data()).await.is_some());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_reads_than_fit_the_account_wait_in_every_mode() {
    let server = Server::start(&Kind::Ours);
    for mode in [
        "--namespace=n/",
        "--experimental-serializable-ordering",
        "--experimental-leasing-prefix=l/",
    ] {
        let proxy = Proxy::start(&server.url(), &[mode, LIMIT]);
        proxy.client().await.kv().put(put_request("k", &"v".repeat(1 << 20))).await.unwrap();
        let stalled = StalledClient::connect(&proxy, 1).await;
        let get = RangeRequest { key: "k".into(), ..RangeRequest::default() };
        let mut reads: FuturesUnordered<_> =
            (0..140).map(|_| stalled.call("KV/Range", &get)).collect();
        let unread: Vec<_> = reads.by_ref().take(MAX_MEBIBYTES / 2).collect().await;
        let idle = tokio::time::sleep(Duration::from_millis(500));
        let more: Vec<_> = reads.by_ref().take_until(idle).collect().await;
        assert!(!reads.is_empty(), "{mode}: no read has waited");
        drop((unread, more));
        while let Some(mut response) = reads.next().await {
            assert!(within("its first byte", response.data()).await.is_some(), "{mode}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_watchers_do_not_block_the_catch_up_of_others() {
    /// More than the proxy has catch-up slots.
    const LATE: usize = 1_100;
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::before(&server);
    let stalled = StalledClient::connect(&proxy, 0).await;
    let neighbour = proxy.client().await;
    let written = neighbour.kv().put(put_request("k", "v")).await.unwrap().into_inner();
    let from = |start_revision| {
        opening(WatchCreateRequest { key: "k".into(), start_revision, ..Default::default() })
    };
    // The group starts after the put, so a watcher from the put's revision has to catch up.
    let mut present = WatchSession::over(&neighbour);
    present.send(from(0)).await;
    assert!(present.next().await.created);
    let mut unread = Vec::new();
    let late = from(written.header.unwrap().revision);
    for _ in 0..LATE {
        unread.push(stalled.call("Watch/Watch", &late).await);
    }
    let mut watch = WatchSession::over(&neighbour);
    watch.send(late).await;
    assert!(watch.next().await.created);
    assert_eq!(watch.next().await.events[0].kv.as_ref().unwrap().value, "v");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_stalls_while_it_creates_watchers_keeps_nobody_from_creating_theirs() {
    /// More than the proxy puts on one stream to the cluster.
    const WATCHERS: usize = 1_100;
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::start(&server.url(), &[LIMIT]);
    let stalled = StalledClient::connect(&proxy, 1).await;
    let neighbour = proxy.client().await;
    let on = |key: String| opening(WatchCreateRequest { key: key.into(), ..Default::default() });
    let requests: Vec<_> = (0..10_000).map(|number| on(format!("stalled{number}"))).collect();
    let mut unread = stalled.stream("Watch/Watch", &requests).await;
    assert!(within("its first byte", unread.data()).await.is_some());
    let mut watch = WatchSession::over(&neighbour);
    for number in 0..WATCHERS {
        watch.send(on(format!("k{number}"))).await;
        assert!(!watch.next().await.canceled);
    }
    for number in [0, WATCHERS - 1] {
        neighbour.kv().put(put_request(&format!("k{number}"), "")).await.unwrap();
        assert_eq!(watch.next().await.watch_id, number as i64);
    }
}
