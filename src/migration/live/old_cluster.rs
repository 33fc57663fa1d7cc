//! The RPCs that only a live migration sends to the old cluster.

use std::time::Duration;

use tonic::{Code, Status};

use super::FollowError;
use super::retry::is_transient;
use etcd_base::types::version::Minor;
use etcd_net::client::Client;
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::{
    AlarmRequest, AlarmType, HashKvRequest, HashKvResponse, StatusRequest,
};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::cluster::{Cluster, into_body};
use etcd_snapshot::schema::TAKEOVER;
use etcd_snapshot::spool::Spool;

/// Pause before a broken watch is opened again.
const PAUSE: Duration = Duration::from_millis(200);

/// The old cluster's newest revision, and whether it is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterStatus {
    pub(super) revision: i64,
    pub(super) is_frozen: bool,
}

/// Makes a cluster refuse all writes, so that its followers can take over. Returns its last
/// revision.
///
/// The Go etcd's only means for this is the `CORRUPT` alarm, under which it still serves reads and
/// watches, and expires no leases.
pub async fn freeze(client: &Client) -> Result<i64, FollowError> {
    let action = AlarmAction::Activate.into();
    let alarm = AlarmType::Corrupt.into();
    let request = AlarmRequest { action, member_id: TAKEOVER, alarm };
    into_body("stop the writes", client.maintenance().alarm(request).await)?;
    Ok(Cluster { client: client.clone() }.header().await?.revision)
}

/// Whether a status response shows the `CORRUPT` alarm by which a migration blocks writes. Fails on
/// a real `CORRUPT` alarm, because the data being copied may be the corrupt data.
fn is_frozen(errors: &[String]) -> Result<bool, FollowError> {
    let sign = format!("memberID:{TAKEOVER} ");
    let mut corrupt = errors.iter().filter(|error| error.contains("alarm:CORRUPT")).peekable();
    let is_any = corrupt.peek().is_some();
    if corrupt.all(|error| error.starts_with(&sign)) {
        Ok(is_any)
    } else {
        Err(FollowError::Corrupt)
    }
}

/// Polls the old cluster's revision: from one member, or linearizably once writes are blocked.
pub(super) async fn status(old: &Cluster) -> Result<ClusterStatus, FollowError> {
    let response = old.client.maintenance().status(StatusRequest {}).await;
    let found = into_body("get the status", response)?;
    if is_frozen(&found.errors)? {
        // The status may carry a revision from before the alarm that blocked writes, or come
        // from a lagging member. Use a linearizable read, so that no write is missed.
        let revision = old.header().await?.revision;
        return Ok(ClusterStatus { revision, is_frozen: true });
    }
    let revision = found.header.map_or(0, |header| header.revision);
    Ok(ClusterStatus { revision, is_frozen: false })
}

/// Whether the old cluster's release (before 3.6) can serve the v2 API.
pub(super) async fn may_serve_v2(old: &Cluster) -> Result<bool, SnapshotError> {
    let response = old.client.maintenance().status(StatusRequest {}).await;
    let version = into_body("get the status", response)?.version;
    Ok(Minor::read(&version) < Minor::read("3.6"))
}

/// The Raft term and index of one member.
pub(super) async fn term_and_index(old: &Cluster) -> Result<(u64, u64), SnapshotError> {
    let response = old.client.maintenance().status(StatusRequest {}).await;
    let status = into_body("get the status", response)?;
    Ok((status.raft_term, status.raft_index))
}

/// The old cluster's `HashKV` up to `revision`, reflecting at least the compaction at
/// `compacted`. `None` if it can only hash a newer revision.
pub(super) async fn hash(
    old: &Cluster,
    revision: i64,
    compacted: i64,
) -> Result<Option<HashKvResponse>, SnapshotError> {
    // At exactly the compacted revision, etcd refuses `HashKV` or returns the hash from before
    // the compaction, unless revision 0 (newest) is requested.
    match old.client.maintenance().hash_kv(HashKvRequest { revision }).await {
        Err(status) if status.code() == Code::OutOfRange => {}
        Ok(response) if compacted > 0 && response.get_ref().compact_revision < compacted => {}
        response => return into_body("get the hash", response).map(Some),
    }
    uncached_hash(old, revision, compacted).await
}

/// Like [`hash`], but never from etcd's cache. `None` unless `revision` is the newest one
/// of the member that responds.
pub(super) async fn uncached_hash(
    old: &Cluster,
    revision: i64,
    compacted: i64,
) -> Result<Option<HashKvResponse>, SnapshotError> {
    let newest = old.newest_hash().await?;
    let is_same = newest.header.as_ref().is_some_and(|header| header.revision == revision);
    let lags = compacted > 0 && newest.compact_revision < compacted;
    Ok((is_same && !lags).then_some(newest))
}

/// Watches all keys after revision `read` and spools the events. Returns only on an
/// unrecoverable error.
pub(super) async fn record(old: &Cluster, mut read: i64, spool: &Spool) -> FollowError {
    loop {
        // If the member goes away, resume the watch on another member, or on the same one
        // later.
        if let Err(error) = record_stream(old, &mut read, spool).await {
            return error;
        }
        old.client.move_on();
        tokio::time::sleep(PAUSE).await;
    }
}

/// Spools the events of one watch stream until it breaks.
async fn record_stream(old: &Cluster, read: &mut i64, spool: &Spool) -> Result<(), FollowError> {
    let Ok(mut watch) = old.watch_all(*read + 1, false).await else {
        return Ok(());
    };
    while let Ok(Some(response)) = watch.responses.message().await {
        if response.compact_revision > 0 {
            let compacted = response.compact_revision;
            return Err(FollowError::Overtaken { compacted, read: *read });
        }
        if response.canceled {
            let status = Box::new(Status::cancelled(response.cancel_reason));
            if is_transient(&status, &old.client) {
                break;
            }
            return Err(SnapshotError::Rpc { what: "watch the keys", status }.into());
        }
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        if let Some(last) = last.map(|kv| kv.mod_revision) {
            spool.add(&response).map_err(FollowError::Spool)?;
            *read = last;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_no_sign_of_a_takeover_and_is_not_hidden_by_one() {
        let sign = format!("memberID:{TAKEOVER} alarm:CORRUPT ");
        let full = "memberID:7 alarm:NOSPACE ";
        let damaged = "memberID:7 alarm:CORRUPT ";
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
