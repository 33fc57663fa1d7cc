//! One watch stream of a player. It collects events per watcher and waits for the responses to
//! requests.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd::proto::etcdserverpb::watch_client::WatchClient;
use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use super::player::{Halt, TIMEOUT};
use super::watcher::Collected;

/// Delay before repeating a progress request, which a server ignores while a watcher catches up.
const AGAIN: Duration = Duration::from_millis(15);

/// A watch stream and its watchers.
pub(super) struct Stream {
    requests: mpsc::Sender<WatchRequest>,
    responses: mpsc::UnboundedReceiver<Result<WatchResponse, Status>>,
    _reader: JoinSet<()>,
    /// Whether responses are taken from the connection.
    reading: watch::Sender<bool>,
    /// The events that each watcher has received, by watch ID.
    pub(super) watchers: BTreeMap<i64, Collected>,
    /// Progress requests that may still get a response.
    pending_progress: u32,
    /// Violations of watch guarantees, which are errors whatever the other server does.
    pub(super) violations: Vec<String>,
}

impl Stream {
    pub(super) fn open(mut client: WatchClient<Channel>) -> Self {
        let (requests, receiver) = mpsc::channel(16);
        let (sender, responses) = mpsc::unbounded_channel();
        let (reading, mut gate) = watch::channel(true);
        let mut reader = JoinSet::new();
        reader.spawn(async move {
            let mut stream = match client.watch(ReceiverStream::new(receiver)).await {
                Ok(response) => response.into_inner(),
                Err(status) => return drop(sender.send(Err(status))),
            };
            while gate.wait_for(|open| *open).await.is_ok() {
                let next = match stream.message().await {
                    Ok(Some(response)) => Ok(response),
                    Ok(None) => Err(Status::internal("the stream ended")),
                    Err(status) => Err(status),
                };
                let last = next.is_err();
                if sender.send(next).is_err() || last {
                    return;
                }
            }
        });
        let watchers = BTreeMap::new();
        let violations = Vec::new();
        Self {
            requests,
            responses,
            _reader: reader,
            reading,
            watchers,
            pending_progress: 0,
            violations,
        }
    }

    /// Takes no more responses until one is waited for.
    pub(super) fn pause(&mut self) {
        self.reading.send_replace(false);
    }

    async fn send(&self, request: RequestUnion) -> Result<(), Halt> {
        let request = WatchRequest { request_union: Some(request) };
        let sent = self.requests.send(request).await;
        sent.map_err(|_| Halt::Stuck("a watch stream takes no more requests".to_owned()))
    }

    /// Creates a watcher and returns the server's response.
    pub(super) async fn create(
        &mut self,
        request: WatchCreateRequest,
    ) -> Result<WatchResponse, Halt> {
        self.send(RequestUnion::CreateRequest(request.clone())).await?;
        let response =
            self.wait_for_response("the response to a create request", |it| it.created).await?;
        if !response.canceled {
            self.watchers.insert(response.watch_id, Collected::new(request));
        }
        Ok(response)
    }

    /// Cancels a watcher and returns the response; `None` for an unknown ID, which gets no
    /// response.
    pub(super) async fn cancel(&mut self, id: i64) -> Result<Option<WatchResponse>, Halt> {
        self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: id })).await?;
        if !self.watchers.contains_key(&id) {
            return Ok(None);
        }
        let response = self.canceled(id).await?;
        self.watchers.remove(&id);
        Ok(Some(response))
    }

    /// Waits for the response that cancels the given watcher.
    pub(super) async fn canceled(&mut self, id: i64) -> Result<WatchResponse, Halt> {
        self.wait_for_response("a cancellation", |it| it.canceled && it.watch_id == id).await
    }

    /// Sends a progress request without waiting for a response.
    pub(super) async fn idle_progress(&mut self) -> Result<(), Halt> {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {})).await
    }

    /// Waits until every watcher has had every event up to `revision`.
    pub(super) async fn settle(&mut self, revision: i64) -> Result<(), Halt> {
        if self.watchers.is_empty() {
            return Ok(());
        }
        let what = format!("progress up to revision {revision}");
        let settled = async {
            loop {
                self.pending_progress += 1;
                self.idle_progress().await?;
                let progress = self.progress(revision);
                if let Ok(progress) = tokio::time::timeout(AGAIN, progress).await {
                    return progress;
                }
            }
        };
        within(&what, settled).await
    }

    async fn progress(&mut self, revision: i64) -> Result<(), Halt> {
        loop {
            let response = self.next().await?;
            if self.absorb(response)? >= revision {
                return Ok(());
            }
        }
    }

    async fn wait_for_response(
        &mut self,
        what: &str,
        wanted: impl Fn(&WatchResponse) -> bool,
    ) -> Result<WatchResponse, Halt> {
        within(what, async {
            loop {
                let response = self.next().await?;
                if (response.created || response.canceled) && wanted(&response) {
                    return Ok(response);
                }
                self.absorb(response)?;
            }
        })
        .await
    }

    async fn next(&mut self) -> Result<WatchResponse, Halt> {
        self.reading.send_replace(true);
        match self.responses.recv().await {
            Some(Ok(response)) => Ok(response),
            Some(Err(status)) => Err(Halt::Stuck(format!("a watch stream broke: {status:?}"))),
            None => Err(Halt::Stuck("a watch stream broke".to_owned())),
        }
    }

    /// Handles an event or progress response. Returns the stream's progress revision, or zero.
    fn absorb(&mut self, response: WatchResponse) -> Result<i64, Halt> {
        if response.created || response.canceled {
            return Err(Halt::Stuck(format!("unexpected {response:?}")));
        }
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if response.watch_id == -1 && response.events.is_empty() {
            if self.pending_progress == 0 {
                self.violations.push(format!("progress that was not requested: {response:?}"));
            }
            self.pending_progress = self.pending_progress.saturating_sub(1);
            self.watchers.values_mut().for_each(|watcher| watcher.promised(revision));
            return Ok(revision);
        }
        match self.watchers.get_mut(&response.watch_id) {
            Some(watcher) => watcher.take(response, &mut self.violations),
            None => self.violations.push(format!("a response for no watcher: {response:?}")),
        }
        Ok(0)
    }
}

async fn within<T>(what: &str, wait: impl Future<Output = Result<T, Halt>>) -> Result<T, Halt> {
    let limited = tokio::time::timeout(TIMEOUT, wait).await;
    limited.unwrap_or_else(|_| Err(Halt::Stuck(format!("waited {TIMEOUT:?} in vain for {what}"))))
}
