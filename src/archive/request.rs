//! Asks the active agent for a snapshot. The request is an object in the store, so it needs neither
//! the cluster's credentials nor a key.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::names::{Heartbeat, REQUEST, SnapshotName, TimelineId};
use super::store::Store;
use super::{ArchiveError, catalog};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A failure counts once this many heartbeats have followed the request; earlier ones may report a
/// failure from before it.
const HEARTBEATS: u64 = 3;
/// The beginning of the failure that an agent reports when it cannot delete a request.
const UNDELETED: &str = "the snapshot is saved, but the store does not delete the request";

/// Waits until the agent has stored a new snapshot, and returns it. Gives up if the heartbeat stays
/// the same for `timeout`; the next agent then takes the snapshot.
pub async fn snapshot(
    store: &Store,
    timeout: Duration,
) -> Result<(TimelineId, SnapshotName), ArchiveError> {
    store.check().await?;
    let first = running(store).await?;
    let before = snapshots(store).await?;
    let id = format!("{:016x}", fastrand::u64(..));
    store.put_as_owner(REQUEST, format!("{id}\n").into()).await?;
    let mut last = (first.count, Instant::now());
    while store.get(REQUEST).await?.is_some() {
        let Heartbeat { agent, count, snapshot_failure, .. } = running(store).await?;
        if count != last.0 {
            last = (count, Instant::now());
        } else if last.1.elapsed() >= timeout {
            return Err(failure(&format!("the agent {agent:?} was silent for {timeout:?}")));
        }
        if let Some(served) = snapshot_failure.strip_prefix(UNDELETED) {
            if served.contains(&id) {
                break;
            }
        } else if count >= first.count.saturating_add(HEARTBEATS) && !snapshot_failure.is_empty() {
            return Err(failure(&format!(
                "the agent {agent:?} is still retrying: {snapshot_failure}"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
    let mut after = snapshots(store).await?.into_iter();
    after
        .rfind(|snapshot| !before.contains(snapshot))
        .ok_or_else(|| failure("the request was deleted from the archive"))
}

/// The failure to delete a request that was served. Through the heartbeat it ends the wait of
/// [`snapshot`].
pub(super) fn undeleted(request: &[u8], error: &ArchiveError) -> ArchiveError {
    let id: String = String::from_utf8_lossy(request).trim().escape_debug().take(16).collect();
    ArchiveError::Unrestorable(format!("{UNDELETED} {id}: {error}"))
}

async fn running(store: &Store) -> Result<Heartbeat, ArchiveError> {
    match store.heartbeat().await?.filter(|heartbeat| !heartbeat.released) {
        None => Err(failure(
            "no agent is running; start `etcdctl archive run`, or save a file with `etcdctl snapshot save`",
        )),
        Some(heartbeat) if heartbeat.is_of_format_1() => {
            Err(failure(&format!("the agent {:?} is too old for it; upgrade it", heartbeat.agent)))
        }
        Some(heartbeat) => Ok(heartbeat),
    }
}

async fn snapshots(store: &Store) -> Result<Vec<(TimelineId, SnapshotName)>, ArchiveError> {
    let mut all = Vec::new();
    for id in catalog::timelines(store).await? {
        all.extend(catalog::snapshots(store, id).await?.iter().map(|it| (id, it.name)));
    }
    Ok(all)
}

fn failure(why: &str) -> ArchiveError {
    ArchiveError::Unrestorable(format!("no snapshot was taken: {why}"))
}
