//! The Raft gRPC service on the peer port: appends, votes, snapshots and forwarded requests.

use std::future::ready;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures::{Stream, StreamExt, TryStreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status, Streaming};

use super::admission::Admission;
use super::connections::Links;
use super::forwarded::ForwardedBatches;
use super::full_disk;
use super::history::HistoryGuard;
use super::metrics::PeerMetrics;
use super::receive_snapshot::SnapshotReceiver;
use super::tunnel::{self, Tunnel, open_tunnels};
use super::{compare, heartbeat_call, log_reversion, wire};
use crate::members::{self, Change, Changes};
use crate::node::Core;
use crate::propose::proposer::Shared;
use crate::raft::early_election::leader_loss;
use crate::raft::types::TypeConfig;
use crate::raft::types::position;
use crate::read::linearizable_reads::LinearReader;
use etcd_audit::{AuditLog, OK, Pending};
use etcd_base::tasks::{Stage, Supervisor, joined};
use etcd_base::types::ids::MemberId;
use etcd_net::transport::Identity;
use etcd_proto::peer::raft_server::{Raft, RaftServer};
use etcd_proto::peer::{
    AppendAnswer, AppendRequest, ChangeAnswer, ChangeRequest, CompareAnswer, CompareQuestion,
    ForwardRequest, ProbeAnswer, ProbeQuestion, ProposeAnswer, ProposeRequest, ReadIndexAnswer,
    ReadIndexRequest, SnapshotAnswer, SnapshotPiece, TermAnswer, TermQuestion, TransferAnswer,
    TransferRequest, TunnelBytes, VoteAnswer, VoteRequest,
};
use etcd_state::{Reader, SnapshotInbox};
use etcd_storage::damage::DamageRecord;
use etcd_storage::disk_space::{FreeSpace, Space};
use etcd_storage::wal::Latency;

/// Maximum size of a peer message: the memory limit of a client connection, which bounds every
/// request, plus the rest of a batch. It does not follow `--max-request-bytes`, because another
/// member may accept larger requests and this one must still replicate them.
const MAX_MESSAGE_BYTES: usize = (128 << 20) + (16 << 20);

#[derive(Clone)]
pub struct PeerService {
    core: Core,
    shared: Arc<Shared>,
    changes: Changes,
    links: Links,
    linear: LinearReader,
    snapshots: SnapshotReceiver,
    forwarded: ForwardedBatches,
    admission: Admission,
    history: HistoryGuard,
    state: Reader,
    space: Space,
    damage: DamageRecord,
    wal_latency: Latency,
    supervisor: Supervisor,
    audit: Option<AuditLog>,
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

pub(crate) struct Host {
    pub(crate) links: Links,
    pub(crate) linear: LinearReader,
    pub(crate) history: HistoryGuard,
    pub(crate) state: Reader,
    pub(crate) wal_latency: Latency,
    /// Where received snapshots are stored.
    pub(crate) intake: Option<SnapshotInbox>,
}

impl PeerService {
    pub(crate) fn new(
        core: Core,
        shared: Arc<Shared>,
        changes: Changes,
        host: Host,
        supervisor: Supervisor,
    ) -> Self {
        let Host { links, linear, history, state, wal_latency, intake } = host;
        let space = intake.as_ref().map_or_else(Space::unlimited, |it| it.engine.space.clone());
        let damage = intake.as_ref().map(|it| it.engine.damage.clone()).unwrap_or_default();
        let findings = history.findings().clone();
        let snapshots =
            SnapshotReceiver::new(core.clone(), intake, shared.metrics.peers.clone(), findings);
        let admission = Admission::new(links.clone(), history.clone());
        let forwarded = ForwardedBatches::new(core.clone(), Arc::clone(&shared));
        Self {
            core,
            shared,
            changes,
            links,
            linear,
            snapshots,
            forwarded,
            admission,
            history,
            state,
            space,
            damage,
            wal_latency,
            supervisor,
            audit: None,
        }
    }

    /// This service, recording the membership changes that it is sent.
    pub fn audited(&self, audit: Option<AuditLog>) -> Self {
        Self { audit, ..self.clone() }
    }

    pub(crate) fn is_receiving_snapshot(&self) -> bool {
        self.snapshots.is_receiving()
    }

