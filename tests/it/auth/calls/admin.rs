//! Calls to the Lease, Cluster and Maintenance services.

use etcd::proto::etcdserverpb::alarm_request::AlarmAction;
use etcd::proto::etcdserverpb::cluster_client::ClusterClient;
use etcd::proto::etcdserverpb::lease_client::LeaseClient;
use etcd::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use etcd::proto::etcdserverpb::{
    AlarmRequest, DefragmentRequest, DowngradeRequest, HashKvRequest, HashRequest,
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, MemberAddRequest, MemberListRequest, MemberPromoteRequest,
    MemberRemoveRequest, MemberUpdateRequest, MoveLeaderRequest, SnapshotRequest, StatusRequest,
};
use tonic::{Response, Status, Streaming};

use super::{Call, TokenChannel};
use crate::support::session::Session;

/// The first message of a stream; an error may come with the call or with the message.
async fn first<T>(response: Result<Response<Streaming<T>>, Status>) -> Result<Option<T>, Status> {
    response?.into_inner().message().await
}

pub(super) async fn about_leases(
    session: &mut Session,
    mut lease: LeaseClient<TokenChannel>,
    call: Call,
) {
    match &call {
        Call::LeaseGrant(id) => {
            keep!(session, lease.lease_grant, call, LeaseGrantRequest { id: *id, ttl: 500 });
        }
        Call::LeaseRevoke(id) => {
            keep!(session, lease.lease_revoke, call, LeaseRevokeRequest { id: *id });
        }
        Call::TimeToLive(id, keys) => {
            let request = LeaseTimeToLiveRequest { id: *id, keys: *keys };
            let mut response = lease.lease_time_to_live(request).await;
            if let Ok(response) = &mut response {
                response.get_mut().ttl = response.get_ref().ttl.min(1);
                response.get_mut().keys.sort();
            }
            session.keep(&call, response);
        }
        Call::Renew(id) => {
            let requests = futures::stream::iter([LeaseKeepAliveRequest { id: *id }]);
            let response = lease.lease_keep_alive(requests).await;
            let first = first(response).await;
            session.note(format!("{call:?}\n      => {first:?}"));
        }
        Call::Leases => keep!(session, lease.lease_leases, call, LeaseLeasesRequest {}),
        other => panic!("{other:?} is not about leases"),
    }
}

pub(super) async fn about_members(
    session: &mut Session,
    mut cluster: ClusterClient<TokenChannel>,
    call: Call,
) {
    match &call {
        Call::MemberList => {
            let response = cluster.member_list(MemberListRequest { linearizable: false }).await;
            let refused = response.err().map(|status| (status.code(), status.message().to_owned()));
            session.note(format!("{call:?}\n      => {refused:?}"));
        }
        Call::MemberAdd(url) => {
            let request = MemberAddRequest { peer_ur_ls: vec![(*url).into()], is_learner: true };
            keep!(session, cluster.member_add, call, request);
        }
        Call::MemberRemove => {
            keep!(session, cluster.member_remove, call, MemberRemoveRequest { id: 7 });
        }
        Call::MemberUpdate(url) => {
            let request = MemberUpdateRequest { id: 7, peer_ur_ls: vec![(*url).into()] };
            keep!(session, cluster.member_update, call, request);
        }
        Call::MemberPromote => {
            keep!(session, cluster.member_promote, call, MemberPromoteRequest { id: 7 });
        }
        other => panic!("{other:?} is not about members"),
    }
}

pub(super) async fn about_maintenance(
    session: &mut Session,
    mut maintenance: MaintenanceClient<TokenChannel>,
    call: Call,
) {
    match &call {
        Call::Alarms => keep!(session, maintenance.alarm, call, AlarmRequest::default()),
        Call::Status => {
            let response = maintenance.status(StatusRequest {}).await;
            let refused = response.err().map(|status| (status.code(), status.message().to_owned()));
            session.note(format!("{call:?}\n      => {refused:?}"));
        }
        Call::Disarm => {
            let action = AlarmAction::Deactivate as i32;
            keep!(session, maintenance.alarm, call, AlarmRequest { action, ..Default::default() });
        }
        Call::MoveLeader => {
            let request = MoveLeaderRequest { target_id: 7 };
            keep!(session, maintenance.move_leader, call, request);
        }
        Call::Downgrade => {
            let request = DowngradeRequest { action: 0, version: "3.5".into() };
            keep!(session, maintenance.downgrade, call, request);
        }
        Call::Hash => keep!(session, maintenance.hash, call, HashRequest {}),
        Call::Snapshot => {
            let first = first(maintenance.snapshot(SnapshotRequest {}).await).await;
            session.note(format!("{call:?}\n      => {:?}", first.map(drop)));
        }
        Call::Defragment => keep!(session, maintenance.defragment, call, DefragmentRequest {}),
        Call::HashKv => {
            let response = maintenance.hash_kv(HashKvRequest { revision: 0 }).await;
            session.keep(&call, response);
        }
        other => panic!("{other:?} belongs to another service"),
    }
}
