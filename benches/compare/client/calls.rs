//! The gRPC methods that the benchmark calls, with their request and response types.

use std::marker::PhantomData;

use etcd::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DefragmentRequest, DefragmentResponse,
    DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseGrantResponse,
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseLeasesResponse,
    MemberAddRequest, MemberAddResponse, MemberRemoveRequest, MemberRemoveResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, SnapshotRequest, SnapshotResponse, StatusRequest,
    StatusResponse, TxnRequest, TxnResponse, WatchRequest, WatchResponse,
};
use etcd::proto::load::{ActivityRequest, ActivityResponse, UsageRequest, UsageResponse};

pub(crate) struct Call<Q, A> {
    pub(crate) path: &'static str,
    messages: PhantomData<fn(Q) -> A>,
}

/// A `RangeResponse` whose keys are skipped, which spares the client from decoding them.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct RangeCount {
    #[prost(uint64, tag = "4")]
    pub(crate) count: u64,
}

const fn at<Q, A>(path: &'static str) -> Call<Q, A> {
    Call { path, messages: PhantomData }
}

pub(crate) const PUT: Call<PutRequest, PutResponse> = at("/etcdserverpb.KV/Put");
pub(crate) const RANGE: Call<RangeRequest, RangeResponse> = at("/etcdserverpb.KV/Range");
pub(crate) const COUNT: Call<RangeRequest, RangeCount> = at("/etcdserverpb.KV/Range");
pub(crate) const DELETE_RANGE: Call<DeleteRangeRequest, DeleteRangeResponse> =
    at("/etcdserverpb.KV/DeleteRange");
pub(crate) const TXN: Call<TxnRequest, TxnResponse> = at("/etcdserverpb.KV/Txn");
pub(crate) const COMPACT: Call<CompactionRequest, CompactionResponse> =
    at("/etcdserverpb.KV/Compact");
pub(crate) const WATCH: Call<WatchRequest, WatchResponse> = at("/etcdserverpb.Watch/Watch");
pub(crate) const GRANT: Call<LeaseGrantRequest, LeaseGrantResponse> =
    at("/etcdserverpb.Lease/LeaseGrant");
pub(crate) const KEEP_ALIVE: Call<LeaseKeepAliveRequest, LeaseKeepAliveResponse> =
    at("/etcdserverpb.Lease/LeaseKeepAlive");
pub(crate) const LEASES: Call<LeaseLeasesRequest, LeaseLeasesResponse> =
    at("/etcdserverpb.Lease/LeaseLeases");
pub(crate) const MEMBER_ADD: Call<MemberAddRequest, MemberAddResponse> =
    at("/etcdserverpb.Cluster/MemberAdd");
pub(crate) const MEMBER_REMOVE: Call<MemberRemoveRequest, MemberRemoveResponse> =
    at("/etcdserverpb.Cluster/MemberRemove");
pub(crate) const DEFRAGMENT: Call<DefragmentRequest, DefragmentResponse> =
    at("/etcdserverpb.Maintenance/Defragment");
pub(crate) const SNAPSHOT: Call<SnapshotRequest, SnapshotResponse> =
    at("/etcdserverpb.Maintenance/Snapshot");
pub(crate) const USAGE: Call<UsageRequest, UsageResponse> = at("/load.Load/Usage");
pub(crate) const ACTIVITY: Call<ActivityRequest, ActivityResponse> = at("/load.Load/Activity");
pub(crate) const STATUS: Call<StatusRequest, StatusResponse> =
    at("/etcdserverpb.Maintenance/Status");