    pub fn server(&self) -> RaftServer<Self> {
        RaftServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Checks the identity headers of a peer request and returns the calling member.
    pub fn admit<T>(&self, request: &Request<T>) -> Result<MemberId, Status> {
        let from = self.admit_for_comparison(request)?;
        self.history.findings().check_caller(from, request.metadata()).map(|()| from)
    }

    /// Like [`Self::admit`], but also admits a member whose data differs from this one's.
    pub fn admit_for_comparison<T>(&self, request: &Request<T>) -> Result<MemberId, Status> {
        if self.supervisor.stop_token(Stage::Consensus).is_stopped() {
            return Err(Status::unavailable("the member is stopping"));
        }
        let from = self.admission.admit(request.metadata())?;
        let address = request.extensions().get::<Identity>().map(|caller| &*caller.remote);
        self.history.findings().check_process(from, request.metadata(), address).map(|()| from)
    }

    /// Ends the appends of `leader` before the first that would replace an applied entry, and leaves
    /// the error in `refusal`. openraft would acknowledge such an entry without storing it.
    fn keeping_applied<S: Stream<Item = AppendEntriesRequest<TypeConfig>>>(
        &self,
        leader: MemberId,
        requests: S,
        refusal: Arc<OnceLock<Status>>,
    ) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + use<S> {
        let findings = self.history.findings().clone();
        let linear = self.linear.clone();
        requests.take_while(move |request| {
            let mut ids =
                request.prev_log_id.into_iter().chain(request.entries.iter().map(|it| it.log_id));
            let foreign = findings
                .trail()
                .with(|trail| ids.find(|id| trail.rules_out(id.leader_id.term, position(*id))));
            // A deposed leader may have any entries, and Raft refuses it.
            let foreign = foreign.filter(|_| request.vote.leader_id.term >= linear.term());
            if let Some(id) = foreign {
                refusal.get_or_init(|| findings.refuse_entry(leader, position(id)));
            }
            ready(foreign.is_none())
        })
    }

    /// Opens a tunnel to every peer and serves `services` in it, for peers that cannot dial this
    /// member. `services` must hold every service that members call on each other.
    pub fn serve_tunnels(&self, services: Routes) {
        let links = self.links.clone();
        let supervisor = self.supervisor.clone();
        let stop = supervisor.stop_token(Stage::Consensus);
        let opening = open_tunnels(links, services, supervisor.clone(), stop);
        supervisor.spawn("tunnels", Stage::Consensus, opening);
    }

    /// Fails if this member must not vote for a candidate whose log ends at this 1-based index. The
    /// first entry is the one that each founder writes by itself. A member that has applied more
    /// leaves the refusal to Raft.
    fn check_candidate(&self, last_index: u64) -> Result<(), Status> {
        let (applied, _) = self.shared.progress.applied();
        if last_index > 1 || applied > 1 || self.history.may_elect_an_empty_log() {
            return Ok(());
        }
        Err(Status::unavailable(
            "vote refused: the candidate has an empty Raft log, but the cluster already has data",
        ))
    }
}

#[tonic::async_trait]
impl Raft for PeerService {
    type AppendStream = ResponseStream<AppendAnswer>;
    type SnapshotStream = ResponseStream<SnapshotAnswer>;
    type TermsStream = ResponseStream<TermAnswer>;
    type TunnelStream = ResponseStream<TunnelBytes>;

    async fn append(
        &self,
        request: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let from = self.admit(&request)?;
        self.history.follow(from, request.metadata())?;
        let metrics = self.shared.metrics.peers.clone();
        let traffic = metrics.traffic(from);
        let inbound = traffic.clone();
        // End the append stream at shutdown, because a stopped openraft would no longer read it.
        let stop = self.supervisor.stop_token(Stage::Consensus);
        let (metadata, extensions, messages) = request.into_parts();
        let is_heartbeats = heartbeat_call::is_marked(&metadata);
        let call = Request::from_parts(metadata, extensions, ());
        let service = self.clone();
        let messages = messages
            .take_until(async move { stop.stopped().await })
            .take_while(move |_| ready(!is_heartbeats || service.admit(&call).is_ok()));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let claimed = Arc::clone(&acknowledged);
        let messages = full_disk::hold_entries(messages, &self.space);
        // End the append stream at the first failed or malformed message; the leader reopens it.
        let requests = messages.scan((), move |(), message| {
            let message = message.inspect_err(|status| log_if_too_large(status, from)).ok();
            let message = message.inspect(|message| inbound.received(message.encoded_len()));
            let claim = message.as_ref().map_or(0, |message| message.acknowledged);
            let request = message.and_then(|message| readable(message, &metrics, from));
            ready(request.inspect(|_| claimed.store(claim, Ordering::Relaxed)))
        });
        let refusal = Arc::new(OnceLock::new());
        let requests = self.keeping_applied(from, requests, Arc::clone(&refusal));
        let refusal =
            stream::once(ready(())).filter_map(move |()| ready(refusal.get().cloned().map(Err)));
        let history = self.history.clone();
        let id = self.links.identity().member;
        // In a task of its own, openraft's reader wakes a second worker for each message. That worker
        // can receive further entries while the core writes, but has nothing to do for a heartbeat.
        let open = || self.core.stream_append(requests);
        let responses = if is_heartbeats { joined::within_stream(open) } else { open().boxed() };
        let responses = responses.map(move |response| {
            let response = response.map_err(|error| gone(&error))?;
            history.check_peer(from)?;
            let acknowledged = acknowledged.load(Ordering::Relaxed);
            if log_reversion::is_reverted(&response, acknowledged) {
                history.lose(log_reversion::describe(id, acknowledged));
            }
            Ok(wire::from_appended(&response))
        });
        let responses = full_disk::fail_when_stalled(responses.chain(refusal), &self.space);
        let count = move |response: &AppendAnswer| traffic.sent(response.encoded_len());
        if !is_heartbeats {
            return Ok(Response::new(without_repeats(responses).inspect_ok(count).boxed()));
        }
        let mut response = Response::new(responses.inspect_ok(count).boxed());
        heartbeat_call::mark(response.metadata_mut());
        Ok(response)
    }

