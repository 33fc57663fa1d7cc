//! What the old cluster is asked.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::fs::File;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status, Streaming};

use super::journal::Journal;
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

/// The member ID of the alarm that stops the writes of the old cluster. No member has it, so that operators do not take
/// the alarm for a sign of damage.
pub const TAKEOVER: u64 = u64::from_be_bytes(*b"takeover");
/// How many leases are asked for at a time.
const TOGETHER: usize = 64;
/// Pause before a broken watch is opened again.
const PAUSE: Duration = Duration::from_millis(200);

/// Where a member of the old cluster stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Standing {
    pub(super) revision: i64,
    /// Whether the cluster accepts no more writes, because another one takes over.
    pub(super) is_frozen: bool,
}

/// The cluster that is followed.
#[derive(Clone)]
pub(super) struct OldCluster {
    pub(super) client: Client,
}

/// Lets a cluster refuse all writes, so that those who follow it take over. Tells its last revision.
///
/// The Go etcd knows no other way than the alarm CORRUPT: it goes on to answer reads and watches then, and lets no lease
/// run out.
///
/// # Errors
/// The cluster refuses or cannot be reached.
pub async fn freeze(client: &Client) -> Result<i64, BackupError> {
    let (action, alarm) = (AlarmAction::Activate.into(), AlarmType::Corrupt.into());
    let request = AlarmRequest { action, member_id: TAKEOVER, alarm };
    answered("stop the writes", client.maintenance().alarm(request).await)?;
    newest_revision(client).await
}

/// The newest revision of the whole cluster: the member that is asked first catches up with everything accepted.
async fn newest_revision(client: &Client) -> Result<i64, BackupError> {
    let request = RangeRequest { key: UNBOUNDED.into(), ..RangeRequest::default() };
    let answer = answered("ask for the last revision", client.kv().range(request).await)?;
    Ok(answer.header.map_or(0, |header| header.revision))
}

/// Whether the alarms in a status say that another cluster takes over.
///
/// # Errors
/// A member has found its data corrupt: what is read here may be that data.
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

fn answered<T>(what: &'static str, answer: Result<Response<T>, Status>) -> Result<T, BackupError> {
    let failed = |status| BackupError::Ask { what, status: Box::new(status) };
    answer.map(Response::into_inner).map_err(failed)
}

impl OldCluster {
    /// Where it stands. Until it is frozen that comes from one member's memory and costs the cluster nothing.
    pub(super) async fn standing(&self) -> Result<Standing, BackupError> {
        let answer = self.client.maintenance().status(StatusRequest {}).await;
        let found = answered("ask for the status", answer)?;
        if is_frozen(&found.errors)? {
            // The revision is older than the alarm beside it, and the next status may be that of a member that lags
            // behind: writes would be missing.
            let revision = newest_revision(&self.client).await?;
            return Ok(Standing { revision, is_frozen: true });
        }
        let revision = found.header.map_or(0, |header| header.revision);
        Ok(Standing { revision, is_frozen: false })
    }

    /// Whether it is of a release that can serve API version 2.
    pub(super) async fn may_serve_v2(&self) -> Result<bool, BackupError> {
        let response = self.client.maintenance().status(StatusRequest {}).await;
        let version = answered("ask for the status", response)?.version;
        Ok(Minor::read(&version) < Minor::read("3.6"))
    }

    /// The Raft term and index of one member.
    pub(super) async fn term_and_index(&self) -> Result<(u64, u64), BackupError> {
        let response = self.client.maintenance().status(StatusRequest {}).await;
        let status = answered("ask for the status", response)?;
        Ok((status.raft_term, status.raft_index))
    }

    /// Writes a snapshot into a file.
    pub(super) async fn snapshot(
        &self,
        file: std::fs::File,
        told: impl FnMut(u64, u64),
    ) -> Result<u64, BackupError> {
        let answer = self.client.maintenance().snapshot(SnapshotRequest {}).await;
        let stream = answered("ask for a snapshot", answer)?;
        Ok(download(stream, File::from_std(file), told).await?)
    }

