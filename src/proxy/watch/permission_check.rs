//! Has the cluster check whether a client may read a range, which also yields the current revision
//! and the client's user.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use http::HeaderValue;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::sleep;
use tonic::Status;

use crate::metadata::Caller;
use crate::response;
use crate::services::message_of;
use crate::upstream::{Upstream, send_message};
use etcd_api::errors;
use etcd_api::grpc::USER_HEADER;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::types::method::Method;
use etcd_base::types::range::UNBOUNDED;
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse};

/// Maximum permission checks in flight for one auth token, so that a user whom the cluster slows
/// delays no other. Identical checks that wait for a permit share one request.
const MAX_CONCURRENT: usize = 16;
/// Pause before a check that a rate limit has refused is sent again.
const LIMITED_PAUSE: Duration = Duration::from_millis(100);
/// Size limit of the response to a permission check, which contains no keys.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

type CheckKey = (Caller, Bytes, Bytes);
/// A pending permission check.
pub(super) type PermissionCheck = Shared<BoxFuture<'static, Result<Permitted, Status>>>;
type Waiting = WeakShared<BoxFuture<'static, Result<Permitted, Status>>>;

#[derive(Clone)]
pub(super) struct Permitted {
    /// The header of a response that was requested after the check was created.
    pub(super) header: ResponseHeader,
    /// The client's user; `None` without authentication, and from a Go etcd.
    pub(super) user: Option<HeaderValue>,
}

pub(super) struct PermissionChecker {
    upstream: Arc<Upstream>,
    supervisor: Supervisor,
    permits: Mutex<HashMap<Option<HeaderValue>, Weak<Semaphore>>>,
    /// The permission checks that were not sent to the cluster yet.
    waiting: Mutex<HashMap<CheckKey, Waiting>>,
}

impl PermissionChecker {
    pub(super) fn new(upstream: Arc<Upstream>, supervisor: Supervisor) -> Arc<Self> {
        let permits = Mutex::default();
        let waiting = Mutex::default();
        Arc::new(Self { upstream, supervisor, permits, waiting })
    }

    fn permits_of(&self, caller: &Caller) -> Arc<Semaphore> {
        let mut all = self.permits.lock();
        if let Some(permits) = all.get(&caller.token).and_then(Weak::upgrade) {
            return permits;
        }
        if all.len() == all.capacity() {
            all.retain(|_, permits| permits.strong_count() > 0);
        }
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT));
        all.insert(caller.token.clone(), Arc::downgrade(&permits));
        permits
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
        let checker = Arc::clone(self);
        let own_key = check_key.clone();
        let permits = self.permits_of(caller);
        let check = async move {
            // Acquiring a permit cannot fail, since the semaphore is never closed.
            let _permit = permits.acquire().await;
            checker.waiting.lock().remove(&own_key);
            // As at a member, a rate limit slows a watch and never refuses it.
            loop {
                match checker.send(&own_key).await {
                    Err(status) if errors::is_rate_limited(&status) => sleep(LIMITED_PAUSE).await,
                    checked => return checked,
                }
            }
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
    async fn send(&self, (caller, key, range_end): &CheckKey) -> Result<Permitted, Status> {
        let key = if key.is_empty() { Bytes::from_static(UNBOUNDED) } else { key.clone() };
        let range_end = range_end.clone();
        let serializable = true;
        let range = RangeRequest { key, range_end, serializable, ..RangeRequest::default() };
        let never = RequestOp { request: Some(Request::RequestRange(range)) };
        let txn = TxnRequest { failure: vec![never], ..TxnRequest::default() };
        let client = self.upstream.client();
        let mut metadata = caller.metadata();
        metadata.insert(USER_HEADER, HeaderValue::from_static("true"));
        let received = send_message(&client, Method::Txn, metadata, &txn.encode_to_vec()).await?;
        // A copy, because the received value would pin a read buffer of the connection.
        let user = received.headers().get(USER_HEADER);
        let user = user.and_then(|user| HeaderValue::from_bytes(user.as_bytes()).ok());
        let received = response::read_unary(received, MAX_RESPONSE_BYTES).await?;
        let received = TxnResponse::decode(message_of(&received))
            .map_err(|error| errors::undecodable(&error))?;
        Ok(Permitted { header: received.header.unwrap_or_default(), user })
    }
}
