//! Sends many heartbeats in one call of `Append`, because opening a call costs more than a heartbeat.
//!
//! The header [`HEARTBEATS`] requests a response to each message, even if it repeats the last one. The
//! follower checks the call's headers again for each message. It also echoes the header, without which
//! a leader of 1.0.2 opens a call for each heartbeat.

use std::time::{Duration, Instant};

use http::HeaderMap;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status, Streaming};

use super::connections::PeerChannel;
use etcd_proto::peer::raft_client::RaftClient;
use etcd_proto::peer::{AppendAnswer, AppendRequest};

const HEARTBEATS: &str = "x-etcd-rs-heartbeats";
/// An older call is replaced, so that heartbeats follow their channel to a new connection.
const MAX_AGE: Duration = Duration::from_secs(4);

pub(super) fn mark(metadata: &mut MetadataMap) {
    metadata.insert(HEARTBEATS, MetadataValue::from_static("1"));
}

pub(super) fn is_marked(metadata: &MetadataMap) -> bool {
    metadata.contains_key(HEARTBEATS)
}

/// The open call to one follower, if there is one.
#[derive(Default)]
pub(super) struct HeartbeatCall(Option<Open>);

struct Open {
    requests: mpsc::Sender<AppendRequest>,
    responses: Streaming<AppendAnswer>,
    since: Instant,
    lineage: HeaderMap,
}

impl Open {
    async fn begin(
        mut client: RaftClient<PeerChannel>,
        lineage: HeaderMap,
        heartbeat: AppendRequest,
    ) -> Result<(Self, Option<AppendAnswer>), Status> {
        let since = Instant::now();
        let (requests, later) = mpsc::channel(1);
        let mut request =
            Request::new(tokio_stream::once(heartbeat).chain(ReceiverStream::new(later)));
        mark(request.metadata_mut());
        let mut responses = client.append(request).await?.into_inner();
        let response = responses.message().await?;
        Ok((Self { requests, responses, since, lineage }, response))
    }

    /// `None` if the call has ended.
    async fn send(&mut self, heartbeat: AppendRequest) -> Option<AppendAnswer> {
        self.requests.try_send(heartbeat).ok()?;
        self.responses.message().await.ok()?
    }
}

impl HeartbeatCall {
    /// Sends a heartbeat and returns its response. `lineage` is what a new call would say about this
    /// member; the follower learns of a change with this heartbeat.
    ///
    /// The new connection may be silent while the old one works. So an old call is used again if its
    /// replacement has not responded within `patience`.
    ///
    /// If this is cancelled, the call ends, so that a late response never counts for a later heartbeat.
    pub(super) async fn send(
        &mut self,
        client: RaftClient<PeerChannel>,
        lineage: HeaderMap,
        heartbeat: AppendRequest,
        patience: Duration,
    ) -> Result<Option<AppendAnswer>, Status> {
        let mut open = self.0.take().filter(|open| open.lineage == lineage);
        // If the open call has ended, a new one either works or has the reason.
        if let Some(mut young) = open.take_if(|open| open.since.elapsed() < MAX_AGE)
            && let Some(response) = young.send(heartbeat.clone()).await
        {
            self.0 = Some(young);
            return Ok(Some(response));
        }
        let by_new_call = Open::begin(client, lineage, heartbeat.clone());
        let by_old_call = async {
            let mut old = open?;
            tokio::time::sleep(patience).await;
            let response = old.send(heartbeat).await?;
            Some((Open { since: Instant::now(), ..old }, Some(response)))
        };
        let (open, response) = tokio::select! {
            biased;
            begun = by_new_call => begun?,
            Some(kept) = by_old_call => kept,
        };
        self.0 = Some(open);
        Ok(response)
    }
}
