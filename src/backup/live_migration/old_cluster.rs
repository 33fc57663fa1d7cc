//! The RPCs that a live migration sends to the old cluster.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::fs::File;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status, Streaming};

use super::spool::Spool;
use crate::backup::download::download;
use crate::backup::error::BackupError;
use crate::client::Client;
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{
    AlarmRequest, AlarmType, AuthStatusRequest, HashKvRequest, HashKvResponse, LeaseLeasesRequest,
    LeaseTimeToLiveRequest, RangeRequest, SnapshotRequest, StatusRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use crate::state::lease::Lease;
use crate::types::ids::LeaseId;
use crate::types::range::UNBOUNDED;
use crate::types::version::Minor;

/// The member ID of the alarm that stops the writes of the old cluster. No member has it, so that
/// operators do not take the alarm for a sign of damage.
pub const TAKEOVER: u64 = u64::from_be_bytes(*b"takeover");
/// Maximum number of concurrent `LeaseTimeToLive` requests.
const CONCURRENT_REQUESTS: usize = 64;
/// Pause before a broken watch is opened again.
const PAUSE: Duration = Duration::from_millis(200);

/// The old cluster's newest revision, and whether it is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterStatus {
    pub(super) revision: i64,
    pub(super) is_frozen: bool,
}

/// A client of the cluster that is being migrated.
#[derive(Clone)]
pub(super) struct OldCluster {
    pub(super) client: Client,
}

/// Makes a cluster refuse all writes, so that its followers can take over. Returns its last
/// revision.
///
/// The Go etcd's only means for this is the `CORRUPT` alarm, under which it still serves reads and
/// watches, and expires no leases.
pub async fn freeze(client: &Client) -> Result<i64, BackupError> {
    let (action, alarm) = (AlarmAction::Activate.into(), AlarmType::Corrupt.into());
    let request = AlarmRequest { action, member_id: TAKEOVER, alarm };
    into_body("stop the writes", client.maintenance().alarm(request).await)?;
    newest_revision(client).await
}

/// The cluster's newest revision, by a linearizable read.
async fn newest_revision(client: &Client) -> Result<i64, BackupError> {
    let request = RangeRequest { key: UNBOUNDED.into(), ..RangeRequest::default() };
    let response = into_body("get the last revision", client.kv().range(request).await)?;
    Ok(response.header.map_or(0, |header| header.revision))
}

/// Whether a status response shows the `CORRUPT` alarm by which a migration blocks writes. Fails on
/// a real `CORRUPT` alarm, because the data being copied may be the corrupt data.
fn is_frozen(errors: &[String]) -> Result<bool, BackupError> {
    let sign = format!("memberID:{TAKEOVER} ");
    let mut corrupt = errors.iter().filter(|error| error.contains("alarm:CORRUPT")).peekable();
    let is_any = corrupt.peek().is_some();
    if corrupt.all(|error| error.starts_with(&sign)) {
        Ok(is_any)
    } else {
        Err(BackupError::Corrupt)
    }
}

fn into_body<T>(
    what: &'static str,
    response: Result<Response<T>, Status>,
) -> Result<T, BackupError> {
    let failed = |status| BackupError::Rpc { what, status: Box::new(status) };
    response.map(Response::into_inner).map_err(failed)
}

impl OldCluster {
    /// Polls the old cluster's revision: from one member, or linearizably once writes are blocked.
    pub(super) async fn status(&self) -> Result<ClusterStatus, BackupError> {
        let response = self.client.maintenance().status(StatusRequest {}).await;
        let found = into_body("get the status", response)?;
        if is_frozen(&found.errors)? {
            // The status may carry a revision from before the alarm that blocked writes, or come
            // from a lagging member. Use a linearizable read, so that no write is missed.
            let revision = newest_revision(&self.client).await?;
            return Ok(ClusterStatus { revision, is_frozen: true });
        }
        let revision = found.header.map_or(0, |header| header.revision);
        Ok(ClusterStatus { revision, is_frozen: false })
    }

    /// Whether the old cluster's release (before 3.6) can serve the v2 API.
    pub(super) async fn may_serve_v2(&self) -> Result<bool, BackupError> {
        let response = self.client.maintenance().status(StatusRequest {}).await;
        let version = into_body("get the status", response)?.version;
        Ok(Minor::read(&version) < Minor::read("3.6"))
    }

    /// The Raft term and index of one member.
    pub(super) async fn term_and_index(&self) -> Result<(u64, u64), BackupError> {
        let response = self.client.maintenance().status(StatusRequest {}).await;
        let status = into_body("get the status", response)?;
        Ok((status.raft_term, status.raft_index))
    }

    /// Writes a snapshot into a file.
    pub(super) async fn snapshot(
        &self,
        file: std::fs::File,
        progress: impl FnMut(u64, u64),
    ) -> Result<u64, BackupError> {
        let response = self.client.maintenance().snapshot(SnapshotRequest {}).await;
        let stream = into_body("get a snapshot", response)?;
        Ok(download(stream, File::from_std(file), progress).await?)
    }

    /// The old cluster's `HashKV` up to `revision`, reflecting at least the compaction at
    /// `compacted`. `None` if it can only hash a newer revision.
    pub(super) async fn hash(
        &self,
        revision: i64,
        compacted: i64,
    ) -> Result<Option<HashKvResponse>, BackupError> {
        let fetch =
            async |revision| self.client.maintenance().hash_kv(HashKvRequest { revision }).await;
        // At exactly the compacted revision, etcd refuses `HashKV` or returns the hash from before
        // the compaction, unless revision 0 (newest) is requested.
        match fetch(revision).await {
            Err(status) if status.code() == Code::OutOfRange => {}
            Ok(response) if compacted > 0 && response.get_ref().compact_revision < compacted => {}
            response => return into_body("get the hash", response).map(Some),
        }
        let newest = into_body("get the hash", fetch(0).await)?;
        let is_same = newest.header.as_ref().is_some_and(|header| header.revision == revision);
        Ok(is_same.then_some(newest))
    }

