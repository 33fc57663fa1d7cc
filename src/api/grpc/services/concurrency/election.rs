//! The `v3electionpb.Election` service.

use std::sync::Arc;

use tonic::Status;

use super::conditional_write::change;
use super::observe_leader::oldest;
use super::queue::{Waiter, lease_or_new};
use crate::grpc::Shared;
use crate::grpc::call::WaitingCaller;
use crate::grpc::identity::{CallCredentials, LongLivedCaller};
use crate::{errors, header};
use etcd_proto::etcdserverpb::PutRequest;
use etcd_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use etcd_state::lock_queue::{self, Claim, keys_of};

pub(crate) async fn campaign(
    caller: WaitingCaller,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let shared = Arc::clone(&caller.shared);
    let CampaignRequest { name, lease, value } = request;
    // Box the large future that joins the election, to free its memory before the long wait.
    let entering = Box::pin(Waiter::take(caller, &name, Some(value), lease));
    let mut waiter = entering.await.map_err(errors::of_recipe)?;
    waiter.first().await.map_err(errors::of_recipe)?.ok_or_else(errors::not_elected)?;
    let Claim { key, lease, seen, .. } = waiter.claim.clone();
    let header = header::at(&shared.backend, waiter.entered);
    Ok(CampaignResponse { header, leader: Some(LeaderKey { name, key, rev: seen.created, lease }) })
}

pub(crate) async fn proclaim(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let leader = request.leader.ok_or_else(errors::leader_key_missing)?;
    let lease =
        lease_or_new(&shared, &credentials, leader.lease).await.map_err(errors::of_recipe)?;
    let value = request.value;
    let put = PutRequest { key: leader.key, value, lease, ..PutRequest::default() };
    let update = |modified| lock_queue::update(put.clone(), modified);
    let changed = change(&shared, &credentials, &put.key, |created| created == leader.rev, update);
    let (revision, leads) = changed.await.map_err(errors::of_recipe)?;
    if !leads {
        return Err(errors::not_elected());
    }
    Ok(ProclaimResponse { header: header::at(&shared.backend, revision) })
}

pub(crate) async fn resign(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: ResignRequest,
) -> Result<ResignResponse, Status> {
    let LeaderKey { key, rev, .. } = request.leader.ok_or_else(errors::leader_key_missing)?;
    let delete = |modified| lock_queue::delete(&key, modified);
    let changed = change(&shared, &credentials, &key, |created| created == rev, delete);
    // As in etcd, resigning succeeds even if the caller is not the leader.
    let (revision, _) = changed.await.map_err(errors::of_recipe)?;
    Ok(ResignResponse { header: header::at(&shared.backend, revision) })
}

pub(crate) async fn leader(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: LeaderRequest,
) -> Result<LeaderResponse, Status> {
    let backend = &shared.backend;
    let queue = keys_of(&request.name);
    let found = async {
        backend.linear.read_index().await.map_err(errors::of_linear)?;
        oldest(&shared, &mut LongLivedCaller::new(credentials), &queue, None).await
    };
    let (revision, leader) = found.await.map_err(errors::of_recipe)?;
    let leader = leader.ok_or_else(errors::nobody_elected)?;
    Ok(LeaderResponse { header: header::at(backend, revision), kv: Some(leader) })
}
