//! What this member does for the others: the receiving side of Raft, and for members that do not lead,
//! the way into the log.

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{Stream, StreamExt, TryStreamExt};
use openraft::errors::ClientWriteError;
use openraft::raft::{AppendEntriesRequest, ClientWriteResult};
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status, Streaming};

use super::admission::Guard;
use super::connections::Links;
use super::full_disk;
use super::metrics::PeerMetrics;
use super::receive_snapshot::Arrivals;
use super::tunnel::{self, Tunnel, open_tunnels};
use super::{log_reversion, wire};
use crate::consensus::applying::state_machine::position;
use crate::consensus::members::{self, Change, Changes};
use crate::consensus::node::Core;
use crate::consensus::propose::proposer::Shared;
use crate::consensus::propose::responder::Ticket;
use crate::consensus::raft::early_election::leader_loss;
use crate::consensus::raft::types::{Proposal, TypeConfig};
use crate::consensus::read::linearizable_reads::LinearReader;
use crate::proto::peer::raft_server::{Raft, RaftServer};
use crate::proto::peer::{
    AppendAnswer, AppendRequest, ChangeAnswer, ChangeRequest, ProbeAnswer, ProbeQuestion,
    ProposeAnswer, ProposeRequest, ReadIndexAnswer, ReadIndexRequest, SnapshotAnswer,
    SnapshotPiece, TermAnswer, TermQuestion, TransferAnswer, TransferRequest, TunnelBytes,
    VoteAnswer, VoteRequest,
};
use crate::state::{Intake, Reader};
use crate::storage::disk_space::{Room, Space};
use crate::tasks::{Stage, Supervisor};
use crate::types::ids::MemberId;

/// Most bytes of a message: what a connection of clients may hold, which no request exceeds, and other entries of the
/// same batch. Not what this member takes from clients: another may take larger requests, and what is in its log must
/// reach this one.
const MOST_BYTES: usize = (128 << 20) + (16 << 20);

/// Serves the other members. Clones are one service.
#[derive(Clone)]
pub struct PeerService {
    core: Core,
    shared: Arc<Shared>,
    changes: Changes,
    links: Links,
    linear: LinearReader,
    arrivals: Arrivals,
    guard: Guard,
    space: Space,
    supervisor: Supervisor,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// What a member is to the others.
pub(crate) struct Host {
    /// Who it is, and how it reaches them.
    pub(crate) links: Links,
    pub(crate) reader: Reader,
    pub(crate) linear: LinearReader,
    /// Where it receives states.
    pub(crate) intake: Option<Intake>,
}

impl PeerService {
    pub(crate) fn new(
        core: Core,
        shared: Arc<Shared>,
        changes: Changes,
        host: Host,
        supervisor: Supervisor,
    ) -> Self {
        let Host { links, reader, linear, intake } = host;
        let space = intake.as_ref().map_or_else(Space::unlimited, |it| it.engine.space.clone());
        let arrivals =
            Arrivals::new(core.clone(), intake, shared.metrics.peers.clone(), shared.clock);
        let guard = Guard::new(links.identity().clone(), reader);
        Self { core, shared, changes, links, linear, arrivals, guard, space, supervisor }
    }

    /// Whether another member is sending its state.
    pub(crate) fn is_receiving_snapshot(&self) -> bool {
        self.arrivals.is_receiving()
    }

    /// The service as the HTTP server takes it.
    pub fn server(&self) -> RaftServer<Self> {
        RaftServer::new(self.clone()).max_decoding_message_size(MOST_BYTES)
    }

    /// The member that makes a call, if it may.
    ///
    /// # Errors
    /// The answer.
    pub fn admit<T>(&self, request: &Request<T>) -> Result<MemberId, Status> {
        if self.supervisor.stop_token(Stage::Consensus).is_stopped() {
            return Err(Status::unavailable("the member is stopping"));
        }
        self.guard.admit(request.metadata())
    }

    /// Answers with these services, too, where another member cannot connect to this one but is connected by it: all
    /// that members ask each other.
    pub fn serve_tunnels(&self, services: Routes) {
        let (links, supervisor) = (self.links.clone(), self.supervisor.clone());
        let stop = supervisor.stop_token(Stage::Consensus);
        let opening = open_tunnels(links, services, supervisor.clone(), stop);
        supervisor.spawn("tunnels", Stage::Consensus, opening);
    }

    fn leads(&self) -> bool {
        self.shared.leadership.borrow().is_leader
    }
}

#[tonic::async_trait]
impl Raft for PeerService {
    type AppendStream = Answers<AppendAnswer>;
    type SnapshotStream = Answers<SnapshotAnswer>;
    type TermsStream = Answers<TermAnswer>;
    type TunnelStream = Answers<TunnelBytes>;