    /// Whether authentication is enabled, and the auth revision.
    pub(super) async fn auth_state(&self) -> Result<(bool, u64), BackupError> {
        let response = self.client.auth().auth_status(AuthStatusRequest {}).await;
        if response.as_ref().is_err_and(|status| status.code() == Code::Unimplemented) {
            return Err(BackupError::TooOld);
        }
        let status = into_body("get the state of authentication", response)?;
        Ok((status.enabled, status.auth_revision))
    }

    /// All leases, with the time to live they were granted.
    pub(super) async fn leases(&self) -> Result<Vec<Lease>, BackupError> {
        let what = "get the leases";
        let all = into_body(what, self.client.lease().lease_leases(LeaseLeasesRequest {}).await)?;
        let fetch = |id| async move {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            let response = self.client.lease().lease_time_to_live(request).await;
            let ttl = into_body(what, response)?.granted_ttl;
            Ok::<_, BackupError>((ttl > 0).then_some(Lease { id: LeaseId(id), ttl, remaining: 0 }))
        };
        let ids = all.leases.into_iter().map(|lease| lease.id);
        let fetched = stream::iter(ids).map(fetch).buffer_unordered(CONCURRENT_REQUESTS);
        let mut leases: Vec<Lease> =
            fetched.try_filter_map(|lease| async move { Ok(lease) }).try_collect().await?;
        leases.sort_unstable_by_key(|lease| lease.id);
        Ok(leases)
    }

    /// The old cluster's compacted revision; -1 for none.
    pub(super) async fn compacted(&self) -> Result<i64, BackupError> {
        let what = "get the compacted revision";
        let key = UNBOUNDED.into();
        let first = RangeRequest { key, revision: 1, serializable: true, ..Default::default() };
        match self.client.kv().range(first).await {
            Ok(_) => return Ok(-1),
            Err(status) if status.code() == Code::OutOfRange => {}
            Err(status) => return Err(BackupError::Rpc { what, status: Box::new(status) }),
        }
        // A range's error omits the compacted revision, but a watch from revision 1 reports it.
        let failed = |status| BackupError::Rpc { what, status: Box::new(status) };
        let (_requests, mut stream) = self.watch(UNBOUNDED, b"", 1).await.map_err(failed)?;
        loop {
            match stream.message().await.map_err(failed)? {
                Some(response) if response.compact_revision > 0 => {
                    return Ok(response.compact_revision);
                }
                Some(_) => {}
                None => return Err(failed(Status::unavailable("the watch ended"))),
            }
        }
    }

    /// Opens a watch, which lasts as long as the sender is kept.
    async fn watch(
        &self,
        key: &'static [u8],
        range_end: &'static [u8],
        start_revision: i64,
    ) -> Result<(mpsc::Sender<WatchRequest>, Streaming<WatchResponse>), Status> {
        let (key, range_end) = (key.into(), range_end.into());
        let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let (requests, outgoing) = mpsc::channel(1);
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // Queueing the watch request cannot fail, because the channel is new.
        let _ = requests.try_send(request);
        let stream = self.client.watch().watch(ReceiverStream::new(outgoing)).await?;
        Ok((requests, stream.into_inner()))
    }

    /// Watches all keys after revision `read` and spools the events. Returns only on an
    /// unrecoverable error.
    pub(super) async fn record(&self, mut read: i64, spool: &Spool) -> BackupError {
        loop {
            // If the member goes away, resume the watch on another member, or on the same one
            // later.
            if let Err(error) = self.record_stream(&mut read, spool).await {
                return error;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Spools the events of one watch stream until it breaks.
    async fn record_stream(&self, read: &mut i64, spool: &Spool) -> Result<(), BackupError> {
        let Ok((_requests, mut stream)) = self.watch(UNBOUNDED, UNBOUNDED, *read + 1).await else {
            return Ok(());
        };
        while let Ok(Some(response)) = stream.message().await {
            if response.compact_revision > 0 {
                let compacted = response.compact_revision;
                return Err(BackupError::Overtaken { compacted, read: *read });
            }
            if response.canceled {
                let status = Box::new(Status::cancelled(response.cancel_reason));
                return Err(BackupError::Rpc { what: "watch the keys", status });
            }
            let last = response.events.last().and_then(|event| event.kv.as_ref());
            if let Some(last) = last.map(|kv| kv.mod_revision) {
                spool.add(&response).map_err(BackupError::Spool)?;
                *read = last;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_no_sign_of_a_takeover_and_is_not_hidden_by_one() {
        let sign = format!("memberID:{TAKEOVER} alarm:CORRUPT ");
        let (full, damaged) = ("memberID:7 alarm:NOSPACE ", "memberID:7 alarm:CORRUPT ");
        for (alarms, expected) in [
            (&[full][..], Some(false)),
            (&[], Some(false)),
            (&[full, &*sign], Some(true)),
            (&[damaged], None),
            (&[&*sign, damaged], None),
            (&["alarm:CORRUPT "], None),
        ] {
            let alarms: Vec<String> = alarms.iter().map(ToString::to_string).collect();
            assert_eq!(is_frozen(&alarms).ok(), expected, "{alarms:?}");
        }
    }
}
