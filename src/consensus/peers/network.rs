//! openraft's network interface over gRPC.
//!
//! openraft creates a separate client for replication, heartbeats, votes and snapshots. They all
//! share one connection to the peer, except for snapshots, which have their own.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{
    Backoff, RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{AnyError, OptionalSend};
use tokio::sync::mpsc;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use super::admission::{
    is_history_error, is_removed_error, is_wrong_peer, lost_data_in, mismatch_reason,
};
use super::connections::{Links, PeerChannel};
use super::heartbeat_call::HeartbeatCall;
use super::log_reversion::{self, Acknowledged};
use super::removal::Removal;
use super::wire::{self, Malformed};
use crate::applying::apply_thread::Work;
use crate::applying::state_machine::SnapshotHandle;
use crate::propose::proposer::Shared;
use crate::raft::silence;
use crate::raft::types::{Peer, TypeConfig, Vote, position};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::{MemberId, RequestIds};
use etcd_proto::peer::raft_client::RaftClient;
use etcd_proto::peer::{AppendRequest, VoteAnswer};
use etcd_state::Reader;

pub(super) type Failed = RPCError<TypeConfig>;
type Appended = Result<AppendResult<TypeConfig>, Failed>;

/// Bounds of openraft's backoff for an unreachable peer.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) links: Links,
    /// Set when a peer responds that this member was removed.
    pub(super) removal: Removal,
    /// The apply thread's queue, through which the state is captured for a snapshot to send.
    pub(super) work: mpsc::Sender<Work>,
    pub(super) shared: Arc<Shared>,
    /// Keeps compactions from deleting the records of a snapshot that is being sent.
    pub(super) reader: Reader,
    /// Generates snapshot transfer IDs that differ from those of earlier runs.
    transfers: Arc<RequestIds>,
    pub(super) quiet: Arc<RateLimitedLog>,
    acknowledged: Arc<Acknowledged>,
    longer_log: Arc<AtomicBool>,
}

impl Network {
    pub(crate) fn new(
        links: Links,
        removal: Removal,
        work: mpsc::Sender<Work>,
        shared: Arc<Shared>,
        reader: Reader,
    ) -> Self {
        let started = unix_time().as_millis() as u64;
        let transfers = Arc::new(RequestIds::new(links.identity().member, started));
        let (quiet, acknowledged, longer_log) = Default::default();
        Self { links, removal, work, shared, reader, transfers, quiet, acknowledged, longer_log }
    }

    /// Whether a voter with a longer log has refused this member's candidacy since
    /// [`Self::forget_longer_log`].
    pub(crate) fn has_seen_longer_log(&self) -> bool {
        self.longer_log.load(Ordering::Relaxed)
    }

    pub(crate) fn forget_longer_log(&self) {
        self.longer_log.store(false, Ordering::Relaxed);
    }

    pub(super) fn next_transfer(&self) -> u64 {
        self.transfers.next_id()
    }