    async fn vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteAnswer>, Status> {
        self.admit(&request)?;
        let own = self.core.with_raft_state(|state| *state.vote_ref()).await.ok();
        let request = wire::to_vote_request(request.get_ref(), own).map_err(|e| malformed(&e))?;
        self.check_candidate(request.last_log_id.map_or(0, position))?;
        let response = self.core.vote(request).await.map_err(|error| gone(&error))?;
        Ok(Response::new(wire::from_vote_response(&response)))
    }

    async fn pre_vote(
        &self,
        request: Request<VoteRequest>,
    ) -> Result<Response<VoteAnswer>, Status> {
        self.admit(&request)?;
        let request = wire::to_vote_request(request.get_ref(), None).map_err(|e| malformed(&e))?;
        self.check_candidate(request.last_log_id.map_or(0, position))?;
        let response = self.core.pre_vote(request).await.map_err(|error| gone(&error))?;
        Ok(Response::new(wire::from_vote_response(&response)))
    }

    async fn leader_loss(
        &self,
        request: Request<ProbeQuestion>,
    ) -> Result<Response<VoteAnswer>, Status> {
        self.admit(&request)?;
        let loss = leader_loss(&self.core, &self.links, self.shared.limits.election).await;
        let loss = loss.ok_or_else(|| Status::unavailable("the member is stopping"))?;
        Ok(Response::new(wire::from_vote_response(&loss)))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferRequest>,
    ) -> Result<Response<TransferAnswer>, Status> {
        self.admit(&request)?;
        let request = wire::to_transfer(request.get_ref()).map_err(|e| malformed(&e))?;
        let response = self.core.handle_transfer_leader(request).await.map_err(|e| gone(&e))?;
        Ok(Response::new(wire::from_transferred(response)))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotPiece>>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let from = self.admit(&request)?;
        self.history.follow(from, request.metadata())?;
        let (responses, sent) = mpsc::channel(1);
        let snapshots = self.snapshots.clone();
        let chunks = request.into_inner();
        let stop = self.supervisor.stop_token(Stage::Consensus);
        self.supervisor.spawn("snapshot", Stage::Consensus, async move {
            snapshots.take(from, chunks, responses, stop).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(sent))))
    }

    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeAnswer>, Status> {
        let from = self.admit(&request)?;
        self.shared.metrics.peers.message_received(from, request.get_ref().encoded_len());
        self.forwarded.append(request.into_inner().record).await.map(Response::new)
    }

    async fn forward(
        &self,
        request: Request<ForwardRequest>,
    ) -> Result<Response<ProposeAnswer>, Status> {
        let from = self.admit(&request)?;
        self.shared.metrics.peers.message_received(from, request.get_ref().encoded_len());
        self.forwarded.append_once(from, request.into_inner()).await.map(Response::new)
    }

    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexAnswer>, Status> {
        let requester = self.admit(&request)?;
        let index = self.linear.committed_for(requester, request.get_ref().term).await;
        let response =
            ReadIndexAnswer { not_leader: index.is_none(), index: index.unwrap_or_default() };
        Ok(Response::new(response))
    }