    /// The hash over its history up to a revision, with nothing that the compaction at `compacted` has dropped; `None` if
    /// it can give that only for a newer revision.
    pub(super) async fn hash(
        &self,
        revision: i64,
        compacted: i64,
    ) -> Result<Option<HashKvResponse>, BackupError> {
        let ask =
            async |revision| self.client.maintenance().hash_kv(HashKvRequest { revision }).await;
        // The very revision of a compaction is refused, or answered with the hash from before that compaction, unless
        // it is asked for as the newest.
        match ask(revision).await {
            Err(status) if status.code() == Code::OutOfRange => {}
            Ok(answer) if compacted > 0 && answer.get_ref().compact_revision < compacted => {}
            answer => return answered("ask for the hash", answer).map(Some),
        }
        let newest = answered("ask for the hash", ask(0).await)?;
        let is_same = newest.header.as_ref().is_some_and(|header| header.revision == revision);
        Ok(is_same.then_some(newest))
    }

    /// Whether authentication is enabled, and how many changes of users and roles there were.
    pub(super) async fn auth_state(&self) -> Result<(bool, u64), BackupError> {
        let answer = self.client.auth().auth_status(AuthStatusRequest {}).await;
        if answer.as_ref().is_err_and(|status| status.code() == Code::Unimplemented) {
            return Err(BackupError::TooOld);
        }
        let status = answered("ask for the state of authentication", answer)?;
        Ok((status.enabled, status.auth_revision))
    }

    /// All leases, with the time to live they were granted.
    pub(super) async fn leases(&self) -> Result<Vec<Lease>, BackupError> {
        let what = "ask for the leases";
        let all = answered(what, self.client.lease().lease_leases(LeaseLeasesRequest {}).await)?;
        let ask = |id| async move {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            let answer = self.client.lease().lease_time_to_live(request).await;
            let ttl = answered(what, answer)?.granted_ttl;
            Ok::<_, BackupError>((ttl > 0).then_some(Lease { id: LeaseId(id), ttl, remaining: 0 }))
        };
        let ids = all.leases.into_iter().map(|lease| lease.id);
        let asked = stream::iter(ids).map(ask).buffer_unordered(TOGETHER);
        let mut leases: Vec<Lease> =
            asked.try_filter_map(|lease| async move { Ok(lease) }).try_collect().await?;
        leases.sort_unstable_by_key(|lease| lease.id);
        Ok(leases)
    }

    /// The newest compaction, -1 for none.
    pub(super) async fn compacted(&self) -> Result<i64, BackupError> {
        let what = "ask for the compacted revision";
        let key = UNBOUNDED.into();
        let first = RangeRequest { key, revision: 1, serializable: true, ..Default::default() };
        match self.client.kv().range(first).await {
            Ok(_) => return Ok(-1),
            Err(status) if status.code() == Code::OutOfRange => {}
            Err(status) => return Err(BackupError::Ask { what, status: Box::new(status) }),
        }
        // A watch from there on is refused with the revision; ranges are refused without it.
        let failed = |status| BackupError::Ask { what, status: Box::new(status) };
        let (_requests, mut stream) = self.watch(UNBOUNDED, b"", 1).await.map_err(failed)?;
        loop {
            match stream.message().await.map_err(failed)? {
                Some(answer) if answer.compact_revision > 0 => return Ok(answer.compact_revision),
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
        // The channel is new and has room.
        let _ = requests.try_send(request);
        let stream = self.client.watch().watch(ReceiverStream::new(outgoing)).await?;
        Ok((requests, stream.into_inner()))
    }

    /// Keeps every change behind a revision in a journal; ends only when that is impossible.
    pub(super) async fn record(&self, mut read: i64, journal: &Journal) -> BackupError {
        loop {
            // A member that stops is no reason to begin again: another one, or itself later, goes on.
            if let Err(error) = self.record_stream(&mut read, journal).await {
                return error;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The same until the stream breaks.
    async fn record_stream(&self, read: &mut i64, journal: &Journal) -> Result<(), BackupError> {
        let Ok((_requests, mut stream)) = self.watch(UNBOUNDED, UNBOUNDED, *read + 1).await else {
            return Ok(());
        };
        while let Ok(Some(answer)) = stream.message().await {
            if answer.compact_revision > 0 {
                let compacted = answer.compact_revision;
                return Err(BackupError::Overtaken { compacted, read: *read });
            }
            if answer.canceled {
                let status = Box::new(Status::cancelled(answer.cancel_reason));
                return Err(BackupError::Ask { what: "watch the keys", status });
            }
            let last = answer.events.last().and_then(|event| event.kv.as_ref());
            if let Some(last) = last.map(|kv| kv.mod_revision) {
                journal.add(&answer).map_err(BackupError::Journal)?;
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