    /// Handles a failed peer call: counts it, notes that this member was removed or has lost data,
    /// and logs a mismatch of cluster ID, version or history (rate-limited).
    pub(super) fn call_failed(&self, by: MemberId, status: &Status) {
        self.links.metrics().send_failed(by);
        if let Some(history) = self.links.history()
            && (is_removed_error(status) || is_wrong_peer(status))
        {
            history.disowned().notify_one();
        }
        if is_removed_error(status) {
            if let Some(history) = self.links.history() {
                history.was_removed(by, status);
            }
            self.removal.set();
        }
        match (self.links.history(), lost_data_in(status, self.links.identity().member)) {
            (Some(history), Some(conflict)) => history.judge(by, conflict),
            (Some(history), None) if is_history_error(status) => {
                history.was_refused(by, status);
            }
            (Some(history), None) => history.heed_refusal(by, status),
            (None, _) => {}
        }
        if let Some(error) = mismatch_reason(status) {
            let identity = self.links.identity();
            self.quiet.log(|hidden| {
                tracing::warn!(
                    "local-member-id" = %identity.member,
                    "remote-peer-id" = %by,
                    "local-member-cluster-id" = %identity.cluster,
                    error,
                    reason = status.message(),
                    hidden,
                    "request was refused by a peer"
                );
            });
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &Peer) -> PeerClient {
        self.links.add(target, node);
        let local = self.links.identity().member.0;
        PeerClient {
            network: self.clone(),
            local,
            target,
            sends_heartbeats: false,
            call: HeartbeatCall::default(),
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> PeerClient {
        PeerClient { sends_heartbeats: true, ..self.new_client(target, node).await }
    }
}

pub(crate) struct PeerClient {
    pub(super) network: Network,
    local: u64,
    target: u64,
    sends_heartbeats: bool,
    call: HeartbeatCall,
}

impl PeerClient {
    fn client(&self) -> Result<RaftClient<PeerChannel>, Failed> {
        self.check_target()?;
        let channel = self.network.links.to(self.target).ok_or_else(|| self.unknown())?;
        Ok(RaftClient::new(channel))
    }

    /// Fails if this member must not work with the target.
    pub(super) fn check_target(&self) -> Result<(), Failed> {
        let history = self.network.links.history();
        let checked = history.map_or(Ok(()), |history| history.check_peer(self.target()));
        checked.map_err(|status| self.unreachable(status.message()))
    }

    pub(super) fn target(&self) -> MemberId {
        MemberId(self.target)
    }

    pub(super) fn unknown(&self) -> Failed {
        self.unreachable("the peer is no longer a member, or its addresses are not known yet")
    }

    pub(super) fn unreachable(&self, reason: impl std::fmt::Display) -> Failed {
        let target = self.target;
        Unreachable::new(&AnyError::error(format!("member {target:x}: {reason}"))).into()
    }

    /// Records a failed call and converts its status to openraft's error.
    pub(super) fn failed(&self, status: &Status) -> Failed {
        self.network.call_failed(self.target(), status);
        self.unreachable(format_args!("{:?}: {}", status.code(), status.message()))
    }

    /// Records a timed-out call and returns openraft's timeout error.
    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> Failed {
        self.network.links.metrics().send_failed(self.target());
        Timeout { action, id: self.local, target: self.target, timeout }.into()
    }

    pub(super) fn malformed(&self, error: &Malformed) -> Failed {
        self.network.links.metrics().receive_failed(self.target());
        self.unreachable(error)
    }

    /// Awaits the response to a vote or pre-vote request, and notes whether the voter has a longer
    /// log.
    async fn voted(
        &self,
        request: &VoteRequest<TypeConfig>,
        limit: Duration,
        call: impl Future<Output = Result<Response<VoteAnswer>, Status>>,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        let reply = self.within(RPCTypes::Vote, limit, call).await?;
        let response =
            wire::to_vote_response(reply.get_ref()).map_err(|error| self.malformed(&error))?;
        if response.last_log_id > request.last_log_id {
            self.network.longer_log.store(true, Ordering::Relaxed);
        }
        Ok(response)
    }

    /// Records the index that the follower acknowledges in `term`. A follower that has lost
    /// `acknowledged` entries is reported as unreachable: it must not count towards a quorum, and
    /// openraft would let it catch up.
    fn check_appended(
        &self,
        response: AppendResult<TypeConfig>,
        term: u64,
        acknowledged: u64,
    ) -> Appended {
        self.check_target()?;
        if let Ok(Some(last)) = response {
            self.network.acknowledged.record(term, self.target(), position(last));
        }
        if log_reversion::is_reverted(&response, acknowledged) {
            let error = log_reversion::describe(self.target(), acknowledged);
            self.network
                .quiet
                .log(|hidden| tracing::error!(error, hidden, "a member has lost data"));
            return Err(self.unreachable(error));
        }
        Ok(response)
    }

    async fn within<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Failed> {
        let stop = self.network.links.stop_token();
        let ended = stop.until(silence::Timeout::after(limit, call)).await;
        match ended.ok_or_else(|| self.unreachable("this member is stopping"))? {
            Ok(reply) => reply.map_err(|status| self.failed(&status)),
            Err(_) => Err(self.timed_out(action, limit)),
        }
    }
}

impl PeerClient {
    async fn begin_append<S>(&self, input: S) -> Result<BoxStream<'_, Appended>, Failed>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if !self.network.may_replicate_to(self.target()).await {
            return Err(self.unreachable("no response to a probe"));
        }
        let mut client = self.client()?;
        let shared = Arc::clone(&self.network.shared);
        let target = self.target();
        // The leader's term, and the log index that the follower had acknowledged in that term
        // before this replication stream began.
        let began = Arc::new(OnceLock::new());
        let first = Arc::clone(&began);
        let all = Arc::clone(&self.network.acknowledged);
        let history = self.network.links.history().cloned();
        let requests = input.map(move |request| {
            let term = request.vote.leader_id.term;
            let store = || history.as_ref()?.incarnation_of(target);
            let (_, acknowledged) = *first.get_or_init(|| (term, all.get(term, target, store())));
            outgoing(&shared, target, &request, acknowledged)
        });
        let overdue = self.network.shared.retention.until_overdue(self.target);
        let overdue = overdue.map(|()| Status::unavailable("it lags behind the retained Raft log"));
        let call = client.append(requests);
        let ping_timeout = self.network.links.identity().ping_timeout;
        let replies = self.within(RPCTypes::AppendEntries, ping_timeout, call).await?.into_inner();
        let stop = self.network.links.stop_token();
        let replies = replies.take_until(async move { stop.stopped().await });
        let replies = until_error(replies, overdue).map(move |reply| {
            let reply = reply.map_err(|status| self.failed(&status))?;
            let response = wire::to_appended(reply).map_err(|error| self.malformed(&error))?;
            let (term, acknowledged) = began.get().copied().unwrap_or_default();
            self.check_appended(response, term, acknowledged)
        });
        Ok(replies.boxed())
    }
}

/// Encodes an append that is about to be sent.
fn outgoing(
    shared: &Shared,
    target: MemberId,
    request: &AppendEntriesRequest<TypeConfig>,
    acknowledged: u64,
) -> AppendRequest {
    if let Some(committed) = request.leader_commit {
        // Publish the commit index before a follower can acknowledge the entry to a client;
        // linearizable reads depend on that order.
        shared.progress.commit(position(committed), 0);
    }
    if !request.entries.is_empty() {
        shared.metrics.peers.append_sent(target);
    }
    AppendRequest { acknowledged, ..wire::from_append(request) }
}

/// Ends a stream after its first error, or with that of `failure`. If the HTTP status is not 200, as from
/// a proxy, tonic repeats the error for ever, and openraft reads a stream to its end without yielding.
pub(super) fn until_error<T>(
    replies: impl Stream<Item = Result<T, Status>>,
    failure: impl Future<Output = Status>,
) -> impl Stream<Item = Result<T, Status>> {
    stream::unfold(Some((Box::pin(replies), Box::pin(failure))), async |open| {
        let (mut replies, mut failure) = open?;
        // The failure comes first, or a stream that always has a reply would never end.
        let reply = tokio::select! {
            biased;
            status = &mut failure => Err(status),
            reply = replies.next() => reply?,
        };
        let rest = reply.is_ok().then_some((replies, failure));
        Some((reply, rest))
    })
    .fuse()
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotHandle;

    /// A single append, as for a heartbeat. openraft sends no further heartbeat until it ends.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Appended {
        let client = self.client()?;
        let target = self.target();
        let term = request.vote.leader_id.term;
        let store = self.network.links.history().and_then(|it| it.incarnation_of(target));
        let acknowledged = self.network.acknowledged.get(term, target, store);
        let request = outgoing(&self.network.shared, target, &request, acknowledged);
        let mut lineage = MetadataMap::new();
        if let Some(history) = self.network.links.history() {
            history.add_lineage(target, &mut lineage);
        }
        let mut call = std::mem::take(&mut self.call);
        let sent = call.send(client, lineage.into_headers(), request, option.hard_ttl() / 4);
        let reply = self.within(RPCTypes::AppendEntries, option.hard_ttl(), sent).await?;
        self.call = call;
        let reply = reply.ok_or_else(|| self.unreachable("no response to an append"))?;
        let response = wire::to_appended(reply).map_err(|error| self.malformed(&error))?;
        self.check_appended(response, term, acknowledged)
    }

