//! Linearizable reads: a read sees everything that was acknowledged before it began.
//!
//! A member that is the whole cluster is its own quorum: it cannot be deposed, and it acknowledges
//! nothing it has not applied, so once it has applied an entry of its own term its state is always
//! current and a read costs two loads. Openraft publishes a membership before any vote it could
//! decide is granted, which makes the check safe while members are added.
//!
//! Otherwise a quorum confirms who leads (`read_index.rs`), one round at a time: reads that come while a round runs share
//! the next. A member that does not lead asks the one that does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::read_index::{LeaderState, leads};
use crate::consensus::error::ReadError;
use crate::consensus::node::Core;
use crate::consensus::peers::{Links, Terms};
use crate::consensus::propose::forward_to_leader;
use crate::consensus::propose::proposer::Shared;
use crate::consensus::raft::log_store::Newest;
use crate::consensus::raft::types::TypeConfig;
use crate::tasks::Stop;
use crate::types::ids::MemberId;

/// How long to wait before leadership is to be confirmed once more.
const ASK_AGAIN: Duration = Duration::from_millis(500);

type ServerMetrics = openraft::metrics::RaftServerMetrics<TypeConfig>;
type Reply = oneshot::Sender<Result<u64, ReadError>>;

/// Confirms that the local state is current. Clones share rounds.
#[derive(Clone)]
pub struct LinearReader {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    links: Links,
    newest: Newest,
    id: MemberId,
    server: WatchReceiverOf<TypeConfig, ServerMetrics>,
    /// Reads waiting for the next round; `None` once the member stops.
    next: Mutex<Option<Vec<Reply>>>,
    wanted: Notify,
}

impl LinearReader {
    pub(crate) fn new(shared: Arc<Shared>, core: &Core, links: Links, newest: Newest) -> Self {
        let inner = Inner {
            shared,
            id: links.identity().member,
            links,
            newest,
            server: core.server_metrics(),
            next: Mutex::new(Some(Vec::new())),
            wanted: Notify::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Waits until the local state holds everything that was acknowledged anywhere before the call.
    ///
    /// # Errors
    /// When that could not be confirmed within the time of a proposal, or the member stops.
    pub async fn read_index(&self) -> Result<(), ReadError> {
        if self.inner.is_whole_cluster() {
            return Ok(());
        }
        let timeout = self.inner.shared.limits.timeout();
        let metrics = &self.inner.shared.metrics;
        match tokio::time::timeout(timeout, self.committed()).await {
            Ok(result) => {
                if result.is_err() {
                    metrics.failed_reads.inc();
                }
                result.map(|_| ())
            }
            Err(_) => {
                metrics.slow_reads.inc();
                Err(ReadError::Timeout)
            }
        }
    }

    /// How far a quorum has committed, counted from one, once that is applied here. Waits while no member can
    /// tell.
    ///
    /// # Errors
    /// When the leader is lost meanwhile, or the member stops.
    pub(crate) async fn committed(&self) -> Result<u64, ReadError> {
        let (reply, answer) = oneshot::channel();
        match &mut *self.inner.next.lock() {
            Some(waiting) => waiting.push(reply),
            None => return Err(ReadError::Stopped),
        }
        self.inner.wanted.notify_one();
        answer.await.unwrap_or(Err(ReadError::Stopped))
    }

    /// The newest term this member has voted in.
    pub(crate) fn term(&self) -> u64 {
        self.inner.newest.term()
    }

    /// As [`Self::committed`], if this member leads, for another one that has voted in no newer term than `term`.
    pub(crate) async fn committed_for(&self, asker: MemberId, term: u64) -> Option<u64> {
        match self.inner.lead() {
            Some(lead) if lead.is_confirmed_with(asker, term) => Some(lead.committed),
            // A leader that is new will know soon.
            _ if self.inner.server.borrow_watched().state.is_leader() => {
                self.committed().await.ok()
            }
            _ => None,
        }
    }

    /// Confirms rounds until `stop`.
    pub(crate) async fn run(self, stop: Stop) {
        let mut terms = Terms::new(self.inner.links.clone());
        let stopped = stop.stopped();
        tokio::pin!(stopped);
        loop {
            tokio::select! {
                () = &mut stopped => break,
                () = self.inner.wanted.notified() => {}
            }
            let waiting = self.inner.next.lock().as_mut().map(std::mem::take).unwrap_or_default();
            if waiting.is_empty() {
                continue;
            }
            tokio::select! {
                () = &mut stopped => break,
                result = self.inner.round(&mut terms) => answer(waiting, result),
            }
        }
        let waiting = self.inner.next.lock().take().unwrap_or_default();
        answer(waiting, Err(ReadError::Stopped));
    }
}

impl Inner {
    fn is_whole_cluster(&self) -> bool {
        let server = self.server.borrow_watched();
        let members = server.membership_config.membership();
        let only_vote = members.get_joint_config().iter().all(|voters| voters.contains(&self.id.0));
        let alone = members.nodes().count() == 1 && only_vote;
        alone && leads(&server, &self.shared.progress)
    }

    /// Confirms, unless the leader that is known now is lost meanwhile.
    async fn round(&self, terms: &mut Terms) -> Result<u64, ReadError> {
        let mut leadership = self.shared.leadership.subscribe();
        let leader = leadership.borrow_and_update().leader;
        let lost = leadership.wait_for(|now| leader.is_some() && now.leader != leader);
        tokio::select! {
            result = self.confirm(terms) => result,
            _ = lost => Err(ReadError::LeaderChanged),
        }
    }

    /// Learns how far a quorum has committed, asking until a member knows, and waits until that is applied
    /// here. Callers have their own timeout.
    async fn confirm(&self, terms: &mut Terms) -> Result<u64, ReadError> {
        let mut leadership = self.shared.leadership.subscribe();
        let committed = loop {
            leadership.borrow_and_update();
            // Up to three round trips: to the leader, its round that is under way, and the next.
            let limit = 2 * self.shared.limits.election;
            tokio::select! {
                biased;
                result = tokio::time::timeout(limit, self.committed(terms)) => {
                    if let Ok(Some(index)) = result {
                        break index;
                    }
                }
                Ok(()) = leadership.changed() => continue,
            }
            // A new leader may answer at once; without news it is asked again as etcd does.
            let _ = tokio::time::timeout(ASK_AGAIN, leadership.changed()).await;
        };
        let mut applied = self.shared.progress.watch_applied();
        let reached = applied.wait_for(|(index, _)| *index >= committed).await;
        reached.map(|_| committed).map_err(|_| ReadError::Stopped)
    }

    /// The newest entry, counted from one, that was committed when the question was asked; `None` if no
    /// member could tell.
    async fn committed(&self, terms: &mut Terms) -> Option<u64> {
        if let Some(leader) = self.newest.leader().filter(|leader| *leader != self.id.0) {
            return forward_to_leader::read_index(self.links.to(leader), self.newest.term()).await;
        }
        let lead = self.lead()?;
        terms.begin(&lead.others());
        let mut others = BTreeSet::new();
        while !lead.is_confirmed_by(&others) {
            let (member, term) = terms.next().await;
            if term > lead.term {
                return None;
            }
            others.insert(member);
        }
        Some(lead.committed)
    }

    fn lead(&self) -> Option<LeaderState> {
        LeaderState::of(&self.server.borrow_watched(), &self.newest, &self.shared.progress)
    }
}

fn answer(waiting: Vec<Reply>, result: Result<u64, ReadError>) {
    for reply in waiting {
        // Callers that gave up need no answer.
        let _ = reply.send(result);
    }
}
