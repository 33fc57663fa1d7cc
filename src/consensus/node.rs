//! One member of a cluster: starts the parts of consensus, hands out their handles, stops them.
//!
//! The core and its tasks run on the runtime that serves clients. On a thread of their own, the way
//! of a request takes two more wake-ups of a thread; measured with one request in flight, that
//! raised the processor time of a put from 170 to 290 microseconds, and on busy processors its
//! latency many times over. What may block has threads of its own: the log,
//! and the state but for what takes microseconds.

use std::sync::Arc;
#[cfg(test)]
use std::time::Duration;

use openraft::Raft;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::{mpsc, oneshot, watch};

use super::applying::apply::Apply;
use super::applying::apply_thread::ApplyThread;
use super::applying::state_machine::{Applier, Durable, Work, position};
use super::commit_check::LastCommit;
use super::error::{ConsensusError, ReadError};
use super::member_parts::{Member, Parts};
use super::members::Changes;
use super::metrics::Metrics;
use super::peers::{Host, Links, Network, PeerChannel, PeerService, RaftStatistics, Removal};
use super::propose::proposer::{ProposeLimits, Proposer, Shared};
use super::raft::raft_core::{RaftCoreParts, core_config, core_error};
use super::raft::types::{Peer, StoredMembership, TypeConfig};
use super::read::linearizable_reads::LinearReader;
use super::recovery::open_log;
use super::status::{Leadership, Reach, Status};
use crate::tasks::Stage;
use crate::types::ids::MemberId;

pub(crate) type Core = Raft<TypeConfig, Applier>;

/// A running member. Clones are handles of the same one.
#[derive(Clone)]
pub struct Node {
    pub(super) shared: Arc<Shared>,
    pub(super) core: Core,
    reader: LinearReader,
    changes: Changes,
    peers: PeerService,
    links: Links,
    removal: Removal,
    /// To the apply thread, which ends when all senders are dropped.
    work: mpsc::WeakSender<Work>,
    pub(super) id: MemberId,
    pub(super) last_commit: Arc<LastCommit>,
}

impl Node {
    /// Starts the member. Returns as soon as it runs; see [`Self::ready`].
    ///
    /// # Errors
    /// When log and state contradict each other, a thread cannot start, or the core refuses.
    pub async fn start(mut parts: Parts) -> Result<Self, ConsensusError> {
        let (log, state) = open_log(&mut parts).await?;
        let intake = parts.machine.intake();
        let id = parts.identity.member;
        let removal = Removal::new();
        let shared = shared(&parts, &state);

        let apply = Apply {
            machine: parts.machine,
            shared: Arc::clone(&shared),
            id,
            reader: parts.reader.clone(),
            removal: removal.clone(),
            slow: parts.settings.slow_apply,
            supervisor: parts.supervisor.clone(),
        };
        apply.look_at_members();
        let apply_queue = ApplyThread::start(apply).map_err(ConsensusError::Thread)?;

        let (identity, metrics) = (parts.identity, shared.metrics.peers.clone());
        let links = Links::new(identity, metrics, parts.supervisor.clone());
        // The others are told at once that this member is there.
        links.learn(state.membership.membership());
        let network =
            Network::new(links.clone(), removal.clone(), apply_queue.work(), Arc::clone(&shared));
        let supervisor = parts.supervisor.clone();
        let raft = RaftCoreParts {
            id,
            config: Arc::new(core_config(&parts.settings)?),
            settings: parts.settings,
            shared: Arc::clone(&shared),
            network,
            beginning: parts.beginning,
            supervisor: parts.supervisor,
        };
        let work = apply_queue.work().downgrade();
        let newest = log.newest();
        let core = raft.start(log, apply_queue, state).await?;
        let reader = LinearReader::new(Arc::clone(&shared), &core, links.clone(), newest);
        raft.run_tasks(&core, &reader, parts.reader.clone());
        let changes = Changes::new(
            core.clone(),
            Arc::clone(&shared),
            links.clone(),
            parts.reader.clone(),
            parts.settings.rules,
        );
        let stop = supervisor.stop_token(Stage::Consensus);
        supervisor.spawn("replacement", Stage::Consensus, changes.clone().carry_on(stop));
        let peers = PeerService::new(
            core.clone(),
            Arc::clone(&shared),
            changes.clone(),
            Host { links: links.clone(), reader: parts.reader, linear: reader.clone(), intake },
            supervisor,
        );
        let last_commit = Arc::default();
        Ok(Self { shared, core, reader, changes, peers, links, removal, work, id, last_commit })
    }

