//! Receives a snapshot from the leader in chunks and installs it (Raft thesis, section 5.1).

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use prost::Message;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::findings::Findings;
use super::metrics::{PeerMetrics, Traffic};
use super::wire;
use crate::applying::state_machine::SnapshotHandle;
use crate::node::Core;
use crate::raft::types::{TypeConfig, Vote, decode_log_id, decode_membership, position};
use etcd_base::tasks::Stop;
use etcd_base::tasks::blocking::run_blocking;
use etcd_base::types::ids::MemberId;
use etcd_proto::peer::{
    SnapshotAnswer, SnapshotHead, SnapshotPiece, snapshot_answer, snapshot_piece,
};
use etcd_state::{ChunkOutcome, Received, Receiver, SnapshotInbox};

/// How long a partial snapshot is kept for resuming; about as long as a sender retries without
/// progress.
const RESUME_TIMEOUT: Duration = Duration::from_secs(600);
/// The wanted chunk number by which a receiver says that it already has all chunks.
const ALL_RECEIVED: u64 = u64::MAX;

pub(super) type Responses = mpsc::Sender<Result<SnapshotAnswer, Status>>;

/// Receives snapshots, one at a time. Clones share the transfer in progress.
#[derive(Clone)]
pub(super) struct SnapshotReceiver {
    core: Core,
    intake: Option<SnapshotInbox>,
    metrics: PeerMetrics,
    findings: Findings,
    slot: TransferSlot,
}

#[derive(Clone, Default)]
struct TransferSlot {
    latest: Arc<Mutex<Latest>>,
    /// The number of snapshot streams opened so far. Only the newest counts: an older one may be
    /// dead without having closed, because its sender is partitioned or paused.
    begun: watch::Sender<u64>,
}

#[derive(Default)]
struct Latest {
    /// The snapshot chunks received so far, kept for resuming when the stream breaks.
    partial: Option<Partial>,
    /// The ID of the last completed snapshot transfer, and the vote that was sent in response.
    complete: Option<(u64, Vote)>,
}

struct Partial {
    transfer: u64,
    receiver: Receiver,
}

impl SnapshotReceiver {
    pub(super) fn new(
        core: Core,
        intake: Option<SnapshotInbox>,
        metrics: PeerMetrics,
        findings: Findings,
    ) -> Self {
        Self { core, intake, metrics, findings, slot: TransferSlot::default() }
    }

    /// Whether a snapshot is being received or installed.
    pub(super) fn is_receiving(&self) -> bool {
        // A snapshot stream holds the lock from its first message until its final response.
        self.slot.latest.try_lock().map_or(true, |latest| latest.partial.is_some())
    }

    /// Serves one snapshot stream. If it breaks, keeps the partial snapshot until the sender
    /// resumes or [`RESUME_TIMEOUT`] passes.
    pub(super) async fn take(
        &self,
        from: MemberId,
        chunks: Streaming<SnapshotPiece>,
        responses: Responses,
        stop: Stop,
    ) {
        let receiving = self.metrics.receiving.begin(from);
        let began = Instant::now();
        let incoming = self.incoming(from, chunks);
        let number = incoming.number;
        match self.receive(incoming, &responses).await {
            Ok(()) => receiving.succeeded(Instant::now() - began),
            Err(status) => {
                drop(receiving);
                tracing::warn!(
                    error = status.message(),
                    "receiving database snapshot was interrupted"
                );
                let _ = responses.send(Err(status)).await;
                drop(responses);
                stop.until(self.slot.clear(number, RESUME_TIMEOUT)).await;
            }
        }
    }

    fn incoming(&self, from: MemberId, chunks: Streaming<SnapshotPiece>) -> Incoming {
        let number = self.slot.begin();
        let traffic = self.metrics.traffic(from);
        Incoming { chunks, traffic, number, begun: self.slot.begun.subscribe() }
    }

