//! The `v3lockpb.Lock` service.

use std::sync::Arc;

use tonic::{Code, Status};

use super::conditional_write::change;
use super::queue::Waiter;
use crate::grpc::Shared;
use crate::grpc::call::WaitingCaller;
use crate::grpc::identity::CallCredentials;
use crate::grpc::propose::decide;
use crate::{errors, header};
use etcd_proto::etcdserverpb::DeleteRangeRequest;
use etcd_proto::internal::request::Op;
use etcd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use etcd_state::lock_queue;

pub(crate) async fn lock(
    caller: WaitingCaller,
    request: LockRequest,
) -> Result<LockResponse, Status> {
    let shared = Arc::clone(&caller.shared);
    let LockRequest { name, lease } = request;
    // Box the large future that joins the lock queue, to free its memory before the long wait.
    let entering = Box::pin(Waiter::take(caller, &name, None, lease));
    let mut waiter = entering.await.map_err(errors::of_recipe)?;
    let revision = waiter.first().await.map_err(errors::of_recipe)?;
    let revision = revision.ok_or_else(errors::lock_expired)?;
    Ok(LockResponse {
        header: header::at(&shared.backend, revision),
        key: waiter.claim.key.clone(),
    })
}

pub(crate) async fn unlock(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: UnlockRequest,
) -> Result<UnlockResponse, Status> {
    let key = request.key;
    let delete = |modified| lock_queue::delete(&key, modified);
    let revision = match change(&shared, &credentials, &key, |created| created != 0, delete).await {
        // A user with only write permission cannot hold a lock, but etcd lets it delete the lock
        // key of others.
        Err(error) if error.code() == Code::PermissionDenied => {
            let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
            let decided = decide(&shared, &credentials, Op::DeleteRange(delete)).await;
            decided.map(|(revision, _)| revision)
        }
        changed => changed.map(|(revision, _)| revision),
    };
    let revision = revision.map_err(errors::of_recipe)?;
    Ok(UnlockResponse { header: header::at(&shared.backend, revision) })
}
