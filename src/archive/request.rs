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
/// Do not reword: other releases match this text in the stored heartbeat.
const UNDELETED: &str = "the snapshot is saved, but the store does not delete the request";

#[derive(PartialEq, Eq)]
pub(super) struct Request {
    id: String,
}

impl Request {
    /// The request that waits: in a directory it is the object [`REQUEST`], and in a bucket a series.
    pub(super) async fn read(store: &Store) -> Result<Option<Self>, ArchiveError> {
        let id = if store.is_bucket() {
            let read = store.requests.read::<Option<String>>(store).await;
            catalog::unless_damaged(read, &mut Vec::new())?.flatten()
        } else {
            store.get(REQUEST).await?.map(|id| String::from_utf8_lossy(&id).into_owned())
        };
        Ok(id.map(|id| Self { id }))
    }

    /// Deletes a request that was served. Through the heartbeat a failure ends the wait of
    /// [`snapshot`] too.
    pub(super) async fn delete(&self, store: &Store) -> Result<(), ArchiveError> {
        write(store, None).await.map_err(|error| {
            let id: String = self.id.trim().escape_debug().take(16).collect();
            ArchiveError::Unrestorable(format!("{UNDELETED} {id}: {error}"))
        })
    }
}

async fn write(store: &Store, id: Option<&str>) -> Result<(), ArchiveError> {
    match id {
        _ if store.is_bucket() => store.requests.write(store, &id).await,
        Some(id) => store.put_as_owner(REQUEST, format!("{id}\n").into()).await,
        None => store.delete(&[REQUEST.to_owned()]).await,
    }
}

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
    write(store, Some(&id)).await?;
    let mut last = (first.count, Instant::now());
    while Request::read(store).await?.is_some() {
        let Heartbeat { agent, count, snapshot_failure, .. } = running(store).await?;
        if count != last.0 {
            last = (count, Instant::now());
        } else if last.1.elapsed() >= timeout {
            return Err(failure(&format!("the agent {agent:?} did not respond for {timeout:?}")));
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
        .ok_or_else(|| failure("the snapshot request was deleted from the archive"))
}

async fn running(store: &Store) -> Result<Heartbeat, ArchiveError> {
    match store.heartbeat().await?.filter(|heartbeat| !heartbeat.released) {
        None => Err(failure(
            "no agent is running; start `etcdctl archive run`, or save a file with `etcdctl snapshot save`",
        )),
        Some(heartbeat) => heartbeat.check_release().map(|()| heartbeat),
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

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::types::version::too_old;

    #[tokio::test]
    async fn an_agent_whose_heartbeat_has_no_expiry_is_too_old_for_a_request() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path().to_str().unwrap()).unwrap();
        store.create().await.unwrap();
        let old = Heartbeat { agent: "old".to_owned(), seen: 1, ..Heartbeat::default() };
        store.put_heartbeat(&old).await.unwrap();
        let refusal = snapshot(&store, Duration::ZERO).await.unwrap_err();
        assert_eq!(refusal.to_string(), too_old("the active agent \"old\""));
        assert!(refusal.is_refusal() && Request::read(&store).await.unwrap().is_none());
    }
}
