//! `LimitSet`, `LimitDelete` and `LimitList` of the `Load` service.

use std::sync::Arc;

use tonic::Status;

use super::kv::wait_until_current;
use crate::api::grpc::Shared;
use crate::api::grpc::identity::CallCredentials;
use crate::api::grpc::propose::{decide, mismatch};
use crate::api::{errors, header};
use crate::proto::internal::request::Op;
use crate::proto::load::{
    LimitDeleteRequest, LimitDeleteResponse, LimitListRequest, LimitListResponse, LimitSetRequest,
    LimitSetResponse,
};
use crate::state::membership::LIMITS_LEVEL;
use crate::state::{Response, limits};

pub(crate) async fn set(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: LimitSetRequest,
) -> Result<LimitSetResponse, Status> {
    let (backend, limit) = (&shared.backend, request.limit.unwrap_or_default());
    limits::check(&limit).map_err(errors::of_limit)?;
    wait_until_current(backend, false).await?;
    if let Some(member) = backend.reader.members().first_below(LIMITS_LEVEL) {
        return Err(errors::limits_unsupported(member));
    }
    let (revision, _) = decide(&shared, &credentials, Op::LimitSet(limit)).await?;
    Ok(LimitSetResponse { header: header::at(backend, revision) })
}

pub(crate) async fn delete(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: LimitDeleteRequest,
) -> Result<LimitDeleteResponse, Status> {
    let (backend, subject) = (&shared.backend, request.subject.unwrap_or_default());
    let kind = limits::check_subject(Some(&subject)).map_err(errors::of_limit)?;
    wait_until_current(backend, false).await?;
    // A cluster without limits may have members that do not know the entry.
    if !backend.reader.limits().contains(kind) {
        let header = header::at(backend, backend.reader.revision());
        return Ok(LimitDeleteResponse { header, deleted: false });
    }
    match decide(&shared, &credentials, Op::LimitDelete(subject)).await? {
        (revision, Response::LimitDelete { deleted }) => {
            Ok(LimitDeleteResponse { header: header::at(backend, revision), deleted })
        }
        _ => Err(mismatch()),
    }
}

pub(crate) async fn list(
    shared: Arc<Shared>,
    _: CallCredentials,
    _: LimitListRequest,
) -> Result<LimitListResponse, Status> {
    wait_until_current(&shared.backend, false).await?;
    let (revision, limits) = shared.backend.reader.limit_statuses();
    Ok(LimitListResponse { header: header::at(&shared.backend, revision), limits })
}
