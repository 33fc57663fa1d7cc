//! Locks, for clients without a recipe of their own.

use std::sync::Arc;

use tonic::{Code, Status};

use super::Shared;
use super::call::Patient;
use super::conditional_write::change;
use super::identity::CallCredentials;
use super::propose::decide;
use super::queue::Place;
use crate::api::{header, status};
use crate::proto::etcdserverpb::DeleteRangeRequest;
use crate::proto::internal::request::Op;
use crate::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use crate::state::lock_queue;

pub(super) async fn lock(caller: Patient, request: LockRequest) -> Result<LockResponse, Status> {
    let shared = Arc::clone(&caller.shared);
    let LockRequest { name, lease } = request;
    // What it takes to enter is not held while waiting.
    let entering = Box::pin(Place::take(caller, &name, None, lease));
    let mut place = entering.await.map_err(status::of_recipe)?;
    let revision = place.first().await.map_err(status::of_recipe)?;
    let revision = revision.ok_or_else(status::lock_expired)?;
    Ok(LockResponse { header: header::at(&shared.backend, revision), key: place.claim.key.clone() })
}

pub(super) async fn unlock(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: UnlockRequest,
) -> Result<UnlockResponse, Status> {
    let key = request.key;
    let delete = |modified| lock_queue::delete(&key, modified);
    let revision = match change(&shared, &credentials, &key, |created| created != 0, delete).await {
        // A user that may write the key but not read it holds no lock; etcd lets it break those of others.
        Err(error) if error.code() == Code::PermissionDenied => {
            let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
            let decided = decide(&shared, &credentials, Op::DeleteRange(delete)).await;
            decided.map(|(revision, _)| revision)
        }
        changed => changed.map(|(revision, _)| revision),
    };
    let revision = revision.map_err(status::of_recipe)?;
    Ok(UnlockResponse { header: header::at(&shared.backend, revision) })
}
