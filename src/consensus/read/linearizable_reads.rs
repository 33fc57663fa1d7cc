//! Linearizable reads: a read sees every write that was acknowledged before it began.
//!
//! The only member of a cluster cannot be deposed and acknowledges nothing it has not applied. Once
//! it has applied an entry of its own term, its state is always current and needs no confirmation.
//! This stays safe while members are added, because openraft publishes a membership before any vote
//! under it can be granted.
//!
//! Otherwise a quorum confirms the leader (`read_index.rs`), one round at a time; reads that arrive
//! during a round share the next. A follower requests the read index from the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::read_index::{LeaderState, leads};
use crate::error::ReadError;
use crate::node::Core;
use crate::peers::{Links, TermPoller};
use crate::propose::forward_to_leader;
use crate::propose::proposer::Shared;
use crate::raft::log_store::LatestMarks;
use crate::raft::types::TypeConfig;
use etcd_base::tasks::Stop;
use etcd_base::types::ids::MemberId;

/// Pause before a failed read index round is retried, as in etcd.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

type ServerMetrics = openraft::metrics::RaftServerMetrics<TypeConfig>;
type Reply = oneshot::Sender<Result<u64, ReadError>>;

/// Makes reads linearizable. Clones share confirmation rounds.
#[derive(Clone)]
pub struct LinearReader {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    links: Links,
    newest: LatestMarks,
    id: MemberId,
    server: WatchReceiverOf<TypeConfig, ServerMetrics>,
    /// Reads waiting for the next round; `None` once the member stops.
    next: Mutex<Option<Vec<Reply>>>,
    wanted: Notify,
}

impl LinearReader {
    pub(crate) fn new(shared: Arc<Shared>, core: &Core, links: Links, newest: LatestMarks) -> Self {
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

    /// Waits until the local state holds every write that was acknowledged anywhere before the
    /// call.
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

    /// Joins the next read index round, and returns its 1-based commit index once that is applied
    /// locally. Has no timeout, but fails if the leader changes.
    pub(crate) async fn committed(&self) -> Result<u64, ReadError> {
        let (reply, response) = oneshot::channel();
        match &mut *self.inner.next.lock() {
            Some(waiting) => waiting.push(reply),
            None => return Err(ReadError::Stopped),
        }
        self.inner.wanted.notify_one();
        response.await.unwrap_or(Err(ReadError::Stopped))
    }

    /// Whether this member is the only one and leads, so that reads need no confirmation.
    pub(crate) fn is_whole_cluster(&self) -> bool {
        self.inner.is_whole_cluster()
    }

    /// The newest term this member has voted in.
    pub(crate) fn term(&self) -> u64 {
        self.inner.newest.term()
    }

    /// The read index for a follower whose current term is `term`; `None` unless this member leads.
    pub(crate) async fn committed_for(&self, requester: MemberId, term: u64) -> Option<u64> {
        match self.inner.lead() {
            Some(lead) if lead.is_confirmed_with(requester, term) => Some(lead.committed),
            // This leader and the requester are no quorum, or the leader is not ready: poll voters.
            _ if self.inner.server.borrow_watched().state.is_leader() => {
                self.committed().await.ok()
            }
            _ => None,
        }
    }

    /// Runs read index rounds until `stop`.
    pub(crate) async fn run(self, stop: Stop) {
        let mut terms = TermPoller::new(self.inner.links.clone());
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
                result = self.inner.round(&mut terms) => respond(waiting, result),
            }
        }
        let waiting = self.inner.next.lock().take().unwrap_or_default();
        respond(waiting, Err(ReadError::Stopped));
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

    /// Runs one read index round, which fails if the current leader is lost meanwhile.
    async fn round(&self, terms: &mut TermPoller) -> Result<u64, ReadError> {
        let mut leadership = self.shared.leadership.subscribe();
        let leader = leadership.borrow_and_update().leader;
        let lost = leadership.wait_for(|now| leader.is_some() && now.leader != leader);
        tokio::select! {
            result = self.confirm(terms) => result,
            _ = lost => Err(ReadError::LeaderChanged),
        }
    }

    /// Obtains a read index, retrying until a leader provides one, and waits until it is applied
    /// locally. Callers enforce their own timeout.
    async fn confirm(&self, terms: &mut TermPoller) -> Result<u64, ReadError> {
        let mut leadership = self.shared.leadership.subscribe();
        let committed = loop {
            leadership.borrow_and_update();
            // Allow three round trips: to the leader, its current read index round, and its next.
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
            // Retry as soon as the leader changes, or after the interval with the same leader.
            let _ = tokio::time::timeout(RETRY_INTERVAL, leadership.changed()).await;
        };
        let mut applied = self.shared.progress.watch_applied();
        let reached = applied.wait_for(|(index, _)| *index >= committed).await;
        reached.map(|_| committed).map_err(|_| ReadError::Stopped)
    }

    /// One attempt to get the 1-based commit index as of now, from the leader or by polling a
    /// quorum.
    async fn committed(&self, terms: &mut TermPoller) -> Option<u64> {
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

fn respond(waiting: Vec<Reply>, result: Result<u64, ReadError>) {
    for reply in waiting {
        // Sending fails for readers that have timed out, which is fine.
        let _ = reply.send(result);
    }
}
