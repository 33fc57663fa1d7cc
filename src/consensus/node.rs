//! One Raft member: starts the parts of consensus and hands out their handles.
//!
//! openraft and its tasks run on the runtime that serves clients. A separate thread would add two
//! wake-ups to each request; with one request in flight, that raised the CPU time of a put from 170
//! to 290 µs, and its latency on a busy machine many times over. Blocking work has its own threads:
//! the WAL, and all but the smallest writes to the state.

use std::sync::Arc;
use std::sync::atomic::Ordering;
#[cfg(any(test, feature = "testing"))]
use std::time::Duration;

use futures::future::join_all;
use openraft::Raft;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::{mpsc, oneshot, watch};

use super::applying::apply::{Apply, Durable};
use super::applying::apply_thread::{ApplyThread, Work};
use super::applying::state_machine::Applier;
use super::commit_check::LastCommit;
use super::comparison::Comparison;
use super::error::{ConsensusError, ReadError};
use super::members::Changes;
use super::membership::{Member, members_of};
use super::metrics::Metrics;
use super::peers::{
    Comparer, HistoryGuard, Host, Links, Network, PeerChannel, PeerService, PeerState,
    RaftStatistics, Removal, random,
};
use super::propose::proposer::{ProposeLimits, Proposer, Shared};
use super::raft::raft_core::{RaftCoreParts, core_config, core_error};
use super::raft::types::{TypeConfig, position};
use super::read::linearizable_reads::LinearReader;
use super::recovery::open_log;
use super::settings::{Bootstrap, Parts};
use super::status::{Leadership, Reach, Status};
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::types::ids::MemberId;
use etcd_base::types::opaque::Opaque;
use etcd_lifecycle::history::{HistoryId, Lineage};
use etcd_lifecycle::{Departure, Witness};
use etcd_state::Reader;

pub(crate) type Core = Opaque<Raft<TypeConfig, Applier>>;

/// Handle of a running Raft member.
#[derive(Clone)]
pub struct Node {
    pub(super) shared: Arc<Shared>,
    pub(super) core: Core,
    reader: LinearReader,
    changes: Changes,
    peers: PeerService,
    pub(super) links: Links,
    pub(super) comparer: Comparer,
    pub(super) comparison: Arc<Comparison>,
    removal: Removal,
    pub(super) history: HistoryGuard,
    /// The apply thread's queue. Weak, because that thread ends when all strong senders are
    /// dropped.
    work: mpsc::WeakSender<Work>,
    pub(super) id: MemberId,
    pub(super) last_commit: Arc<LastCommit>,
}

impl Node {
    /// Starts the Raft member without waiting for a leader. Fails if its log and state machine
    /// contradict each other.
    pub async fn start(mut parts: Parts) -> Result<Self, ConsensusError> {
        let (log, state, history) = open_log(&mut parts).await?;
        let intake = parts.machine.intake();
        let id = parts.identity.member;
        parts.machine.respond_as(id);
        let removal = Removal::new();
        let shared = shared(&parts, &state, &history);

        let apply = Apply {
            machine: parts.machine,
            mark: parts.applied,
            wal_latency: parts.wal.latency().clone(),
            shared: Arc::clone(&shared),
            id,
            reader: parts.reader.clone(),
            removal: removal.clone(),
            slow: parts.settings.slow_apply,
            supervisor: parts.supervisor.clone(),
        };
        apply.observe_members();
        let apply_queue = ApplyThread::start(apply).map_err(ConsensusError::Thread)?;

        let identity = parts.identity;
        let metrics = shared.metrics.peers.clone();
        let links = Links::new(identity, Some(history.clone()), metrics, parts.supervisor.clone());
        // Register the peers now, so that the first probe announces this member to them. A forced
        // member may be a copy, whose calls the live cluster would hold against the original.
        if parts.bootstrap != Bootstrap::Alone {
            links.learn(state.membership.membership());
        }
        let work = apply_queue.work();
        let reader = parts.reader.clone();
        let network = Network::new(links.clone(), removal.clone(), work, shared.clone(), reader);
        let supervisor = parts.supervisor.clone();
        let raft = RaftCoreParts {
            id,
            config: Arc::new(core_config(&parts.settings)?),
            settings: parts.settings,
            shared: Arc::clone(&shared),
            network,
            wal_latency: parts.wal.latency().clone(),
            bootstrap: parts.bootstrap,
            supervisor: parts.supervisor,
        };
        let work = apply_queue.work().downgrade();
        let newest = log.newest();
        let (core, role) = raft.start(log, apply_queue, state).await?;
        let reader = LinearReader::new(Arc::clone(&shared), &core, links.clone(), newest);
        raft.run_tasks(&core, role, &reader, parts.reader.clone());
        let state = parts.reader.clone();
        let rules = parts.settings.rules;
        let changes = Changes::new(core.clone(), Arc::clone(&shared), links.clone(), state, rules);
        let linear = reader.clone();
        let host = Host {
            links: links.clone(),
            linear,
            intake,
            history: history.clone(),
            state: parts.reader.clone(),
            wal_latency: parts.wal.latency().clone(),
        };
        let owner = supervisor.clone();
        let peers = PeerService::new(core.clone(), shared.clone(), changes.clone(), host, owner);
        let node = Self {
            shared,
            core,
            reader,
            changes,
            peers,
            links,
            removal,
            history,
            work,
            id,
            comparer: raft.network.comparer(),
            comparison: Arc::new(Comparison::new(&parts.registry)),
            last_commit: Arc::default(),
        };
        Ok(node.with_tasks(parts.reader, HistoryId(random()?), &supervisor))
    }

