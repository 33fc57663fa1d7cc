//! Reads a running cluster, of this etcd or of the Go etcd, for a live migration or an archive.

use futures::{StreamExt, TryStreamExt, stream};
use tonic::metadata::MetadataValue;
use tonic::{Code, IntoRequest, Response, Status};

use crate::download::download_to_scratch;
use crate::error::SnapshotError;
use crate::export::WITHOUT_KEYS;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::ids::LeaseId;
use etcd_base::types::range::UNBOUNDED;
use etcd_net::client::Client;
use etcd_net::client::watch::Watch;
use etcd_proto::etcdserverpb::{
    AuthStatusRequest, AuthUserListRequest, HashKvRequest, HashKvResponse, LeaseLeasesRequest,
    LeaseTimeToLiveRequest, RangeRequest, ResponseHeader, SnapshotRequest, WatchCreateRequest,
};
use etcd_proto::internal::AllLimits;
use etcd_proto::load::LimitListRequest;
use etcd_state::lease::Lease;
use etcd_storage::scratch::ScratchFile;

/// Maximum number of concurrent `LeaseTimeToLive` requests.
const CONCURRENT_REQUESTS: usize = 64;

#[derive(Clone)]
pub struct Cluster {
    pub client: Client,
}

pub fn into_body<T>(
    what: &'static str,
    response: Result<Response<T>, Status>,
) -> Result<T, SnapshotError> {
    let failed = |status| SnapshotError::Rpc { what, status: Box::new(status) };
    response.map(Response::into_inner).map_err(failed)
}

impl Cluster {
    /// The cluster's ID, term and newest revision, by a linearizable read.
    pub async fn header(&self) -> Result<ResponseHeader, SnapshotError> {
        let request = RangeRequest { key: UNBOUNDED.into(), ..RangeRequest::default() };
        let response = into_body("get the last revision", self.client.kv().range(request).await)?;
        Ok(response.header.unwrap_or_default())
    }

    /// Writes a snapshot into a file.
    pub async fn snapshot(
        &self,
        file: &ScratchFile,
        progress: impl FnMut(u64, u64),
    ) -> Result<u64, SnapshotError> {
        let response = self.client.maintenance().snapshot(SnapshotRequest {}).await;
        let stream = into_body("get a snapshot", response)?;
        Ok(download_to_scratch(stream, file, progress).await?)
    }

    /// Writes a snapshot without the bucket `key` into a file. The Go etcd sends a whole one.
    pub async fn snapshot_without_keys(&self, file: &ScratchFile) -> Result<u64, SnapshotError> {
        let mut request = SnapshotRequest {}.into_request();
        request.metadata_mut().insert(WITHOUT_KEYS, MetadataValue::from_static("true"));
        let stream = into_body("get the users", self.client.maintenance().snapshot(request).await)?;
        Ok(download_to_scratch(stream, file, |_, _| {}).await?)
    }

    /// Whether authentication is enabled, and the auth revision.
    pub async fn auth_state(&self) -> Result<(bool, u64), SnapshotError> {
        let response = self.client.auth().auth_status(AuthStatusRequest {}).await;
        if response.as_ref().is_err_and(|status| status.code() == Code::Unimplemented) {
            return Err(SnapshotError::TooOld);
        }
        let status = into_body("get the state of authentication", response)?;
        Ok((status.enabled, status.auth_revision))
    }

    /// All limits; `None` if the server has no such method, or does not allow it to this client.
    pub async fn limits(&self) -> Result<Option<AllLimits>, SnapshotError> {
        let response = self.client.load().limit_list(LimitListRequest {}).await;
        let code = response.as_ref().err().map(Status::code);
        if matches!(code, Some(Code::Unimplemented | Code::PermissionDenied)) {
            return Ok(None);
        }
        let all = into_body("get the limits", response)?.limits;
        Ok(Some(AllLimits { limits: all.into_iter().filter_map(|one| one.limit).collect() }))
    }