    async fn terms(
        &self,
        request: Request<Streaming<TermQuestion>>,
    ) -> Result<Response<Self::TermsStream>, Status> {
        let from = self.admit(&request)?;
        let traffic = self.shared.metrics.peers.traffic(from);
        let linear = self.linear.clone();
        let stop = self.supervisor.stop_token(Stage::Consensus);
        let questions = request.into_inner().take_until(async move { stop.stopped().await });
        let history = self.history.clone();
        let responses = questions.map(move |question| {
            history.check_peer(from)?;
            let question = question?;
            let response = TermAnswer { round: question.round, term: linear.term() };
            traffic.received(question.encoded_len());
            traffic.sent(response.encoded_len());
            Ok(response)
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn probe(
        &self,
        request: Request<ProbeQuestion>,
    ) -> Result<Response<ProbeAnswer>, Status> {
        // A member probes all peers when it starts, so they can end their backoff at once.
        self.links.reset_backoff(self.admit(&request)?);
        let slowest_write = self.wal_latency.slowest_sync().max(self.wal_latency.at_work());
        Ok(Response::new(ProbeAnswer {
            low_on_space: self.space.room() < FreeSpace::Ample,
            unconnected: self.links.unconnected(),
            damaged: self.damage.found().is_some(),
            stopping: self.shared.is_stopping.load(Ordering::Relaxed),
            slowest_write_millis: Some(slowest_write.as_millis().try_into().unwrap_or(u32::MAX)),
        }))
    }

    async fn compare(
        &self,
        request: Request<CompareQuestion>,
    ) -> Result<Response<CompareAnswer>, Status> {
        let from = self.admit_for_comparison(&request)?;
        let findings = self.history.findings();
        let (metadata, _, question) = request.into_parts();
        Ok(Response::new(compare::respond(findings, &self.state, from, &metadata, question)))
    }

    async fn tunnel(
        &self,
        request: Request<Streaming<TunnelBytes>>,
    ) -> Result<Response<Self::TunnelStream>, Status> {
        let from = self.admit_for_comparison(&request)?;
        let (outgoing, messages) = tunnel::messages();
        self.links.offer_tunnel(from, Tunnel::new(request.into_inner(), outgoing));
        let stop = self.supervisor.stop_token(Stage::Consensus);
        let messages = messages.map(Ok).take_until(async move { stop.stopped().await });
        Ok(Response::new(Box::pin(messages)))
    }

    async fn change_members(
        &self,
        request: Request<ChangeRequest>,
    ) -> Result<Response<ChangeAnswer>, Status> {
        let from = self.admit(&request)?;
        let caller = request.extensions().get().cloned();
        let change = Change::read(request.into_inner())
            .ok_or_else(|| Status::invalid_argument("the membership change request is empty"))?;
        let mut entry = change.audit_entry("ChangeMembers", caller);
        entry.text("from_member", &from.to_string());
        let pending = self.audit.clone().map(|log| Pending::new(log, entry));
        let decided = self.changes.decide(&change).await;
        if let Some(mut pending) = pending {
            if let Err(error) = decided {
                pending.entry.text("error", &error.to_string());
            }
            // A leader whose log cannot be written must not keep the others from replacing it.
            let _unheeded = pending.end(if decided.is_ok() { OK } else { "Refused" });
        }
        Ok(Response::new(members::encode_result(decided)))
    }
}

/// Logs an append that exceeds the message limit. Other stream errors just mean a closed
/// connection.
fn log_if_too_large(status: &Status, from: MemberId) {
    if status.code() == Code::OutOfRange {
        let error = status.message();
        tracing::error!(%from, error, "another member sent log entries that are too large to receive");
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
            tracing::warn!(%error, "dropped a stream from another member");
            metrics.receive_failed(from);
        })
        .ok()
}

/// Drops append responses that repeat the previous one. A leader sends two messages per entry, the
/// entry and later the commit index, and needs only one acknowledgement.
fn without_repeats(
    responses: impl Stream<Item = Result<AppendAnswer, Status>>,
) -> impl Stream<Item = Result<AppendAnswer, Status>> {
    let mut sent = None;
    responses.filter(move |response| {
        let response = response.as_ref().ok();
        let is_new = response.is_none() || response != sent.as_ref();
        sent = response.cloned();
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
    use super::*;
    use crate::raft::types::LogId;

    #[tokio::test]
    async fn identical_append_responses_are_sent_once() {
        let matched = |index| Ok(wire::from_appended(&Ok(Some(LogId::new_term_index(1, index)))));
        let responses = [matched(1), matched(1), matched(2), Err(Status::unavailable("stopped"))];
        let sent: Vec<_> = without_repeats(stream::iter(responses)).map(Result::ok).collect().await;
        assert_eq!(sent, [matched(1).ok(), matched(2).ok(), None]);
    }
}
