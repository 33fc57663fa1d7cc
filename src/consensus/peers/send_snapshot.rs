//! Sends a snapshot to a follower that needs entries the log has already purged.
//!
//! The image is captured when the transfer begins, so it is at least as new as the snapshot that
//! openraft announced (`promised`). openraft assumes afterwards that the follower has exactly that
//! one. So if the log was purged beyond it in the meantime, nothing is sent and openraft starts
//! over. A broken connection is reopened and resumes at the first chunk that the receiver lacks.

use std::future::Future;
use std::pin::pin;
use std::time::{Duration, Instant};

use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::raft::SnapshotResponse;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::compare::Depth;
use super::connections::PeerChannel;
use super::network::{Failed, PeerClient};
use super::wire;
use crate::applying::apply_thread::Work;
use crate::raft::log_retention::RetentionGuard;
use crate::raft::types::{TypeConfig, Vote};
use etcd_base::failpoint::scaled;
use etcd_base::tasks::blocking::run_blocking;
use etcd_proto::peer::raft_client::RaftClient;
use etcd_proto::peer::{
    SnapshotAnswer, SnapshotHead, SnapshotPiece, snapshot_answer, snapshot_piece,
};
use etcd_state::Image;

/// Snapshot chunks, about 1 MiB each, that are read ahead of the network.
const READ_AHEAD: usize = 2;
/// Consecutive connections without progress after which a snapshot transfer is abandoned.
const MAX_ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(300);
/// Time that a receiver gets for one chunk, and for installing the snapshot. A held image costs
/// memory and disk space, so a stalled receiver must not keep it for ever. One that does not even
/// respond to pings is dropped after five election timeouts (`connector.rs`).
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);
/// Size of a state from which its transfer delays compactions, instead of holding all that is written
/// meanwhile in memory. A smaller one is sent within a second or so.
const LARGE_STATE: u64 = 64 << 20;
/// Polling interval while a transfer waits for a compaction.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

type Sent = Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>>;

