//! The changes of a cluster from some revision on.
//!
//! The Go etcd sends a watcher that is behind at most 10,000 revisions a second, so under heavy writes
//! it would never catch up. Therefore a second watch begins at the current revision, and is spooled
//! until the first one has reached that revision.

use futures::FutureExt;
use tonic::Status;

use super::Agent;
use crate::ArchiveError;
use crate::scratch::scratch_file;
use etcd_net::client::watch::Watch;
use etcd_proto::etcdserverpb::WatchResponse;
use etcd_proto::mvccpb::Event;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::cluster::Cluster;
use etcd_snapshot::spool::Spool;

pub(super) struct Feed {
    /// The watch to read from once the spool is empty.
    current: Watch,
    /// The watch that began at the newest revision. It is kept until it replaces `current` or the
    /// spool is full.
    ahead: Option<Watch>,
    /// The first revision in the spool.
    first: Option<i64>,
    spool: Option<Spool>,
    /// How many more bytes the spool may take.
    room: u64,
    has_switched: bool,
    is_in_fragments: bool,
    reads_ahead: bool,
}

fn failed(status: Status) -> SnapshotError {
    SnapshotError::Rpc { what: "watch the keys", status: Box::new(status) }
}

pub(super) fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

pub(super) async fn receive(watch: &mut Watch) -> Result<WatchResponse, SnapshotError> {
    let response = watch.responses.message().await.map_err(failed)?;
    match response.ok_or_else(|| failed(Status::unavailable("the watch ended")))? {
        response if response.compact_revision > 0 => {
            let why = format!("revision {} has been compacted", response.compact_revision);
            Err(failed(Status::out_of_range(why)))
        }
        response if response.canceled => Err(failed(Status::cancelled(response.cancel_reason))),
        response => Ok(response),
    }
}

impl Feed {
    pub(super) async fn open(
        agent: &Agent,
        cluster: &Cluster,
        from: i64,
    ) -> Result<Self, SnapshotError> {
        let current = cluster.watch_all(from, true).await.map_err(failed)?;
        let ahead = Some(cluster.watch_all(0, true).await.map_err(failed)?);
        let spool = scratch_file(&agent.settings.scratch_dir).ok().map(Spool::new);
        let room = agent.settings.max_spool_bytes;
        Ok(Self {
            current,
            ahead,
            first: None,
            spool,
            room,
            has_switched: false,
            is_in_fragments: false,
            reads_ahead: false,
        })
    }

    /// The next response, given that the revisions before `next` are complete. Cancelling it loses
    /// nothing.
    pub(super) async fn next(&mut self, next: i64) -> Result<WatchResponse, ArchiveError> {
        while let Some(ahead) = &mut self.ahead {
            if !self.is_in_fragments && self.first.is_some_and(|first| first <= next) {
                std::mem::swap(&mut self.current, ahead);
                self.ahead = None;
                self.has_switched = true;
                break;
            }
            tokio::select! {
                response = receive(&mut self.current) => {
                    let response = response?;
                    self.is_in_fragments = response.fragment;
                    return Ok(response);
                }
                response = receive(ahead) => if !self.keep(&response?) {
                    self.ahead = None;
                    self.spool = None;
                },
            }
        }
        let mut response = match self.unspool().await? {
            Some(spooled) => spooled,
            None => receive(&mut self.current).await?,
        };
        if self.has_switched {
            response.events.retain(|event| revision_of(event) >= next);
        }
        Ok(response)
    }

    /// Returns `false` if the spool has no room for the response.
    fn keep(&mut self, response: &WatchResponse) -> bool {
        let Some(first) = response.events.first() else { return true };
        self.first.get_or_insert(revision_of(first));
        let Some(room) = self.room.checked_sub(prost::Message::encoded_len(response) as u64) else {
            return false;
        };
        self.room = room;
        self.spool.as_ref().is_some_and(|spool| spool.add(response).is_ok())
    }

    /// The oldest spooled response. The watch is read meanwhile, so that it does not fall behind.
    async fn unspool(&mut self) -> Result<Option<WatchResponse>, ArchiveError> {
        let Some(spool) = &self.spool else { return Ok(None) };
        tokio::task::yield_now().await;
        let io = |source| ArchiveError::Io { what: "use the spool in --scratch-dir", source };
        let spooled = spool.take::<WatchResponse>(1).map_err(io)?.pop();
        if spooled.is_none() {
            self.spool = None;
            return Ok(None);
        }
        // Read the watch only on every second call, so that the spool drains faster than it fills.
        self.reads_ahead = !self.reads_ahead;
        if self.reads_ahead
            && let Some(newer) = receive(&mut self.current).now_or_never()
        {
            spool.add(&newer?).map_err(io)?;
        }
        Ok(spooled)
    }
}