    async fn receive(&self, mut chunks: Incoming, responses: &Responses) -> Result<(), Status> {
        let head = match chunks.next().await? {
            snapshot_piece::Part::Head(head) => head,
            snapshot_piece::Part::Piece(_) => {
                return Err(Status::invalid_argument("a snapshot chunk arrived before its header"));
            }
        };
        let vote = wire::to_vote(head.vote).map_err(|error| broken(&error))?;
        let mut latest = self.slot.latest.lock().await;
        if let Some((_, vote)) = latest.complete.filter(|(transfer, _)| *transfer == head.transfer)
        {
            // This snapshot is already installed and only the response was lost, so repeat the
            // response.
            reply(responses, snapshot_answer::Answer::Wanted(ALL_RECEIVED)).await?;
            return reply(responses, snapshot_answer::Answer::Vote(wire::from_vote(&vote))).await;
        }
        let partial = self.resume_or_begin(latest.partial.take(), &head).await?;
        let receiver = receive_chunks(partial, &mut latest.partial, &mut chunks, responses).await?;
        let received = run_blocking(move || receiver.finish()).await;
        let received = received.map_err(|error| broken(&error))?.map_err(|error| broken(&error))?;
        // openraft drops an unwanted snapshot on its core task, which must not wait for the disk.
        // Hold the files here, and delete them on a blocking thread.
        let files = received.hold();
        let result = match self.install(vote, received).await {
            Ok(vote) => {
                latest.complete = Some((head.transfer, vote));
                reply(responses, snapshot_answer::Answer::Vote(wire::from_vote(&vote))).await
            }
            Err(status) => Err(status),
        };
        let dropped = run_blocking(move || drop(files)).await;
        result.and(dropped.map_err(|error| broken(&error)))
    }

    /// Resumes the partial snapshot if it belongs to this transfer; otherwise deletes it and starts
    /// anew.
    async fn resume_or_begin(
        &self,
        kept: Option<Partial>,
        head: &SnapshotHead,
    ) -> Result<Partial, Status> {
        let other = match kept {
            Some(kept) if kept.transfer == head.transfer => {
                let chunk = kept.receiver.wanted();
                tracing::info!(chunk, "receiving database snapshot resumes");
                return Ok(kept);
            }
            // Creating a database takes over a hundred syncs. On a slow disk the sender gives up
            // meanwhile, and would do so again at each new transfer.
            Some(kept) if kept.receiver.wanted() == 0 => {
                return Ok(Partial { transfer: head.transfer, ..kept });
            }
            other => other,
        };
        let Some(intake) = self.intake.clone() else {
            return Err(Status::unimplemented("this member cannot receive snapshots"));
        };
        tracing::info!("receiving database snapshot");
        let created = run_blocking(move || {
            // Delete the old partial snapshot first, as the disk may not hold both.
            drop(other);
            Receiver::create(&intake)
        })
        .await;
        let receiver = created.map_err(|e| broken(&e))?.map_err(|error| broken(&error))?;
        Ok(Partial { transfer: head.transfer, receiver })
    }

    /// Passes a complete snapshot to openraft, which installs it unless it knows a newer leader.
    async fn install(&self, vote: Vote, received: Received) -> Result<Vote, Status> {
        let last_log_id = received.applied().as_deref().map(decode_log_id).transpose();
        let last_membership = received.membership().map(decode_membership).transpose();
        let meta = SnapshotMetaOf::<TypeConfig> {
            last_log_id: last_log_id.map_err(|error| broken(&error))?,
            last_membership: last_membership.map_err(|error| broken(&error))?.unwrap_or_default(),
        };
        // As with appends, this member does not rely on the leader's comparison.
        if let Some(last) = meta.last_log_id
            && self.findings.trail().with(|it| it.rules_out(last.leader_id.term, position(last)))
        {
            return Err(self
                .findings
                .refuse_entry(MemberId(vote.leader_id.voted_for), position(last)));
        }
        let snapshot = SnapshotHandle::Received(Box::new(received));
        let snapshot = SnapshotOf::<TypeConfig, _> { meta, snapshot };
        let installed = self.core.install_full_snapshot(vote, snapshot).await;
        Ok(installed.map_err(|error| broken(&error))?.vote)
    }
}

