//! Appends the batches that followers forward to this member as their leader.

use std::sync::Arc;

use bytes::Bytes;
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;
use tonic::Status;

use crate::node::Core;
use crate::propose::proposer::Shared;
use crate::propose::sessions::{BatchKey, Sessions};
use crate::raft::types::{Callback, Proposal, TypeConfig, position};
use etcd_base::types::ids::MemberId;
use etcd_proto::peer::{ForwardRequest, ProposeAnswer};

const REFUSED: ProposeAnswer = ProposeAnswer { not_leader: true, entry: 0 };

/// The 1-based index at which openraft has committed a batch, or why it has not.
type Written = Result<u64, ClientWriteError<TypeConfig>>;

/// Serves the methods `Forward` and `Propose`. Clones share the sessions.
#[derive(Clone)]
pub(super) struct ForwardedBatches {
    core: Core,
    shared: Arc<Shared>,
    sessions: Arc<Sessions>,
}

impl ForwardedBatches {
    pub(super) fn new(core: Core, shared: Arc<Shared>) -> Self {
        Self { core, shared, sessions: Arc::default() }
    }

    /// Appends a batch in its term, unless an earlier call has done so.
    pub(super) async fn append_once(
        &self,
        from: MemberId,
        request: ForwardRequest,
    ) -> Result<ProposeAnswer, Status> {
        let ForwardRequest { record, term, session, sequence, oldest } = request;
        let proposal = read(record)?;
        let key = BatchKey { term, from, session, sequence };
        // Refuse a batch that grants a temporarily blocked lease ID. The follower resends it after a
        // pause, so the grant is only delayed.
        let admitted = self.shared.fenced.admit(&proposal.batch().requests).await;
        if self.leading_term() != Some(term) || admitted.is_none() {
            return Ok(REFUSED);
        }
        let claim = match self.sessions.claim(key, oldest) {
            Ok(claim) => claim,
            Err(entry) => return Ok(ProposeAnswer { not_leader: false, entry }),
        };
        let sessions = Arc::clone(&self.sessions);
        let (callback, written) = responder(move |written| match written {
            Ok(entry) => sessions.committed(key, *entry),
            Err(ClientWriteError::LogEntryDiscarded(_)) => {}
            Err(_) => sessions.release(key),
        });
        // If the call is cancelled during this wait, openraft does not have the batch.
        let write = self.core.write(proposal).responder(callback).with_leader(term);
        write.await.map_err(|_| stopping())?;
        claim.keep();
        drop(admitted);
        response(written).await
    }

    /// Appends a batch that came by `Propose`, which its sender never repeats.
    pub(super) async fn append(&self, record: Bytes) -> Result<ProposeAnswer, Status> {
        let proposal = read(record)?;
        let admitted = self.shared.fenced.admit(&proposal.batch().requests).await;
        if self.leading_term().is_none() || admitted.is_none() {
            return Ok(REFUSED);
        }
        let (callback, written) = responder(|_| {});
        self.core.client_write_ff(proposal, Some(callback)).await.map_err(|_| stopping())?;
        drop(admitted);
        response(written).await
    }

    fn leading_term(&self) -> Option<u64> {
        let now = self.shared.leadership.borrow();
        now.is_leader.then_some(now.term)
    }
}

fn read(record: Bytes) -> Result<Proposal, Status> {
    Proposal::read(record).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// A callback for openraft and the channel of its result. `observe` sees the result even if the
/// follower has cancelled its call.
fn responder(
    observe: impl FnOnce(&Written) + Send + 'static,
) -> (Callback<ClientWriteResult<TypeConfig>>, oneshot::Receiver<Written>) {
    let (done, written) = oneshot::channel();
    let callback = Callback::new(move |result: ClientWriteResult<TypeConfig>| {
        let result = result.map(|written| position(written.log_id));
        observe(&result);
        let _ = done.send(result);
    });
    (callback, written)
}

async fn response(written: oneshot::Receiver<Written>) -> Result<ProposeAnswer, Status> {
    match written.await.map_err(|_| stopping())? {
        Ok(entry) => Ok(ProposeAnswer { not_leader: false, entry }),
        Err(ClientWriteError::LogEntryDiscarded(_)) => Err(Status::aborted(
            "the leader changed, so the outcome of the forwarded proposals is unknown",
        )),
        Err(_) => Ok(REFUSED),
    }
}

fn stopping() -> Status {
    Status::unavailable("the member is stopping")
}
