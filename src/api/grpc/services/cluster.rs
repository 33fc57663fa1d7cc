//! The `Cluster` service: listing and changing members.

use std::sync::Arc;

use tonic::Status;

use crate::grpc::Shared;
use crate::grpc::identity::CallCredentials;
use crate::{errors, header};
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;
use etcd_consensus::Change;
use etcd_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use etcd_proto::members::{ReplaceRequest, ReplaceResponse};
use etcd_state::Demand;

pub(crate) async fn list(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: MemberListRequest,
) -> Result<MemberListResponse, Status> {
    let backend = &shared.backend;
    let members = if request.linearizable {
        backend.linear.read_index().await.map_err(errors::of_linear)?;
        backend.members_now().await?
    } else {
        backend.members()
    };
    let members = backend.listed_urls.for_client(credentials.connection(), members);
    // As in etcd, the headers of membership responses have no revision.
    Ok(MemberListResponse { header: header::at(backend, 0), members })
}

/// Changes the membership. Returns the affected member's ID and the new member list.
async fn change(shared: &Shared, change: Change) -> Result<(MemberId, Vec<Member>), Status> {
    let backend = &shared.backend;
    let id = backend.node.changes().change(change).await.map_err(errors::of_change)?;
    Ok((id, backend.members_now().await?))
}

/// Validates and normalizes peer URLs.
fn peer_urls(urls: &[String]) -> Result<Vec<String>, Status> {
    let read: Result<Vec<Url>, _> = urls.iter().map(|url| Url::parse(url)).collect();
    match read {
        Ok(urls) if !urls.is_empty() => Ok(urls.iter().map(ToString::to_string).collect()),
        _ => Err(errors::bad_member_urls()),
    }
}

pub(crate) async fn add(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: MemberAddRequest,
) -> Result<MemberAddResponse, Status> {
    // Adding a voter needs admin rights, because one that never starts can cost the quorum.
    if !request.is_learner {
        let _admitted = credentials.admit(&shared, Demand::Administer).await?;
    }
    let peer_urls = peer_urls(&request.peer_ur_ls)?;
    let is_learner = request.is_learner;
    let (id, members) = change(&shared, Change::Add { peer_urls, is_learner }).await?;
    let member = members.iter().find(|member| member.id == id.0).cloned();
    Ok(MemberAddResponse { header: header::at(&shared.backend, 0), member, members })
}

pub(crate) async fn remove(
    shared: Arc<Shared>,
    _: CallCredentials,
    request: MemberRemoveRequest,
) -> Result<MemberRemoveResponse, Status> {
    let (_, mut members) = change(&shared, Change::Remove(MemberId(request.id))).await?;
    // A member that has removed itself may never receive that entry.
    members.retain(|member| member.id != request.id);
    Ok(MemberRemoveResponse { header: header::at(&shared.backend, 0), members })
}

pub(crate) async fn update(
    shared: Arc<Shared>,
    _: CallCredentials,
    request: MemberUpdateRequest,
) -> Result<MemberUpdateResponse, Status> {
    let peer_urls = peer_urls(&request.peer_ur_ls)?;
    let id = MemberId(request.id);
    let (_, members) = change(&shared, Change::Update { id, peer_urls }).await?;
    Ok(MemberUpdateResponse { header: header::at(&shared.backend, 0), members })
}

pub(crate) async fn promote(
    shared: Arc<Shared>,
    _: CallCredentials,
    request: MemberPromoteRequest,
) -> Result<MemberPromoteResponse, Status> {
    let (_, members) = change(&shared, Change::Promote(MemberId(request.id))).await?;
    Ok(MemberPromoteResponse { header: header::at(&shared.backend, 0), members })
}

pub(crate) async fn replace(
    shared: Arc<Shared>,
    _: CallCredentials,
    request: ReplaceRequest,
) -> Result<ReplaceResponse, Status> {
    let id = MemberId(request.id);
    let peer_urls = peer_urls(&request.peer_urls)?;
    let (new, members) = change(&shared, Change::Replace { id, peer_urls }).await?;
    let member = members.iter().find(|member| member.id == new.0).cloned();
    Ok(ReplaceResponse { header: header::at(&shared.backend, 0), member, members })
}