impl TransferSlot {
    /// Registers a new snapshot stream and returns its number.
    fn begin(&self) -> u64 {
        let mut number = 0;
        self.begun.send_modify(|begun| {
            *begun += 1;
            number = *begun;
        });
        number
    }

    /// Deletes the partial snapshot of stream `number`, unless another stream opens within `limit`.
    /// The sender may be gone for good, or this member may have caught up from the log.
    async fn clear(&self, number: u64, limit: Duration) {
        let mut begun = self.begun.subscribe();
        if timeout(limit, begun.wait_for(|begun| *begun != number)).await.is_ok() {
            return;
        }
        let mut latest = self.latest.lock().await;
        if *self.begun.borrow() != number {
            return;
        }
        if let Some(left) = latest.partial.take() {
            tracing::info!(
                "dropped an incomplete database snapshot whose transfer was not resumed"
            );
            // `run_blocking` fails only when the runtime shuts down.
            let _ = run_blocking(move || drop(left)).await;
        }
    }
}

/// Stores snapshot chunks up to the last one. If the stream breaks earlier, the partial snapshot is
/// left in `kept` so that the sender can resume.
async fn receive_chunks(
    mut partial: Partial,
    kept: &mut Option<Partial>,
    chunks: &mut Incoming,
    responses: &Responses,
) -> Result<Receiver, Status> {
    // If the snapshot's sender is gone, the first read of a chunk reports that.
    let _ = reply(responses, snapshot_answer::Answer::Wanted(partial.receiver.wanted())).await;
    loop {
        let chunk = match chunks.next().await {
            Ok(snapshot_piece::Part::Piece(chunk)) => chunk,
            other => {
                *kept = Some(partial);
                let twice = || Status::invalid_argument("a snapshot header arrived twice");
                return Err(other.err().unwrap_or_else(twice));
            }
        };
        let Partial { transfer, mut receiver } = partial;
        // After an error the snapshot receiver is dropped on the blocking thread too, since
        // dropping it deletes files.
        let stored =
            run_blocking(move || receiver.take(chunk).map(|taken| (taken, receiver))).await;
        let (taken, receiver) =
            stored.map_err(|error| broken(&error))?.map_err(|error| broken(&error))?;
        match taken {
            ChunkOutcome::Stored | ChunkOutcome::Known => partial = Partial { transfer, receiver },
            ChunkOutcome::Last => return Ok(receiver),
        }
    }
}

struct Incoming {
    chunks: Streaming<SnapshotPiece>,
    traffic: Traffic,
    /// This snapshot stream's sequence number; the stream is aborted once a newer one has begun.
    number: u64,
    begun: watch::Receiver<u64>,
}

impl Incoming {
    async fn next(&mut self) -> Result<snapshot_piece::Part, Status> {
        let chunk = tokio::select! {
            chunk = self.chunks.message() => chunk?,
            _ = self.begun.wait_for(|begun| *begun != self.number) => {
                return Err(Status::aborted("this snapshot transfer was superseded by a newer transfer"));
            }
        };
        let chunk = chunk.inspect(|chunk| self.traffic.received(chunk.encoded_len()));
        let chunk = chunk.and_then(|chunk| chunk.part);
        chunk.ok_or_else(|| Status::aborted("the snapshot stream ended early"))
    }
}

async fn reply(responses: &Responses, response: snapshot_answer::Answer) -> Result<(), Status> {
    let response = Ok(SnapshotAnswer { answer: Some(response) });
    responses.send(response).await.map_err(|_| Status::cancelled("the connection is gone"))
}

/// The gRPC status with which a receiver aborts a snapshot transfer.
fn broken(error: &impl std::fmt::Display) -> Status {
    Status::aborted(error.to_string())
}

#[cfg(test)]
mod tests;