    async fn append(
        &self,
        request: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let from = self.admit(&request)?;
        let metrics = self.shared.metrics.peers.clone();
        let traffic = metrics.traffic(from);
        let heard = traffic.clone();
        // A core that has stopped takes no message for an orderly end.
        let stop = self.supervisor.stop_token(Stage::Consensus);
        let messages = request.into_inner().take_until(async move { stop.stopped().await });
        let acknowledged = Arc::new(AtomicU64::new(0));
        let claimed = Arc::clone(&acknowledged);
        let messages = messages
            .inspect_ok(move |message| claimed.store(message.acknowledged, Ordering::Relaxed));
        let messages = full_disk::hold_entries(messages, &self.space);
        // The stream ends with the first message that is lost or none; the sender begins another.
        let requests = messages.scan((), move |(), message| {
            let message = message.inspect_err(|status| tell_too_large(status, from)).ok();
            let message = message.inspect(|message| heard.received(message.encoded_len()));
            ready(message.and_then(|message| readable(message, &metrics, from)))
        });
        let (supervisor, id) = (self.supervisor.clone(), self.links.identity().member);
        let answers = self.core.stream_append(requests).map(move |answer| {
            let answer = answer.map_err(|error| gone(&error))?;
            let acknowledged = acknowledged.load(Ordering::Relaxed);
            if log_reversion::is_reverted(&answer, acknowledged) {
                supervisor.fail("consensus", log_reversion::describe(id, acknowledged));
            }
            Ok(wire::from_appended(&answer))
        });
        let answers = full_disk::fail_when_stalled(answers, &self.space);
        let answers = news(answers).inspect_ok(move |answer| traffic.sent(answer.encoded_len()));
        Ok(Response::new(Box::pin(answers)))
    }

    async fn vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteAnswer>, Status> {
        self.admit(&request)?;
        let request = wire::to_vote_request(request.get_ref()).map_err(|e| malformed(&e))?;
        let answer = self.core.vote(request).await.map_err(|error| gone(&error))?;
        Ok(Response::new(wire::from_vote_answer(&answer)))
    }

    async fn pre_vote(
        &self,
        request: Request<VoteRequest>,
    ) -> Result<Response<VoteAnswer>, Status> {
        self.admit(&request)?;
        let request = wire::to_vote_request(request.get_ref()).map_err(|e| malformed(&e))?;
        let answer = self.core.pre_vote(request).await.map_err(|error| gone(&error))?;
        Ok(Response::new(wire::from_vote_answer(&answer)))
    }

