//! A stream that carries one watch.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::Client;
use etcd_proto::etcdserverpb::watch_request::RequestUnion;
use etcd_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};

const MAX_PENDING_REQUESTS: usize = 16;

/// The watch lasts until this is dropped.
pub struct Watch {
    requests: mpsc::Sender<WatchRequest>,
    /// The first response says whether the server has created the watch.
    pub responses: Streaming<WatchResponse>,
}

impl Watch {
    pub async fn open(client: &Client, create: WatchCreateRequest) -> Result<Self, Status> {
        let (requests, outgoing) = mpsc::channel(MAX_PENDING_REQUESTS);
        let create = RequestUnion::CreateRequest(create);
        // The Go etcd sends its headers only after the first request. The new channel has room.
        let _ = requests.try_send(WatchRequest { request_union: Some(create) });
        let responses = client.watch().watch(ReceiverStream::new(outgoing)).await?.into_inner();
        Ok(Self { requests, responses })
    }

    /// Does nothing if the stream has broken, or if many such requests are still unsent.
    pub fn request_progress(&self) {
        let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
        let _ = self.requests.try_send(WatchRequest { request_union: Some(progress) });
    }
}