impl PeerClient {
    /// Sends a snapshot that covers at least index `promised`, until it is installed, refused or
    /// cancelled.
    pub(super) async fn send_snapshot(
        &self,
        vote: Vote,
        promised: Option<u64>,
        cancel: impl Future<Output = ReplicationClosed>,
    ) -> Sent {
        let mut cancel = pin!(cancel);
        tokio::select! {
            sent = self.send_with_retries(vote, promised) => sent,
            closed = &mut cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn send_with_retries(&self, vote: Vote, promised: Option<u64>) -> Sent {
        let to = self.target();
        // A snapshot replaces the receiver's store, which may hold the only copy of some writes.
        self.check_target()?;
        self.network.prepare_connection(to).await;
        let comparer = self.network.comparer();
        let compared = comparer.compare(to, Depth::Keys).await;
        compared.ok_or_else(|| {
            self.unreachable("the peer does not respond to the data consistency check")
        })?;
        self.check_target()?;
        let began = Instant::now();
        let sending = self.network.links.metrics().sending.begin(to);
        let number = self.network.next_transfer();
        let attempts = Attempts::default();
        let mut transfer =
            Transfer { number, promised, image: None, guarded: None, held: None, attempts };
        loop {
            let error = match self.attempt(&mut transfer, vote).await {
                Ok(vote) => {
                    let took = Instant::now() - began;
                    tracing::info!(%to, took = ?took, "sent database snapshot");
                    sending.succeeded(took);
                    if let Some(held) = &transfer.held {
                        held.until_caught_up(to.0);
                    }
                    return Ok(SnapshotResponse::new(vote));
                }
                Err(error) => error,
            };
            let attempt = transfer.attempts.broke();
            // With no snapshot captured yet there is nothing to resume: openraft starts over.
            if transfer.image.is_none() || attempt >= MAX_ATTEMPTS {
                return Err(error.into());
            }
            tracing::warn!(%to, %error, attempt, "sending database snapshot was interrupted");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// One attempt of a snapshot transfer: announces it, resumes at the chunk that the receiver
    /// requests, and returns openraft's `Vote` (term and leader) from the final response.
    async fn attempt<'a>(
        &'a self,
        transfer: &mut Transfer<'a>,
        vote: Vote,
    ) -> Result<Vote, Failed> {
        let channel = self.network.links.bulk(self.target().0).ok_or_else(|| self.unknown())?;
        let (chunks, requests) = mpsc::channel(READ_AHEAD);
        let gone = || self.unreachable("the connection was closed");
        let head = SnapshotHead { vote: Some(wire::from_vote(&vote)), transfer: transfer.number };
        chunks.send(message(snapshot_piece::Part::Head(head))).await.map_err(|_| gone())?;
        let opened = timeout(CHUNK_TIMEOUT, self.open(channel.clone(), requests)).await;
        let silent = |_| Err(self.unreachable("the peer did not request a snapshot chunk in time"));
        let (mut responses, from) = opened.unwrap_or_else(silent)?;
        transfer.attempts.wanted(from);
        // A receiver that keeps starting over, as one whose disk is too small, must not delay
        // compactions until the quota is exceeded. They get as much time as its last attempt took.
        if from == 0
            && let Some(since) = transfer.guarded.take()
        {
            transfer.image = None;
            let _ = timeout(Instant::now() - since, self.compacted()).await;
        }
        let image = self.image(transfer).await?;
        let fed = feed(&image, from, chunks);
        tokio::select! {
            response = responses.message() => {
                match response.map_err(|status| self.failed(&status))?.and_then(|response| response.answer) {
                    Some(snapshot_answer::Answer::Vote(vote)) => {
                        wire::to_vote(Some(vote)).map_err(|error| self.malformed(&error))
                    }
                    _ => Err(gone()),
                }
            }
            () = stalled(fed) => Err(self.unreachable("the peer stopped accepting snapshot chunks")),
        }
    }

    /// Completes when no compaction has records left to delete.
    async fn compacted(&self) {
        while self.network.reader.is_compacting() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Opens the snapshot stream, and returns its responses and the first chunk that the receiver
    /// wants.
    async fn open(
        &self,
        channel: PeerChannel,
        requests: mpsc::Receiver<SnapshotPiece>,
    ) -> Result<(Streaming<SnapshotAnswer>, u64), Failed> {
        let call = RaftClient::new(channel).snapshot(ReceiverStream::new(requests)).await;
        let mut responses = call.map_err(|status| self.failed(&status))?.into_inner();
        let response = responses.message().await.map_err(|status| self.failed(&status))?;
        match response.and_then(|response| response.answer) {
            Some(snapshot_answer::Answer::Wanted(from)) => Ok((responses, from)),
            _ => Err(self.unreachable("the connection was closed")),
        }
    }

    /// The snapshot image to send. It is captured only once the receiver has responded, so that an
    /// unreachable member costs nothing.
    async fn image<'a>(&'a self, transfer: &mut Transfer<'a>) -> Result<Image, Failed> {
        if let Some(image) = &transfer.image {
            return Ok(image.clone());
        }
        let Some(held) = self.network.shared.retention.hold(transfer.promised) else {
            return Err(self.unreachable(
                "cannot send the snapshot: the log entries that follow it are already purged",
            ));
        };
        let bytes = self.network.reader.known_sizes().in_use;
        let is_large = bytes >= scaled(LARGE_STATE);
        let guard = if is_large { Some(self.network.reader.keep().await) } else { None };
        let (reply, taken) = oneshot::channel();
        let gone = || self.unreachable("the apply thread has ended");
        self.network.work.send(Work::Image(reply)).await.map_err(|_| gone())?;
        let image = taken.await.map_err(|_| gone())?;
        if let Some(guard) = guard {
            let shared = image.clone();
            let released = run_blocking(move || shared.release_view(guard)).await;
            let released = released.map_err(|error| self.unreachable(error))?;
            released.map_err(|error| self.unreachable(error))?;
            transfer.guarded = Some(Instant::now());
        }
        // A log as long as the state is still quicker to send than another snapshot.
        held.allow(bytes.min(image.free_disk_bytes() / 2));
        transfer.held = Some(held);
        tracing::info!(to = %self.target(), "sending database snapshot");
        transfer.image = Some(image.clone());
        Ok(image)
    }
}

/// A snapshot transfer to one member, across reconnections.
struct Transfer<'a> {
    number: u64,
    promised: Option<u64>,
    image: Option<Image>,
    /// Since when the image keeps compactions from deleting records, if it does.
    guarded: Option<Instant>,
    /// Keeps the entries after the snapshot in the log, for the receiver to catch up from.
    held: Option<RetentionGuard<'a>>,
    attempts: Attempts,
}

/// Counts the broken connections of a snapshot transfer since the receiver last made progress.
#[derive(Default)]
struct Attempts {
    broken: u32,
    /// The highest chunk number that the receiver has requested.
    wanted: u64,
}

impl Attempts {
    fn wanted(&mut self, chunk: u64) {
        if chunk > self.wanted {
            *self = Self { broken: 0, wanted: chunk };
        }
    }

    /// Counts a broken connection and returns the new count.
    fn broke(&mut self) -> u32 {
        self.broken += 1;
        self.broken
    }
}

/// How the sending of snapshot chunks ended.
enum Fed {
    Complete,
    /// The connection is gone or the snapshot is unreadable; the response stream has the error.
    Broken,
    /// The receiver accepted no chunk within [`CHUNK_TIMEOUT`].
    Stalled,
}

/// Completes when the receiver has exceeded its time for a chunk or for the installation.
async fn stalled(fed: impl Future<Output = Fed>) {
    match fed.await {
        Fed::Stalled => {}
        Fed::Complete => tokio::time::sleep(INSTALL_TIMEOUT).await,
        Fed::Broken => std::future::pending().await,
    }
}

/// Reads chunks of the captured snapshot and sends them to `out` as fast as it takes them.
async fn feed(image: &Image, from: u64, out: mpsc::Sender<SnapshotPiece>) -> Fed {
    let mut chunks = image.chunks(from);
    loop {
        let read = run_blocking(move || (chunks.next(), chunks)).await;
        let chunk = match read {
            Ok((None, _)) => return Fed::Complete,
            Ok((Some(Ok(chunk)), rest)) => {
                chunks = rest;
                chunk
            }
            // The follower sees the snapshot stream end too early and fails the transfer.
            Ok((Some(Err(error)), _)) => return unread(&error),
            Err(error) => return unread(&error),
        };
        match timeout(CHUNK_TIMEOUT, out.send(message(snapshot_piece::Part::Piece(chunk)))).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Fed::Broken,
            Err(_) => return Fed::Stalled,
        }
    }
}

fn unread(error: &impl std::fmt::Display) -> Fed {
    tracing::error!(%error, "cannot read the snapshot to be sent");
    Fed::Broken
}

fn message(part: snapshot_piece::Part) -> SnapshotPiece {
    SnapshotPiece { part: Some(part) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn breaks_count_anew_when_the_receiver_got_further() {
        let mut attempts = Attempts::default();
        for chunk in 0..3 * u64::from(MAX_ATTEMPTS) {
            attempts.wanted(chunk);
            assert_eq!(attempts.broke(), 1);
        }
        for broken in 2..=MAX_ATTEMPTS {
            attempts.wanted(1);
            assert_eq!(attempts.broke(), broken);
        }
    }
}
