//! Has the cluster check whether a client may read a range, which also yields the current revision.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Semaphore, oneshot};
use tonic::Status;

use crate::api::errors;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
};
use crate::proxy::metadata::Caller;
use crate::proxy::response;
use crate::proxy::services::message_of;
use crate::proxy::upstream::{Upstream, send_message};
use crate::tasks::{Stage, Supervisor};
use crate::types::method::Method;
use crate::types::range::UNBOUNDED;

/// Maximum permission checks in flight. Identical ones that wait for a permit share one request.
const MAX_CONCURRENT: usize = 16;
/// Size limit of the response to a permission check, which contains no keys.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

type CheckKey = (Caller, Bytes, Bytes);
/// A pending permission check. Resolves to the header of a response requested after the check was
/// created, or to the cluster's error.
pub(super) type PermissionCheck = Shared<BoxFuture<'static, Result<ResponseHeader, Status>>>;
type Waiting = WeakShared<BoxFuture<'static, Result<ResponseHeader, Status>>>;

pub(super) struct PermissionChecker {
    upstream: Arc<Upstream>,
    supervisor: Supervisor,
    permits: Arc<Semaphore>,
    /// The permission checks that were not sent to the cluster yet.
    waiting: Mutex<HashMap<CheckKey, Waiting>>,
}

impl PermissionChecker {
    pub(super) fn new(upstream: Arc<Upstream>, supervisor: Supervisor) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT));
        Arc::new(Self { upstream, supervisor, permits, waiting: Mutex::default() })
    }

    pub(super) fn check(
        self: &Arc<Self>,
        caller: &Caller,
        key: &Bytes,
        range_end: &Bytes,
    ) -> PermissionCheck {
        let check_key = (caller.clone(), key.clone(), range_end.clone());
        let mut waiting = self.waiting.lock();
        if let Some(check) = waiting.get(&check_key).and_then(WeakShared::upgrade) {
            return check;
        }
        let (checker, own_key) = (Arc::clone(self), check_key.clone());
        let check = async move {
            // Acquiring a permit cannot fail, since the semaphore is never closed.
            let _permit = checker.permits.acquire().await;
            checker.waiting.lock().remove(&own_key);
            checker.send(&own_key).await
        };
        // A task runs the check, because a client's stream is not polled while the client does not
        // read. It would keep its permits from all other clients.
        let (mut sender, result) = oneshot::channel();
        self.supervisor.spawn("check a watcher's permission", Stage::Watching, async move {
            tokio::select! {
                () = sender.closed() => {}
                checked = check => drop(sender.send(checked)),
            }
        });
        let check = result.map(|result| result.unwrap_or_else(|_| Err(errors::stopped())));
        let check = check.boxed().shared();
        // Removes permission checks whose clients have gone, each time the map would have to grow.
        if waiting.len() == waiting.capacity() {
            waiting.retain(|_, check| check.upgrade().is_some());
        }
        if let Some(weak) = check.downgrade() {
            waiting.insert(check_key, weak);
        }
        check
    }

    /// Sends a transaction without comparisons whose failure branch reads the range. The cluster
    /// checks permissions for both branches, but reads nothing.
    async fn send(&self, (caller, key, range_end): &CheckKey) -> Result<ResponseHeader, Status> {
        let key = if key.is_empty() { Bytes::from_static(UNBOUNDED) } else { key.clone() };
        let (range_end, serializable) = (range_end.clone(), true);
        let range = RangeRequest { key, range_end, serializable, ..RangeRequest::default() };
        let never = RequestOp { request: Some(Request::RequestRange(range)) };
        let txn = TxnRequest { failure: vec![never], ..TxnRequest::default() };
        let client = self.upstream.client();
        let received =
            send_message(&client, Method::Txn, caller.metadata(), &txn.encode_to_vec()).await?;
        let received = response::read_unary(received, MAX_RESPONSE_BYTES).await?;
        let received = TxnResponse::decode(message_of(&received))
            .map_err(|error| errors::undecodable(&error))?;
        Ok(received.header.unwrap_or_default())
    }
}
