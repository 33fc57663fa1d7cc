//! Asks a member how far the cluster is, by linearizable reads.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::within;
use etcd_proto::etcdserverpb::ResponseHeader;
use etcd_proto::load::{ProgressRequest, ProgressResponse};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::cluster::Cluster;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Probed {
    pub(super) header: ResponseHeader,
    /// The member's applied Raft index, if it tells.
    pub(super) applied: Option<u64>,
}

/// Uses the stream `Load.Progress` where the member has it, which costs one line of its audit log.
pub(super) struct Probe {
    pub(super) cluster: Cluster,
    stream: Option<(mpsc::Sender<ProgressRequest>, Streaming<ProgressResponse>)>,
    has_streams: bool,
}

impl Probe {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, stream: None, has_streams: true }
    }

    pub(super) async fn next(&mut self) -> Result<Probed, SnapshotError> {
        within(async {
            if self.has_streams {
                match self.by_stream(ProgressRequest::default()).await {
                    Ok(ProgressResponse { header, applied_index, .. }) => {
                        let header = header.unwrap_or_default();
                        return Ok(Probed { header, applied: Some(applied_index) });
                    }
                    Err(status) => self.has_streams = status.code() != Code::Unimplemented,
                }
            }
            // Unlike a stream, this call logs in again if the token has expired.
            Ok(Probed { header: self.cluster.header().await?, applied: None })
        })
        .await
    }

    /// The member's attachments as JSON; `None` from a Go etcd or a proxy.
    pub(super) async fn attachments(&mut self) -> Result<Option<String>, SnapshotError> {
        if !self.has_streams {
            return Ok(None);
        }
        let request = ProgressRequest { wants_attachments: true };
        within(async {
            if let Ok(response) = self.by_stream(request).await {
                return Ok(response.attachments);
            }
            // This renews an expired token.
            self.cluster.header().await?;
            match self.by_stream(request).await {
                Ok(response) => Ok(response.attachments),
                Err(status) if status.code() == Code::Unimplemented => {
                    self.has_streams = false;
                    Ok(None)
                }
                Err(status) => {
                    let what = "get the CA certificates and cluster settings";
                    Err(SnapshotError::Rpc { what, status: Box::new(status) })
                }
            }
        })
        .await
    }

    /// A failure or a cancellation drops the stream, so a response is always to the last request.
    async fn by_stream(&mut self, request: ProgressRequest) -> Result<ProgressResponse, Status> {
        let ended = || Status::unavailable("the stream has ended");
        let (requests, mut responses) = match self.stream.take() {
            Some((requests, responses)) => {
                requests.try_send(request).map_err(|_| ended())?;
                (requests, responses)
            }
            None => {
                let (requests, outgoing) = mpsc::channel(1);
                requests.try_send(request).map_err(|_| ended())?;
                let opened =
                    self.cluster.client.load().progress(ReceiverStream::new(outgoing)).await;
                (requests, opened?.into_inner())
            }
        };
        let response = responses.message().await?.ok_or_else(ended)?;
        self.stream = Some((requests, responses));
        Ok(response)
    }
}