    fn with_tasks(self, state: Reader, candidate: HistoryId, supervisor: &Supervisor) -> Self {
        let stop = || supervisor.stop_token(Stage::Consensus);
        let replacements = self.changes.clone().run_replacements(stop());
        supervisor.spawn("replacement", Stage::Consensus, replacements);
        let comparing = self.clone().keep_comparing(state.clone(), stop());
        supervisor.spawn("comparison", Stage::Consensus, comparing);
        let naming = self.clone().name_history(state, candidate, stop());
        supervisor.spawn("history", Stage::Consensus, naming);
        self
    }

    /// Waits until a leader is known and, if that is this member, it has applied an entry of its
    /// term.
    #[cfg(any(test, feature = "testing"))]
    pub async fn ready(&self, limit: Duration) -> Result<(), ConsensusError> {
        let mut leadership = self.shared.leadership.subscribe();
        let led = leadership
            .wait_for(|now| now.is_leader || now.leader.is_some_and(|leader| leader != self.id));
        match tokio::time::timeout(limit, led).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ConsensusError::Core("stopped during startup".into())),
            Err(_) => Err(ConsensusError::NoLeader(limit)),
        }
    }

    pub fn proposer(&self) -> Proposer {
        Proposer::new(Arc::clone(&self.shared))
    }

    pub fn linear(&self) -> LinearReader {
        self.reader.clone()
    }

    /// The handle for membership changes.
    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// The Raft service for the peer port. Serve it at once: no leader may be electable without it.
    pub fn peers(&self) -> &PeerService {
        &self.peers
    }

    /// The gRPC channel to another member, if its peer URLs are known.
    pub fn peer(&self, id: MemberId) -> Option<PeerChannel> {
        self.links.to(id.0)
    }

    /// Waits until this member is removed from the cluster.
    pub async fn removed(&self) {
        self.removal.removed().await;
    }

    /// Waits until what listens at a peer's URL refuses this member as removed or foreign.
    pub async fn disowned(&self) {
        self.history.disowned().notified().await;
    }

    /// What `--force-new-cluster` has made this member leave, while that matters.
    pub fn departure(&self) -> Departure {
        self.history.departure(self.reach().voters)
    }

    /// Ends this member for good, because `etcd recover` has replaced its history.
    pub fn give_way_to(&self, successor: HistoryId) {
        self.history.give_way_to(successor);
    }

    pub fn id(&self) -> MemberId {
        self.id
    }

    /// This member's history, and the incarnations that it knows of.
    pub fn lineage(&self) -> Lineage {
        self.history.lineage()
    }

    /// This member's lineage and origin.
    pub fn witness(&self) -> Witness {
        self.history.witness()
    }

    /// Whether a member responds to a probe within an election timeout.
    pub async fn responds(&self, id: MemberId) -> bool {
        self.links.responds(id, self.shared.limits.election).await
    }

    /// Probes the other voters; `None` for each that does not respond within an election timeout.
    pub async fn probe_voters(&self) -> Vec<Option<PeerState>> {
        let others = self.members().into_iter().filter(|it| !it.is_learner && it.id != self.id);
        join_all(others.map(|it| self.links.state_of(it.id, self.shared.limits.election))).await
    }

    /// Lets the members that probe this one know that it is about to stop.
    pub fn announce_stop(&self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
    }

    /// The current leader, term and indexes as this member sees them. Cheap: it does not call
    /// openraft.
    pub fn status(&self) -> Status {
        let leadership = *self.shared.leadership.borrow();
        Status {
            leader: leadership.leader,
            term: leadership.term,
            is_leader: leadership.is_leader,
            is_learner: leadership.is_learner,
            committed: self.shared.progress.committed(),
            applied: self.shared.progress.applied().0,
        }
    }

    /// The term and the 1-based index of the last entry in this member's log.
    pub async fn last_entry(&self) -> Result<(u64, u64), ConsensusError> {
        let last = self.core.with_raft_state(|state| state.log_ids.last().copied()).await;
        Ok(last.map_err(core_error)?.map_or((0, 0), |id| (id.leader_id.term, position(id))))
    }

    /// Whether this member is receiving or installing a snapshot from the leader.
    pub fn is_receiving_snapshot(&self) -> bool {
        self.peers.is_receiving_snapshot()
    }

    /// The member that this one voted for in the current term; a known leader counts as voted for.
    pub fn vote(&self) -> Option<MemberId> {
        let server = self.core.server_metrics();
        let vote = server.borrow_watched().vote.leader_id;
        (vote.term > 0).then_some(MemberId(vote.voted_for))
    }

    /// Subscribes to changes of the leader, the term and this member's role.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.subscribe()
    }

    /// The members in openraft's last published metrics, sorted by ID.
    pub fn members(&self) -> Vec<Member> {
        let server = self.core.server_metrics();
        let membership = Arc::clone(&server.borrow_watched().membership_config);
        members_of(&membership)
    }

    /// Like [`Self::members`], but read from openraft's core task. openraft publishes its metrics
    /// late, so they can miss a membership change that was already acknowledged.
    pub async fn members_now(&self) -> Result<Vec<Member>, ReadError> {
        let request =
            self.core.with_raft_state(|state| Arc::clone(state.membership_state.effective()));
        match tokio::time::timeout(self.shared.limits.timeout(), request).await {
            Ok(Ok(membership)) => Ok(members_of(&membership)),
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) => Err(ReadError::Timeout),
        }
    }

    /// Counts the voters, and those of them that this member is connected to (including itself).
    pub fn reach(&self) -> Reach {
        let members = self.members();
        let voters = members.iter().filter(|member| !member.is_learner);
        let connected = self.links.connected();
        let is_reached = |member: &&Member| member.id == self.id || connected.contains(&member.id);
        let reached = voters.clone().filter(is_reached).count();
        let voters = voters.count();
        Reach { reached, voters, needed: voters / 2 + 1 }
    }

    /// Waits until openraft's core task and then the apply thread respond; hangs while either is
    /// stuck.
    pub async fn ping(&self) -> Result<(), ConsensusError> {
        self.core.with_raft_state(|_| ()).await.map_err(core_error)?;
        let stopped = || ConsensusError::Core("the apply thread has stopped".into());
        let (reply, response) = oneshot::channel();
        let work = self.work.upgrade().ok_or_else(stopped)?;
        work.send(Work::Ping(reply)).await.map_err(|_| stopped())?;
        drop(work);
        response.await.map_err(|_| stopped())
    }

    /// On the leader, the 1-based match index of every other member (0 if unknown), sorted by ID.
    /// Empty on a follower.
    pub fn replicated(&self) -> Vec<(MemberId, u64)> {
        let metrics = self.core.metrics();
        let metrics = metrics.borrow_watched();
        let others = metrics.replication.iter().flatten().filter(|(id, _)| **id != self.id.0);
        others.map(|(id, matched)| (MemberId(*id), matched.map_or(0, position))).collect()
    }

    /// Campaigns at once, with a pre-vote, which cannot depose a leader.
    pub async fn campaign(&self) -> Result<(), ConsensusError> {
        self.core.trigger().elect(true).await.map_err(core_error)
    }

    /// Silences the warning about a missing quorum, whose advice is wrong among Go peers.
    pub fn set_among_go(&self, is_among_go: bool) {
        self.shared.is_among_go.store(is_among_go, Ordering::Relaxed);
    }

    pub fn statistics(&self) -> RaftStatistics {
        self.shared.metrics.peers.statistics()
    }

    /// Waits until the entry with this 1-based index is applied locally, which may be never.
    pub async fn applied(&self, index: u64) {
        let mut applied = self.shared.progress.watch_applied();
        // The applied index's sender is dropped only when the member stops.
        if applied.wait_for(|(newest, _)| *newest >= index).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until the log has dropped entries up to `index`.
    #[cfg(test)]
    pub(super) async fn purged_at_least(&self, index: u64, limit: Duration) -> u64 {
        let wait = self.core.wait(Some(limit));
        let purged = |metrics: &openraft::RaftMetrics<TypeConfig>| {
            metrics.purged.is_some_and(|purged| purged.index >= index)
        };
        let metrics = wait.metrics(purged, "log purged").await.unwrap();
        metrics.purged.unwrap().index
    }
}

fn shared(parts: &Parts, state: &Durable, history: &HistoryGuard) -> Arc<Shared> {
    let limits = ProposeLimits {
        request_bytes: parts.settings.max_request_bytes,
        base_timeout: parts.settings.request_timeout,
        election: parts.settings.election,
        priority_requests: parts.settings.priority_requests,
    };
    let applied = state.applied.map_or(0, position);
    let mut shared = Shared::new(applied, Metrics::new(&parts.registry), limits);
    shared.trail = history.findings().trail().clone();
    Arc::new(shared)
}
