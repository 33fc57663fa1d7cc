//! A stream that renews one lease. The caller decides when to renew, and what follows a failure.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::Client;
use etcd_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};

pub struct KeepAlive {
    id: i64,
    stream: Option<Stream>,
}

struct Stream {
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
}

impl KeepAlive {
    pub fn new(id: i64) -> Self {
        Self { id, stream: None }
    }

    /// Renews the lease once; `None` if it has expired or was revoked. A call that fails or is
    /// cancelled drops the stream, and the next one opens another with its `client`.
    pub async fn renew(
        &mut self,
        client: &Client,
    ) -> Result<Option<LeaseKeepAliveResponse>, Status> {
        let request = LeaseKeepAliveRequest { id: self.id };
        let mut stream = match self.stream.take() {
            Some(stream) => {
                stream.requests.send(request).await.map_err(|_| ended())?;
                stream
            }
            None => {
                let (requests, outgoing) = mpsc::channel(1);
                // The Go etcd sends its headers only after the first request.
                requests.try_send(request).map_err(|_| ended())?;
                let outgoing = ReceiverStream::new(outgoing);
                let responses = client.lease().lease_keep_alive(outgoing).await?.into_inner();
                Stream { requests, responses }
            }
        };
        let response = stream.responses.message().await?.ok_or_else(ended)?;
        self.stream = Some(stream);
        Ok((response.ttl > 0).then_some(response))
    }

    /// Waits between two renewals, but fails as soon as the stream breaks.
    pub async fn idle(&mut self, pause: Duration) -> Result<(), Status> {
        let Some(stream) = &mut self.stream else {
            sleep(pause).await;
            return Ok(());
        };
        let broken = async {
            while stream.responses.message().await?.is_some() {}
            Err(ended())
        };
        timeout(pause, broken).await.unwrap_or(Ok(()))
    }
}

fn ended() -> Status {
    Status::unavailable("the stream ended")
}