    /// Fails if authentication is enabled and the client lacks the role root.
    pub async fn check_is_root(&self) -> Result<(), SnapshotError> {
        into_body("get the users", self.client.auth().user_list(AuthUserListRequest {}).await)
            .map(drop)
    }

    /// `HashKV` of the newest revision, which the header names.
    pub async fn newest_hash(&self) -> Result<HashKvResponse, SnapshotError> {
        into_body(
            "get the hash",
            self.client.maintenance().hash_kv(HashKvRequest { revision: 0 }).await,
        )
    }

    /// All leases, with the time to live they were granted.
    pub async fn leases(&self) -> Result<Vec<Lease>, SnapshotError> {
        self.granted(self.lease_ids().await?.1).await
    }

    /// The cluster's revision, and the IDs of all leases.
    pub async fn lease_ids(&self) -> Result<(i64, Vec<i64>), SnapshotError> {
        let response = self.client.lease().lease_leases(LeaseLeasesRequest {}).await;
        let all = into_body("get the leases", response)?;
        let revision = all.header.map_or(0, |header| header.revision);
        Ok((revision, all.leases.into_iter().map(|lease| lease.id).collect()))
    }

    /// Those of the leases `ids` that still exist, with the time to live they were granted.
    pub async fn granted(&self, ids: Vec<i64>) -> Result<Vec<Lease>, SnapshotError> {
        let fetch = |id| async move {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            let response = self.client.lease().lease_time_to_live(request).await;
            let ttl = into_body("get the leases", response)?.granted_ttl;
            Ok::<_, SnapshotError>((ttl > 0).then_some(Lease {
                id: LeaseId(id),
                ttl,
                remaining: 0,
            }))
        };
        let fetched = stream::iter(ids).map(fetch).buffer_unordered(CONCURRENT_REQUESTS);
        let mut leases: Vec<Lease> =
            fetched.try_filter_map(|lease| async move { Ok(lease) }).try_collect().await?;
        leases.sort_unstable_by_key(|lease| lease.id);
        Ok(leases)
    }

    /// The cluster's compacted revision; -1 for none.
    pub async fn compacted(&self) -> Result<i64, SnapshotError> {
        self.compacted_since(-1).await
    }

    /// Like [`Self::compacted`], with a single small read if it is still `known`.
    pub async fn compacted_since(&self, known: i64) -> Result<i64, SnapshotError> {
        let what = "get the compacted revision";
        let key = UNBOUNDED.into();
        let revision = known.max(1);
        let first = RangeRequest { key, revision, serializable: true, ..Default::default() };
        match self.client.kv().range(first).await {
            Ok(_) => return Ok(known),
            Err(status) if EtcdError::Compacted.is_in(status.message()) => {}
            Err(status) => return Err(SnapshotError::Rpc { what, status: Box::new(status) }),
        }
        // A range's error omits the compacted revision, but a watch from revision 1 reports it.
        let failed = |status| SnapshotError::Rpc { what, status: Box::new(status) };
        let key = UNBOUNDED.into();
        let create = WatchCreateRequest { key, start_revision: 1, ..Default::default() };
        let mut watch = Watch::open(&self.client, create).await.map_err(failed)?;
        loop {
            match watch.responses.message().await.map_err(failed)? {
                Some(response) if response.compact_revision > 0 => {
                    return Ok(response.compact_revision);
                }
                Some(response) if response.canceled => {
                    return Err(failed(Status::cancelled(response.cancel_reason)));
                }
                Some(_) => {}
                None => return Err(failed(Status::unavailable("the watch ended"))),
            }
        }
    }

    /// Watches all keys. With `fragment`, a large revision comes in several responses.
    pub async fn watch_all(&self, start_revision: i64, fragment: bool) -> Result<Watch, Status> {
        let key = UNBOUNDED.into();
        let range_end = UNBOUNDED.into();
        let create =
            WatchCreateRequest { key, range_end, start_revision, fragment, ..Default::default() };
        Watch::open(&self.client, create).await
    }
}
