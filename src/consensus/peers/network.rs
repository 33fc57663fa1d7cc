//! How openraft reaches another member.
//!
//! Openraft makes one of these for each purpose: log, heartbeats, votes, snapshots. All of them go
//! through the one connection of the target, but for snapshots, which have their own.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{AnyError, OptionalSend};
use tokio::sync::{mpsc, oneshot};
use tonic::{Response, Status};

use super::admission::{says_removed, says_stranger};
use super::connections::{Links, PeerChannel};
use super::log_reversion::{self, Acknowledged};
use super::removal::Removal;
use super::wire::{self, Malformed};
use crate::consensus::applying::state_machine::{SnapshotHandle, Work, position};
use crate::consensus::propose::proposer::Shared;
use crate::consensus::raft::types::{Peer, TypeConfig, Vote};
use crate::proto::peer::raft_client::RaftClient;
use crate::proto::peer::{AppendRequest, VoteAnswer};
use crate::telemetry::rate_limited_log::Quiet;
use crate::types::ids::{MemberId, RequestIds};

pub(super) type Failed = RPCError<TypeConfig>;
type Appended = Result<StreamAppendResult<TypeConfig>, Failed>;

/// Pauses between attempts to reach a member that does not answer.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Makes the ways to other members.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) links: Links,
    /// Set when another member answers that this one was removed.
    pub(super) removal: Removal,
    /// The way to the state, which is sent to members that lack too much.
    pub(super) work: mpsc::Sender<Work>,
    pub(super) shared: Arc<Shared>,
    /// Numbers of transfers, different from those of earlier runs.
    transfers: Arc<RequestIds>,
    quiet: Arc<Quiet>,
    acknowledged: Arc<Acknowledged>,
    longer_log: Arc<AtomicBool>,
}

impl Network {
    /// Ways through `links`; states that are sent come from the apply thread behind `work`.
    pub(crate) fn new(
        links: Links,
        removal: Removal,
        work: mpsc::Sender<Work>,
        shared: Arc<Shared>,
    ) -> Self {
        let started = shared.clock.unix().as_millis() as u64;
        let transfers = Arc::new(RequestIds::new(links.identity().member, started));
        let (quiet, acknowledged, longer_log) = Default::default();
        Self { links, removal, work, shared, transfers, quiet, acknowledged, longer_log }
    }

    /// Whether a voter has refused this member with a longer log than its own, since [`Self::forget_longer_log`].
    pub(crate) fn has_seen_longer_log(&self) -> bool {
        self.longer_log.load(Ordering::Relaxed)
    }

    pub(crate) fn forget_longer_log(&self) {
        self.longer_log.store(false, Ordering::Relaxed);
    }

    pub(super) fn next_transfer(&self) -> u64 {
        self.transfers.next_id()
    }