    async fn leader_loss(
        &self,
        request: Request<ProbeQuestion>,
    ) -> Result<Response<VoteAnswer>, Status> {
        self.admit(&request)?;
        let loss = leader_loss(&self.core, &self.links, self.shared.limits.election).await;
        let loss = loss.ok_or_else(|| Status::unavailable("the member is stopping"))?;
        Ok(Response::new(wire::from_vote_answer(&loss)))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferRequest>,
    ) -> Result<Response<TransferAnswer>, Status> {
        self.admit(&request)?;
        let request = wire::to_transfer(request.get_ref()).map_err(|e| malformed(&e))?;
        let answer = self.core.handle_transfer_leader(request).await.map_err(|e| gone(&e))?;
        Ok(Response::new(wire::from_transferred(answer)))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotPiece>>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let from = self.admit(&request)?;
        let (answers, told) = mpsc::channel(1);
        let arrivals = self.arrivals.clone();
        let pieces = request.into_inner();
        let stop = self.supervisor.stop_token(Stage::Consensus);
        self.supervisor.spawn("snapshot", Stage::Consensus, async move {
            arrivals.take(from, pieces, answers, stop).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(told))))
    }

    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeAnswer>, Status> {
        let from = self.admit(&request)?;
        self.shared.metrics.peers.heard(from, request.get_ref().encoded_len());
        let proposal = Proposal::read(request.into_inner().record)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        // A follower sends a batch that was not taken again after a pause.
        let admitted = self.shared.fenced.admit(&proposal.batch().requests).await;
        if !self.leads() || admitted.is_none() {
            return Ok(Response::new(ProposeAnswer { not_leader: true, entry: 0 }));
        }
        let (done, committed) = oneshot::channel();
        let ticket = Ticket::new(move |result: ClientWriteResult<TypeConfig>| {
            // Who asked may have gone away.
            let _ = done.send(result.map(|written| position(written.log_id)));
        });
        self.core.client_write_ff(proposal, Some(ticket)).await.map_err(|error| gone(&error))?;
        drop(admitted);
        match committed.await {
            Ok(Ok(entry)) => Ok(Response::new(ProposeAnswer { not_leader: false, entry })),
            Ok(Err(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(Status::aborted("another leader decides what becomes of the batch"))
            }
            Ok(Err(_)) => Ok(Response::new(ProposeAnswer { not_leader: true, entry: 0 })),
            Err(_) => Err(Status::unavailable("the member is stopping")),
        }
    }

    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexAnswer>, Status> {
        let asker = self.admit(&request)?;
        let index = self.linear.committed_for(asker, request.get_ref().term).await;
        let answer =
            ReadIndexAnswer { not_leader: index.is_none(), index: index.unwrap_or_default() };
        Ok(Response::new(answer))
    }

    async fn terms(
        &self,
        request: Request<Streaming<TermQuestion>>,
    ) -> Result<Response<Self::TermsStream>, Status> {
        let from = self.admit(&request)?;
        let (traffic, linear) = (self.shared.metrics.peers.traffic(from), self.linear.clone());
        let stop = self.supervisor.stop_token(Stage::Consensus);
        let questions = request.into_inner().take_until(async move { stop.stopped().await });
        let answers = questions.map(move |question| {
            let question = question?;
            let answer = TermAnswer { round: question.round, term: linear.term() };
            traffic.received(question.encoded_len());
            traffic.sent(answer.encoded_len());
            Ok(answer)
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn probe(
        &self,
        request: Request<ProbeQuestion>,
    ) -> Result<Response<ProbeAnswer>, Status> {
        // A member that starts first asks all others.
        self.links.heard(self.admit(&request)?);
        Ok(Response::new(ProbeAnswer { low_on_space: self.space.room() < Room::Ample }))
    }

    async fn tunnel(
        &self,
        request: Request<Streaming<TunnelBytes>>,
    ) -> Result<Response<Self::TunnelStream>, Status> {
        let from = self.admit(&request)?;
        let (outgoing, messages) = tunnel::messages();
        self.links.opened(from, Tunnel::new(request.into_inner(), outgoing));
        let stop = self.supervisor.stop_token(Stage::Consensus);
        let messages = messages.map(Ok).take_until(async move { stop.stopped().await });
        Ok(Response::new(Box::pin(messages)))
    }

    async fn change_members(
        &self,
        request: Request<ChangeRequest>,
    ) -> Result<Response<ChangeAnswer>, Status> {
        self.admit(&request)?;
        let change = Change::read(request.into_inner())
            .ok_or_else(|| Status::invalid_argument("a change of members that names none"))?;
        let decided = self.changes.decide(&change).await;
        Ok(Response::new(members::answer(decided)))
    }
}

/// Other errors are those of a connection that ends, which is made anew.
fn tell_too_large(status: &Status, from: MemberId) {
    if status.code() == Code::OutOfRange {
        let error = status.message();
        tracing::error!(%from, error, "entries of another member are too large to be received");
    }
}

fn readable(
    message: AppendRequest,
    metrics: &PeerMetrics,
    from: MemberId,
) -> Option<AppendEntriesRequest<TypeConfig>> {
    if !message.entries.is_empty() {
        metrics.append_received();
    }
    wire::to_append(message)
        .inspect_err(|error| {
            tracing::warn!(%error, "dropped a stream of another member");
            metrics.not_received(from);
        })
        .ok()
}

/// Leaves out answers that only repeat how far this member has the log. For each entry a leader sends two messages,
/// the entry and later that it is committed, and asks for nothing but that.
fn news(
    answers: impl Stream<Item = Result<AppendAnswer, Status>>,
) -> impl Stream<Item = Result<AppendAnswer, Status>> {
    let mut told = None;
    answers.filter(move |answer| {
        let answer = answer.as_ref().ok();
        let is_new = answer.is_none() || answer != told.as_ref();
        told = answer.cloned();
        ready(is_new)
    })
}

fn malformed(error: &wire::Malformed) -> Status {
    Status::invalid_argument(error.to_string())
}

fn gone(error: &impl std::fmt::Display) -> Status {
    Status::unavailable(format!("consensus has stopped: {error}"))
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;
    use crate::consensus::raft::types::LogId;

    #[tokio::test]
    async fn an_answer_is_not_repeated() {
        let matched = |index| Ok(wire::from_appended(&Ok(Some(LogId::new_term_index(1, index)))));
        let answers = [matched(1), matched(1), matched(2), Err(Status::unavailable("stopped"))];
        let told: Vec<_> = news(stream::iter(answers)).map(Result::ok).collect().await;
        assert_eq!(told, [matched(1).ok(), matched(2).ok(), None]);
    }
}
