//! Calls from a follower to the leader: forwarded proposals and read index requests.

use tonic::{Code, Response, Status};

use crate::peers::PeerChannel;
use crate::raft::types::Proposal;
use etcd_proto::peer::raft_client::RaftClient;
use etcd_proto::peer::{ForwardRequest, ProposeAnswer, ReadIndexRequest};

/// The result of forwarding a batch to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forwarded {
    /// The batch is committed at this 1-based index.
    Committed(u64),
    /// The batch may have been appended to the log.
    MayBe,
    /// The batch was certainly not appended by this call.
    NotTaken,
}

/// Sends a batch to the leader with a call that may be repeated, and waits until it is committed or
/// refused.
pub(crate) async fn forward(
    channel: Option<PeerChannel>,
    request: ForwardRequest,
    proposal: &Proposal,
) -> Forwarded {
    let Some(channel) = channel else { return Forwarded::NotTaken };
    let response = RaftClient::new(channel).forward(request).await;
    match response.map(Response::into_inner) {
        Ok(ProposeAnswer { not_leader: true, .. }) => Forwarded::NotTaken,
        Ok(ProposeAnswer { entry: 0, .. }) => Forwarded::MayBe,
        Ok(ProposeAnswer { entry, .. }) => Forwarded::Committed(entry),
        Err(status) if never_sent(&status) => Forwarded::NotTaken,
        // Something else than a member, such as a proxy, has responded at the leader's URL.
        Err(status) if status.code() == Code::Unimplemented => Forwarded::NotTaken,
        Err(status) => {
            tracing::warn!(
                code = ?status.code(),
                error = status.message(),
                %proposal,
                "cannot tell whether the leader accepted a forwarded batch of proposals"
            );
            Forwarded::MayBe
        }
    }
}

/// Whether a peer call certainly had no effect: no connection was made, or admission refused it.
pub(crate) fn never_sent(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.downcast_ref::<tonic::ConnectError>().is_some() {
            return true;
        }
        cause = error.source();
    }
    [Code::PermissionDenied, Code::FailedPrecondition, Code::InvalidArgument]
        .contains(&status.code())
}

/// Requests the leader's 1-based commit index for a linearizable read; `None` if the peer is not
/// the leader or is unreachable. `term` is this member's current term.
pub(crate) async fn read_index(channel: Option<PeerChannel>, term: u64) -> Option<u64> {
    let result = RaftClient::new(channel?).read_index(ReadIndexRequest { term }).await;
    let response = result.ok()?.into_inner();
    (!response.not_leader).then_some(response.index)
}
