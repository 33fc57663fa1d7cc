//! Watchers of everything a workload writes, which resume where they were whenever their stream breaks.

use std::sync::Arc;
use std::time::Duration;

use etcd::client::Client;
use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use futures::{FutureExt, StreamExt, stream};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::operation::Value;
use super::recording::number;
use super::workload::Shared;
use crate::support::cluster::requests::end;
use crate::support::cluster::retrying::RetryingClient;
use crate::support::session::{WatchSession, opening};

/// Pause before a watcher reconnects.
const PAUSE: Duration = Duration::from_millis(60);
/// How long the roaming watcher stays at one member.
const STAY: Duration = Duration::from_secs(1);

/// A put (with its value) or a delete of a key at a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) revision: i64,
    pub(super) key: String,
    pub(super) value: Option<Value>,
}

/// The events that a watcher has received, and the revision up to which they are complete.
struct Received {
    shared: Arc<Shared>,
    events: Vec<Event>,
    newest: i64,
}

impl Received {
    fn resume(&self) -> WatchRequest {
        opening(WatchCreateRequest {
            key: self.shared.prefix.clone().into(),
            range_end: end(&self.shared.prefix),
            start_revision: self.newest + 1,
            ..WatchCreateRequest::default()
        })
    }

    /// Records a watch response. Returns whether it held the last key of the workload.
    fn record(&mut self, response: WatchResponse) -> Result<bool, Status> {
        assert_eq!(response.compact_revision, 0, "nothing was compacted");
        if response.canceled {
            return Err(Status::cancelled(response.cancel_reason));
        }
        if response.events.is_empty() && !response.created {
            // A progress notification. Clients resume behind it, so one that comes too early loses events.
            self.newest = self.newest.max(response.header.unwrap().revision);
        }
        for event in response.events {
            let kv = event.kv.unwrap();
            let value = (event.r#type == 0).then(|| number(&kv.value));
            let key = String::from_utf8(kv.key.to_vec()).unwrap();
            let event = Event { revision: kv.mod_revision, key, value };
            // One key is written at a time, so that each event has a revision of its own.
            assert!(event.revision > self.newest, "{event:?} after revision {}", self.newest);
            self.newest = event.revision;
            if event.key == self.shared.last_key() {
                return Ok(true);
            }
            self.events.push(event);
        }
        Ok(false)
    }
}

/// Collects events after `newest` at one member until the last key of the workload was written.
pub(super) async fn collect(client: Client, shared: Arc<Shared>, newest: i64) -> Vec<Event> {
    let mut received = Received { shared, events: Vec::new(), newest };
    loop {
        let mut watch = WatchSession::over(&client);
        watch.send(received.resume()).await;
        while let Ok(is_last) = watch.receive().await.and_then(|next| received.record(next)) {
            if is_last {
                return received.events;
            }
        }
        sleep(PAUSE).await;
    }
}

/// Like [`collect`], but as a user with a token who requests progress and switches members every
/// second.
pub(super) async fn roam(
    mut client: RetryingClient,
    shared: Arc<Shared>,
    newest: i64,
) -> Vec<Event> {
    let mut received = Received { shared, events: Vec::new(), newest };
    loop {
        let member = client.member();
        match timeout(STAY, visit(&mut client, &mut received)).await {
            Ok(Ok(())) => return received.events,
            Ok(Err(status)) => client.failed(&status),
            Err(_elapsed) => {}
        }
        client.switch_to(member + 1);
        sleep(PAUSE).await;
    }
}

async fn visit(client: &mut RetryingClient, received: &mut Received) -> Result<(), Status> {
    let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
    let progress = WatchRequest { request_union: Some(progress) };
    // The first progress request arrives while the watcher is still catching up.
    let progress = stream::unfold(Duration::ZERO, move |pause| {
        let progress = progress.clone();
        sleep(pause).map(|()| Some((progress, STAY / 5)))
    });
    let requests = stream::iter([received.resume()]).chain(progress);
    let open = |client: Client| async move { client.watch().watch(requests).await };
    let mut responses = client.attempt(open).await?;
    loop {
        let next = responses.message().await?;
        if received.record(next.ok_or_else(|| Status::unavailable("the stream ended"))?)? {
            return Ok(());
        }
    }
}