    /// Replicates over one bidirectional gRPC stream. Single messages have no timeout, since HTTP/2
    /// pings detect a dead peer, and `log_retention.rs` one that stays behind.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, Failed>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.sends_heartbeats {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(self.begin_append(input))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        let mut client = self.client()?;
        let call = client.vote(wire::from_vote_request(&request));
        // The voter syncs its vote before it responds. A late vote counts until the next campaign.
        self.voted(&request, self.network.shared.limits.timeout(), call).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        let mut client = self.client()?;
        let call = client.pre_vote(wire::from_vote_request(&request));
        self.voted(&request, option.soft_ttl(), call).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotHandle>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let promised = snapshot.meta.last_log_id.map(|last| last.index);
        self.send_snapshot(vote, promised, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Failed> {
        let mut client = self.client()?;
        let call = client.transfer_leader(wire::from_transfer(&request));
        let reply = self.within(RPCTypes::TransferLeader, option.soft_ttl(), call).await?;
        wire::to_transferred(reply.get_ref(), &request).map_err(|error| self.malformed(&error))
    }

    fn backoff(&self) -> Option<Backoff> {
        let mut pauses = etcd_base::tasks::Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        Some(Backoff::new(std::iter::repeat_with(move || pauses.next_pause())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn responses_end_with_an_error_that_repeats() {
        let errors = stream::repeat_with(|| Err(Status::unavailable("503")));
        let replies = until_error(stream::iter([Ok(1)]).chain(errors), std::future::pending());
        assert_eq!(replies.map(Result::ok).take(5).collect::<Vec<_>>().await, [Some(1), None]);
    }
}
