//! Elections, for clients without a recipe of their own.

use std::sync::Arc;

use tonic::Status;

use super::Shared;
use super::call::Patient;
use super::conditional_write::change;
use super::identity::{CallCredentials, Lasting};
use super::observe_leader::oldest;
use super::queue::{Place, lease_or_new};
use crate::api::{header, status};
use crate::proto::etcdserverpb::PutRequest;
use crate::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use crate::state::lock_queue::{self, Claim, keys_of};

pub(super) async fn campaign(
    caller: Patient,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let shared = Arc::clone(&caller.shared);
    let CampaignRequest { name, lease, value } = request;
    // What it takes to enter is not held while waiting.
    let entering = Box::pin(Place::take(caller, &name, Some(value), lease));
    let mut place = entering.await.map_err(status::of_recipe)?;
    place.first().await.map_err(status::of_recipe)?.ok_or_else(status::not_elected)?;
    let Claim { key, lease, seen, .. } = place.claim.clone();
    let header = header::at(&shared.backend, place.entered);
    Ok(CampaignResponse { header, leader: Some(LeaderKey { name, key, rev: seen.created, lease }) })
}

pub(super) async fn proclaim(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let leader = request.leader.ok_or_else(status::leader_key_missing)?;
    let lease =
        lease_or_new(&shared, &credentials, leader.lease).await.map_err(status::of_recipe)?;
    let value = request.value;
    let put = PutRequest { key: leader.key, value, lease, ..PutRequest::default() };
    let update = |modified| lock_queue::update(put.clone(), modified);
    let changed = change(&shared, &credentials, &put.key, |created| created == leader.rev, update);
    let (revision, leads) = changed.await.map_err(status::of_recipe)?;
    if !leads {
        return Err(status::not_elected());
    }
    Ok(ProclaimResponse { header: header::at(&shared.backend, revision) })
}

pub(super) async fn resign(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: ResignRequest,
) -> Result<ResignResponse, Status> {
    let LeaderKey { key, rev, .. } = request.leader.ok_or_else(status::leader_key_missing)?;
    let delete = |modified| lock_queue::delete(&key, modified);
    let changed = change(&shared, &credentials, &key, |created| created == rev, delete);
    // Who does not lead has nothing to give up.
    let (revision, _) = changed.await.map_err(status::of_recipe)?;
    Ok(ResignResponse { header: header::at(&shared.backend, revision) })
}

pub(super) async fn leader(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: LeaderRequest,
) -> Result<LeaderResponse, Status> {
    let backend = &shared.backend;
    let queue = keys_of(&request.name);
    let found = async {
        backend.linear.read_index().await.map_err(status::of_linear)?;
        oldest(&shared, &mut Lasting::new(credentials), &queue, None).await
    };
    let (revision, leader) = found.await.map_err(status::of_recipe)?;
    let leader = leader.ok_or_else(status::nobody_elected)?;
    Ok(LeaderResponse { header: header::at(backend, revision), kv: Some(leader) })
}