    /// Waits until a leader is known and this member, if it leads, has caught up with its log.
    ///
    /// # Errors
    /// When that takes longer than `limit`, or the core stops.
    #[cfg(test)]
    pub async fn ready(&self, limit: Duration) -> Result<(), ConsensusError> {
        let mut leadership = self.shared.leadership.subscribe();
        let led = leadership
            .wait_for(|now| now.is_leader || now.leader.is_some_and(|leader| leader != self.id));
        match tokio::time::timeout(limit, led).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ConsensusError::Core("stopped while it started".into())),
            Err(_) => Err(ConsensusError::NoLeader(limit)),
        }
    }

    /// The way to propose changes.
    pub fn proposer(&self) -> Proposer {
        Proposer::new(Arc::clone(&self.shared))
    }

    /// The way to make a read linearizable.
    pub fn linear(&self) -> LinearReader {
        self.reader.clone()
    }

    /// The way to change who belongs to the cluster.
    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// What this member does for the others; to be served on the peer port at once, as without it
    /// there may be no leader.
    pub fn peers(&self) -> &PeerService {
        &self.peers
    }

    /// The connection to another member for services of the layers above, if its addresses are known.
    pub fn peer(&self, id: MemberId) -> Option<PeerChannel> {
        self.links.to(id.0)
    }

    /// Waits until this member is none any more.
    pub async fn removed(&self) {
        self.removal.removed().await;
    }

    /// This member's id.
    pub fn id(&self) -> MemberId {
        self.id
    }

    /// A snapshot of what this member knows; costs a few loads.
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

    /// Whether this member lacks so much that another one is sending it the whole state.
    pub fn is_receiving_snapshot(&self) -> bool {
        self.peers.is_receiving_snapshot()
    }

    /// The member voted for in the present term; an elected leader counts as voted for.
    pub fn vote(&self) -> Option<MemberId> {
        let server = self.core.server_metrics();
        let vote = server.borrow_watched().vote.leader_id;
        (vote.term > 0).then_some(MemberId(vote.voted_for))
    }

    /// Changes with the leader, the term and the role.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.subscribe()
    }

    /// The members of the cluster as they were published last, ascending by id.
    pub fn members(&self) -> Vec<Member> {
        let server = self.core.server_metrics();
        let membership = Arc::clone(&server.borrow_watched().membership_config);
        listed(&membership)
    }

    /// As [`Self::members`], from the consensus loop itself. It publishes only once it has done all there
    /// was to do, and of that a change of members may be applied and answered before.
    ///
    /// # Errors
    /// When the member has stopped, or the loop does not answer within the time of a proposal.
    pub async fn members_now(&self) -> Result<Vec<Member>, ReadError> {
        let asked =
            self.core.with_raft_state(|state| Arc::clone(state.membership_state.effective()));
        match tokio::time::timeout(self.shared.limits.timeout(), asked).await {
            Ok(Ok(membership)) => Ok(listed(&membership)),
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) => Err(ReadError::Timeout),
        }
    }

    /// How many voters there are, and how many of them are connected to this member or are itself.
    pub fn reach(&self) -> Reach {
        let members = self.members();
        let voters = members.iter().filter(|member| !member.is_learner);
        let connected = self.links.connected();
        let is_reached = |member: &&Member| member.id == self.id || connected.contains(&member.id);
        let (reached, voters) = (voters.clone().filter(is_reached).count(), voters.count());
        Reach { reached, voters, needed: voters / 2 + 1 }
    }

    /// Waits until the consensus loop and then the apply thread have come to answer: as long as either is
    /// stuck, this takes.
    ///
    /// # Errors
    /// When the member has stopped.
    pub async fn comes_round(&self) -> Result<(), ConsensusError> {
        self.core.with_raft_state(|_| ()).await.map_err(core_error)?;
        let stopped = || ConsensusError::Core("the apply thread has stopped".into());
        let (reply, answer) = oneshot::channel();
        let work = self.work.upgrade().ok_or_else(stopped)?;
        work.send(Work::Answer(reply)).await.map_err(|_| stopped())?;
        drop(work);
        answer.await.map_err(|_| stopped())
    }

    /// What a leader knows of the others: the newest entry each has, counted from one, zero for none
    /// known; ascending by id. Empty on a member that does not lead.
    pub fn replicated(&self) -> Vec<(MemberId, u64)> {
        let metrics = self.core.metrics();
        let metrics = metrics.borrow_watched();
        let others = metrics.replication.iter().flatten().filter(|(id, _)| **id != self.id.0);
        others.map(|(id, matched)| (MemberId(*id), matched.map_or(0, position))).collect()
    }

    /// Append requests and round trips since the start.
    pub fn statistics(&self) -> RaftStatistics {
        self.shared.metrics.peers.statistics()
    }

    /// Waits until the entry at a position, counted from one, is applied here; for ever if it never is.
    pub async fn applied(&self, index: u64) {
        let mut applied = self.shared.progress.watch_applied();
        // Fails only when the member stops.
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

pub(super) fn listed(membership: &StoredMembership) -> Vec<Member> {
    let voters: Vec<u64> = membership.voter_ids().collect();
    let member = |(id, peer): (&u64, &Peer)| Member {
        id: MemberId(*id),
        name: peer.name.clone(),
        peer_urls: peer.peer_urls.clone(),
        is_learner: !voters.contains(id),
    };
    membership.nodes().map(member).collect()
}

fn shared(parts: &Parts, state: &Durable) -> Arc<Shared> {
    let limits = ProposeLimits {
        request_bytes: parts.settings.max_request_bytes,
        base_timeout: parts.settings.request_timeout,
        election: parts.settings.election,
    };
    let applied = state.applied.map_or(0, position);
    Arc::new(Shared::new(applied, Metrics::new(&parts.registry), limits, parts.clock))
}
