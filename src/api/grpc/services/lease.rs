//! The unary methods of the `Lease` service.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use tokio::time::timeout;
use tonic::Status;

use crate::backend::Backend;
use crate::grpc::Shared;
use crate::grpc::identity::CallCredentials;
use crate::grpc::propose::{decide, mismatch};
use crate::{errors, header};
use etcd_base::types::ids::LeaseId;
use etcd_consensus::ReadError;
use etcd_consensus::lessor::{LessorError, min_lease_ttl};
use etcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseLeasesRequest, LeaseLeasesResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use etcd_proto::internal::request::Op;
use etcd_state::{Demand, Response};

pub(crate) async fn grant(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    mut request: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    let backend = &shared.backend;
    if request.id == 0 {
        request.id = backend.ids.next_lease().0;
    }
    // The minimum TTL is applied before proposing: it depends on this member's settings, and
    // applying must be deterministic.
    request.ttl = request.ttl.max(min_lease_ttl(backend.settings.election_timeout));
    match decide(&shared, &credentials, Op::LeaseGrant(request)).await? {
        (revision, Response::LeaseGrant(mut response)) => {
            response.header = header::at(backend, revision);
            Ok(response)
        }
        _ => Err(mismatch()),
    }
}

pub(crate) async fn revoke(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: LeaseRevokeRequest,
) -> Result<LeaseRevokeResponse, Status> {
    let (revision, response) = decide(&shared, &credentials, Op::LeaseRevoke(request)).await?;
    if let (Some(record), Response::LeaseRevoke(keys)) = (&credentials.record, response) {
        let _ = record.revoked_keys.set(keys);
    }
    Ok(LeaseRevokeResponse { header: header::at(&shared.backend, revision) })
}

/// Calls the lessor until a leader responds or the request times out. A call to a replaced leader
/// is abandoned: that member may never respond, while its successor is already expiring leases.
pub(crate) async fn at_leader<T, F>(
    backend: &Backend,
    call: impl Fn() -> F,
) -> Result<T, LessorError>
where
    F: Future<Output = Result<T, LessorError>>,
{
    let attempts = async {
        let mut leadership = backend.node.leadership();
        loop {
            let leader = leadership.borrow_and_update().leader;
            let replaced = leadership.wait_for(|now| now.leader.is_some() && now.leader != leader);
            tokio::select! {
                biased;
                result = call() => match result {
                    Err(LessorError::NotLeader) => {}
                    Err(LessorError::Unconfirmed(error)) if error != ReadError::Stopped => {}
                    result => return result,
                },
                true = replaced.map(|replaced| replaced.is_ok()) => continue,
            }
            // Retry the lease call on a leader change, and also after a short pause, because the
            // lessor may learn of the new leader just after this task does.
            let pause = backend.settings.election_timeout / 10;
            if let Ok(Err(_)) = timeout(pause, leadership.changed()).await {
                return Err(LessorError::NotLeader);
            }
        }
    };
    timeout(backend.request_timeout(), attempts).await.unwrap_or(Err(LessorError::NotLeader))
}

/// The keys attached to a lease, if the caller may read all of them. Keys attached later are neither checked
/// nor returned.
async fn keys_on(
    shared: &Shared,
    credentials: &CallCredentials,
    id: LeaseId,
) -> Result<Vec<Bytes>, Status> {
    let keys = shared.backend.reader.lease_keys(id);
    let admitted = credentials.admit(shared, Demand::LeaseKeys(&keys)).await;
    admitted.map(|_| keys)
}

pub(crate) async fn time_to_live(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Status> {
    let backend = &shared.backend;
    let id = LeaseId(request.id);
    if request.keys {
        // As in etcd, permission is checked before the lease is looked up.
        keys_on(&shared, &credentials, id).await?;
    }
    let left =
        at_leader(backend, || backend.lessor.remaining(id)).await.map_err(errors::of_lessor)?;
    let Some(left) = left else {
        return Ok(LeaseTimeToLiveResponse {
            header: header::now(backend),
            id: request.id,
            ttl: -1,
            ..Default::default()
        });
    };
    let mut keys = Vec::new();
    if request.keys {
        // The leader may know the lease from entries that this member has not applied yet.
        backend.linear.read_index().await.map_err(errors::of_linear)?;
        keys = keys_on(&shared, &credentials, id).await?;
    }
    Ok(LeaseTimeToLiveResponse {
        header: header::now(backend),
        id: request.id,
        ttl: left.seconds,
        granted_ttl: left.granted,
        keys,
    })
}

pub(crate) async fn leases(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    _: LeaseLeasesRequest,
) -> Result<LeaseLeasesResponse, Status> {
    let backend = &shared.backend;
    let leases = backend.lessor.list();
    if backend.reader.is_auth_enabled() {
        // As in etcd, listing leases needs read permission on every key attached to any lease.
        let keys: Vec<Bytes> =
            leases.iter().flat_map(|id| backend.reader.lease_keys(*id)).collect();
        credentials.admit(&shared, Demand::LeaseKeys(&keys)).await?.recheck(backend)?;
    }
    let leases = leases.into_iter().map(|id| LeaseStatus { id: id.0 }).collect();
    Ok(LeaseLeasesResponse { header: header::now(backend), leases })
}
