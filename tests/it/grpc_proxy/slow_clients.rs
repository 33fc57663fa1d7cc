//! Clients that never read their responses.

use bytes::Bytes;
use etcd::proto::etcdserverpb::{RangeRequest, WatchCreateRequest};
use etcd::transport::MemoryLimits;
use h2::RecvStream;
use h2::client::{Builder, SendRequest};
use http::Request;
use prost::Message;
use tokio::net::TcpStream;
use tonic::{Code, Status};

use super::Proxy;
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening, put};
use crate::support::wait::within;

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
        let request = Request::post(format!("http://proxy/etcdserverpb.{method}"))
            .header("content-type", "application/grpc");
        let mut sender = self.0.clone().ready().await.unwrap();
        let (response, mut body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        let length = (message.encoded_len() as u32).to_be_bytes();
        body.send_data([&[0], &length[..], &message.encode_to_vec()].concat().into(), true)
            .unwrap();
        within("an answer", response).await.unwrap().into_body()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_are_limited_by_the_memory_account() {
    const VALUE_BYTES: usize = 1 << 20;
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::before(&server);
    let (stalled, neighbour) = (StalledClient::connect(&proxy, 1).await, proxy.client().await);
    neighbour.kv().put(put("k", &"v".repeat(VALUE_BYTES))).await.unwrap();
    let get = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    let (capacity, mut unread) = (MemoryLimits::default().connection / VALUE_BYTES, Vec::new());
    let refusal = loop {
        let mut response = stalled.call("KV/Range", &get).await;
        if within("its first byte", response.data()).await.is_none() {
            break Status::from_header_map(&response.trailers().await.unwrap().unwrap()).unwrap();
        }
        unread.push(response);
        assert!(unread.len() <= capacity, "{} answers are held", unread.len());
    };
    assert!(unread.len() > capacity * 9 / 10, "only {} answers are held", unread.len());
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    assert!(refusal.message().starts_with("the cluster has responded"), "{refusal}");
    let read = neighbour.kv().range(get).await.unwrap().into_inner();
    assert_eq!(read.kvs[0].value.len(), VALUE_BYTES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_watchers_do_not_block_the_catch_up_of_others() {
    /// More than the proxy has catch-up slots.
    const LATE: usize = 1_100;
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::before(&server);
    let (stalled, neighbour) = (StalledClient::connect(&proxy, 0).await, proxy.client().await);
    let written = neighbour.kv().put(put("k", "v")).await.unwrap().into_inner();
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