    /// A member refused a call or did not get it. What that says of this member is heeded, or logged now and
    /// then for the operator.
    pub(super) fn not_taken(&self, by: MemberId, status: &Status) {
        self.links.metrics().not_sent(by);
        if says_removed(status) {
            self.removal.heard();
        }
        if let Some(error) = says_stranger(status) {
            let identity = self.links.identity();
            self.quiet.say(|hidden| {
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
    type Network = ToPeer;

    async fn new_client(&mut self, target: u64, node: &Peer) -> ToPeer {
        self.links.add(target, node);
        let local = self.links.identity().member.0;
        ToPeer { network: self.clone(), local, target }
    }
}

/// The way to one member.
pub(crate) struct ToPeer {
    pub(super) network: Network,
    local: u64,
    target: u64,
}

impl ToPeer {
    fn client(&self) -> Result<RaftClient<PeerChannel>, Failed> {
        let channel = self.network.links.to(self.target).ok_or_else(|| self.unknown())?;
        Ok(RaftClient::new(channel))
    }

    pub(super) fn target(&self) -> MemberId {
        MemberId(self.target)
    }

    pub(super) fn unknown(&self) -> Failed {
        self.unreachable("it is no member any more, or its addresses are not known yet")
    }

    pub(super) fn unreachable(&self, why: impl std::fmt::Display) -> Failed {
        let target = self.target;
        Unreachable::new(&AnyError::error(format!("member {target:x}: {why}"))).into()
    }

    /// What a call that failed means.
    pub(super) fn failed(&self, status: &Status) -> Failed {
        self.network.not_taken(self.target(), status);
        self.unreachable(format_args!("{:?}: {}", status.code(), status.message()))
    }

    /// No answer came in time.
    fn late(&self, action: RPCTypes, timeout: Duration) -> Failed {
        self.network.links.metrics().not_sent(self.target());
        Timeout { action, id: self.local, target: self.target, timeout }.into()
    }

    pub(super) fn malformed(&self, error: &Malformed) -> Failed {
        self.network.links.metrics().not_received(self.target());
        self.unreachable(error)
    }

    /// The answer to either kind of vote.
    async fn voted(
        &self,
        request: &VoteRequest<TypeConfig>,
        option: &RPCOption,
        asked: impl Future<Output = Result<Response<VoteAnswer>, Status>>,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        let answer = self.within(RPCTypes::Vote, option.soft_ttl(), asked).await?;
        let response =
            wire::to_vote_answer(answer.get_ref()).map_err(|error| self.malformed(&error))?;
        if response.last_log_id > request.last_log_id {
            self.network.longer_log.store(true, Ordering::Relaxed);
        }
        Ok(response)
    }

    /// Records what the member acknowledges in `term`. One that has lost what it had `acknowledged` counts as unreachable:
    /// it is no part of a quorum, and openraft must not see a log go back.
    fn check_appended(
        &self,
        response: StreamAppendResult<TypeConfig>,
        (term, acknowledged): (u64, u64),
    ) -> Appended {
        if let Ok(Some(last)) = response {
            self.network.acknowledged.record(term, self.target(), position(last));
        }
        if log_reversion::is_reverted(&response, acknowledged) {
            let error = log_reversion::describe(self.target(), acknowledged);
            self.network
                .quiet
                .say(|hidden| tracing::error!(error, hidden, "a member has lost data"));
            return Err(self.unreachable(error));
        }
        Ok(response)
    }

    /// Waits for an answer for so long.
    async fn within<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Failed> {
        match tokio::time::timeout(limit, call).await {
            Ok(answer) => answer.map_err(|status| self.failed(&status)),
            Err(_) => Err(self.late(action, limit)),
        }
    }
}

/// A stream, and the session it ends with: when that is dropped. The HTTP/2 library goes on reading the
/// requests of a stream whose answers are no longer awaited, until the other end resets it, and openraft's
/// next session shares where it stands with this one: entries taken meanwhile would never be acknowledged,
/// nor sent again before there are newer ones.
fn bound<S>(input: S) -> (oneshot::Sender<()>, impl Stream<Item = S::Item> + Unpin)
where
    S: Stream + Unpin,
{
    let (session, over) = oneshot::channel();
    (session, input.take_until(over))
}

impl ToPeer {
    async fn begin_append<S>(&self, input: S) -> Result<BoxStream<'_, Appended>, Failed>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let mut client = self.client()?;
        let (session, input) = bound(input);
        let (shared, target) = (Arc::clone(&self.network.shared), self.target());
        // The leader's term, and what the member had acknowledged in it before this stream.
        let began = Arc::new(OnceLock::new());
        let (first, all) = (Arc::clone(&began), Arc::clone(&self.network.acknowledged));
        let requests = input.map(move |request| {
            let term = request.vote.leader_id.term;
            let (_, acknowledged) = *first.get_or_init(|| (term, all.get(term, target)));
            if let Some(committed) = request.leader_commit {
                // Noted before it can be acknowledged to a client: reads depend on it.
                shared.progress.commit(position(committed), 0);
            }
            if !request.entries.is_empty() {
                shared.metrics.peers.append_sent(target);
            }
            AppendRequest { acknowledged, ..wire::from_append(&request) }
        });
        let call = client.append(requests);
        let patience = self.network.links.identity().patience;
        let answers = self.within(RPCTypes::AppendEntries, patience, call).await?.into_inner();
        let answers = answers.map(move |answer| {
            let _bound = &session;
            let answer = answer.map_err(|status| self.failed(&status))?;
            let response = wire::to_appended(answer).map_err(|error| self.malformed(&error))?;
            self.check_appended(response, began.get().copied().unwrap_or_default())
        });
        Ok(answers.boxed())
    }
}

impl RaftNetworkV2<TypeConfig> for ToPeer {
    type SnapshotData = SnapshotHandle;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, Failed> {
        let request = stream::iter([request]);
        let answer = self.stream_append(request, option).await?.next().await;
        let answer = answer.ok_or_else(|| self.unreachable("no answer to an append"))??;
        Ok(AppendEntriesResponse::from(answer))
    }

    /// One stream of requests and one of answers. The first request may come late, and so may any
    /// answer: that the other end is alive, the connection itself looks after.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, Failed>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let begun = self.begin_append(input).await;
            if begun.is_err() {
                // Openraft begins anew at once, and its own pauses count only where a request was read.
                tokio::time::sleep(FIRST_PAUSE).await;
            }
            begun
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        let mut client = self.client()?;
        let asked = client.vote(wire::from_vote_request(&request));
        self.voted(&request, &option, asked).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        let mut client = self.client()?;
        let asked = client.pre_vote(wire::from_vote_request(&request));
        self.voted(&request, &option, asked).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotHandle>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let promised = snapshot.meta.last_log_id.map(|last| last.index);
        self.send_state(vote, promised, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Failed> {
        let mut client = self.client()?;
        let call = client.transfer_leader(wire::from_transfer(&request));
        let answer = self.within(RPCTypes::TransferLeader, option.soft_ttl(), call).await?;
        wire::to_transferred(answer.get_ref(), &request).map_err(|error| self.malformed(&error))
    }

    fn backoff(&self) -> Option<Backoff> {
        let pauses =
            std::iter::successors(Some(FIRST_PAUSE), |pause| Some((*pause * 2).min(LONGEST_PAUSE)));
        Some(Backoff::new(pauses))
    }
}

#[cfg(test)]
mod tests {
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    #[tokio::test]
    async fn nothing_is_taken_for_a_stream_whose_answers_nobody_waits_for() {
        let (entries, input) = mpsc::channel(4);
        let (session, mut requests) = bound(ReceiverStream::new(input));
        entries.send("first").await.unwrap();
        assert_eq!(requests.next().await, Some("first"));
        entries.send("for the next session").await.unwrap();
        drop(session);
        assert_eq!(requests.next().await, None);
        drop(requests);
        assert!(entries.is_closed(), "what the next session shares is still held");
    }
}
