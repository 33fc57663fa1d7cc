//! `LimitSet`, `LimitDelete` and `LimitList` of the `Load` service.

use std::sync::Arc;

use tonic::Status;

use super::kv::wait_until_current;
use crate::grpc::Shared;
use crate::grpc::identity::CallCredentials;
use crate::grpc::propose::{decide, mismatch};
use crate::{Backend, errors, header};
use etcd_proto::internal::request::Op;
use etcd_proto::load::subject::Kind;
use etcd_proto::load::{
    LimitDeleteRequest, LimitDeleteResponse, LimitListRequest, LimitListResponse, LimitSetRequest,
    LimitSetResponse,
};
use etcd_state::{Response, limits};

pub(crate) async fn set(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: LimitSetRequest,
) -> Result<LimitSetResponse, Status> {
    let backend = &shared.backend;
    let limit = request.limit.unwrap_or_default();
    let subject = limits::check(&limit).map_err(errors::of_limit)?.clone();
    wait_until_current(backend, false).await?;
    let (revision, _) = decide(&shared, &credentials, Op::LimitSet(limit)).await?;
    let warnings = warning(backend, &subject).map(str::to_owned).into_iter().collect();
    Ok(LimitSetResponse { header: header::at(backend, revision), warnings })
}

/// Why a limit on `subject` does not protect the cluster, as far as this member knows.
fn warning(backend: &Backend, subject: &Kind) -> Option<&'static str> {
    let auth = backend.reader.auth();
    match subject {
        Kind::Prefix(_) if !backend.compacts_automatically && backend.near_quota.is_none() => Some(
            "a prefix quota does not count old revisions, and this member never compacts \
             automatically, so a client that overwrites keys within its quota can fill the store \
             and raise NOSPACE for everyone. Set --auto-compaction-retention on every member, \
             unless a client such as kube-apiserver compacts regularly",
        ),
        Kind::User(_) if !auth.is_enabled() => {
            Some("a user's rate limit has no effect until `etcdctl auth enable`")
        }
        Kind::User(name) if auth.user(name).is_none() => {
            Some("there is no such user, so the limit has no effect yet; see `etcdctl user list`")
        }
        Kind::Certificate(_) if !backend.verifies_certificates => Some(
            "this member does not require client certificates, so the limit has no effect here: \
             set --client-cert-auth and --trusted-ca-file",
        ),
        Kind::Prefix(_) | Kind::User(_) | Kind::Certificate(_) => None,
    }
}

pub(crate) async fn delete(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: LimitDeleteRequest,
) -> Result<LimitDeleteResponse, Status> {
    let backend = &shared.backend;
    let subject = request.subject.unwrap_or_default();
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
