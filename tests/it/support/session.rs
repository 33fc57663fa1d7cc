//! A gRPC client that records its responses, so that two servers can be compared.

use std::fmt::Debug;
use std::pin::Pin;
use std::time::Duration;

use etcd::client::Client;
use etcd::proto::etcdserverpb::kv_client::KvClient;
use etcd::proto::etcdserverpb::lease_client::LeaseClient;
use etcd::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use etcd::proto::etcdserverpb::watch_client::WatchClient;
use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{
    LeaseGrantRequest, PutRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use crate::support::cluster::requests::{one, rpc, value};
use crate::support::wait::{LIMIT, within};

const MAX_MESSAGE: usize = 64 << 20;
/// Fields whose values may differ between equivalent servers. A zero is not masked, since an unset
/// field is a difference in behaviour.
const MASKED: [&str; 2] = ["raft_term: ", "raft_index: "];

/// The gRPC clients for one server, and the record of its responses.
pub(crate) struct Session {
    pub(crate) kv: KvClient<Channel>,
    pub(crate) lease: LeaseClient<Channel>,
    pub(crate) maintenance: MaintenanceClient<Channel>,
    channel: Channel,
    watch: WatchClient<Channel>,
    record: Vec<String>,
}

impl Session {
    /// Connects over plaintext.
    pub(crate) async fn connect(url: &str) -> Self {
        Self::try_connect(url).await.unwrap_or_else(|| panic!("cannot connect to {url}"))
    }

    /// Connects over plaintext; `None` if the server is not listening.
    pub(crate) async fn try_connect(url: &str) -> Option<Self> {
        let endpoint = Channel::from_shared(url.to_owned()).unwrap().tcp_nodelay(true);
        // A request that gets no response then fails with its name in the record, and does not hang
        // the test.
        let endpoint = endpoint.timeout(2 * LIMIT);
        let channel = within("a connection", endpoint.connect()).await.ok()?;
        Some(Self {
            kv: KvClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE),
            lease: LeaseClient::new(channel.clone()),
            maintenance: MaintenanceClient::new(channel.clone()),
            channel: channel.clone(),
            watch: WatchClient::new(channel).max_decoding_message_size(MAX_MESSAGE),
            record: Vec::new(),
        })
    }

    /// The channel, for clients of other services.
    pub(crate) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Reads a key that must exist, in one attempt that is not recorded.
    pub(crate) async fn value(&mut self, key: &str) -> String {
        value(&rpc(self.kv.range(one(key))).await.unwrap()).unwrap()
    }

    /// Grants leases with these IDs that outlast a test. Nothing is recorded.
    pub(crate) async fn grant(&mut self, ids: impl IntoIterator<Item = i64>) {
        for id in ids {
            self.lease.lease_grant(LeaseGrantRequest { id, ttl: 600 }).await.unwrap();
        }
    }

    /// Writes a line into the record.
    pub(crate) fn note(&mut self, line: impl Into<String>) {
        self.record.push(line.into());
    }

    /// Records a request and its masked response, and returns the response.
    pub(crate) fn keep<T: Debug + Clone>(
        &mut self,
        request: impl Debug,
        response: Result<Response<T>, Status>,
    ) -> Option<T> {
        let text = match &response {
            Ok(response) => mask(&format!("{:?}", response.get_ref())),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        };
        self.note(format!("{request:?}\n      => {text}"));
        response.ok().map(Response::into_inner)
    }

    pub(crate) fn watch_client(&self) -> WatchClient<Channel> {
        self.watch.clone()
    }

    /// Opens a watch stream.
    pub(crate) fn watch(&mut self) -> WatchSession {
        let mut client = self.watch.clone();
        WatchSession::begin(|requests| Box::pin(async move { client.watch(requests).await }))
    }

    pub(crate) fn into_record(self) -> Vec<String> {
        self.record
    }
}

type Opening =
    Pin<Box<dyn Future<Output = Result<Response<Streaming<WatchResponse>>, Status>> + Send>>;

/// One watch stream. A server may send its response headers only with the first message, so the
/// call is awaited on the first receive.
pub(crate) struct WatchSession {
    requests: tokio::sync::mpsc::Sender<WatchRequest>,
    opening: Option<Opening>,
    stream: Option<Streaming<WatchResponse>>,
}

impl WatchSession {
    /// Opens a stream through a client of the crate.
    pub(crate) fn over(client: &Client) -> Self {
        let mut client = client.watch();
        Self::begin(|requests| Box::pin(async move { client.watch(requests).await }))
    }

    pub(crate) fn begin(call: impl FnOnce(ReceiverStream<WatchRequest>) -> Opening) -> Self {
        let (requests, receiver) = tokio::sync::mpsc::channel(64);
        Self { requests, opening: Some(call(ReceiverStream::new(receiver))), stream: None }
    }

    pub(crate) fn send(&self, request: WatchRequest) -> impl Future<Output = ()> + use<> {
        let requests = self.requests.clone();
        async move { requests.send(request).await.unwrap() }
    }

    pub(crate) async fn next(&mut self) -> WatchResponse {
        within("a watch response", self.receive()).await.unwrap()
    }

    /// Whether no response arrives for `quiet`. Use it only where silence is the expected
    /// behaviour.
    pub(crate) async fn silent_for(&mut self, quiet: Duration) -> bool {
        tokio::time::timeout(quiet, self.receive()).await.is_err()
    }

    /// The next response, or how the stream ended.
    pub(crate) async fn receive(&mut self) -> Result<WatchResponse, Status> {
        if let Some(opening) = &mut self.opening {
            let stream = opening.await?.into_inner();
            self.opening = None;
            self.stream = Some(stream);
        }
        let stream = self.stream.as_mut().ok_or_else(|| Status::internal("not open"))?;
        stream.message().await?.ok_or_else(|| Status::internal("the stream ended"))
    }
}

/// Makes `count` puts, one after the other. `request` is given the number of each.
pub(crate) async fn fill(
    session: &mut Session,
    count: usize,
    request: impl Fn(usize) -> PutRequest,
) {
    for number in 0..count {
        rpc(session.kv.put(request(number))).await.unwrap();
    }
}

pub(crate) fn put_request(key: &str, value: &str) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    }
}

/// Wraps a create request in a `WatchRequest`.
pub(crate) fn opening(request: WatchCreateRequest) -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) }
}

/// Replaces the nonzero values of the [`MASKED`] fields by `_`.
pub(crate) fn mask(text: &str) -> String {
    let mut masked = text.to_owned();
    for field in MASKED {
        let mut rebuilt = String::with_capacity(masked.len());
        let mut rest = masked.as_str();
        while let Some(at) = rest.find(field) {
            let (before, after) = rest.split_at(at + field.len());
            let digits = after.find(|c: char| !c.is_ascii_digit()).unwrap_or(after.len());
            rebuilt.push_str(before);
            rebuilt.push_str(if &after[..digits] == "0" { "0" } else { "_" });
            rest = &after[digits..];
        }
        rebuilt.push_str(rest);
        masked = rebuilt;
    }
    masked
}
