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

/// Where a request is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Slot {
    /// The object [`REQUEST`], which is all that releases before 0.19.0 know.
    Single,
    Series,
}

impl Slot {
    fn for_agent(store: &Store, heartbeat: &Heartbeat) -> Self {
        if store.is_bucket() && heartbeat.supersedes.is_some() {
            Self::Series
        } else {
            Self::Single
        }
    }

    /// The ID of the request that waits here.
    async fn read(self, store: &Store) -> Result<Option<String>, ArchiveError> {
        Ok(match self {
            Self::Single => {
                store.get(REQUEST).await?.map(|id| String::from_utf8_lossy(&id).into_owned())
            }
            Self::Series if store.is_bucket() => {
                let read = store.requests.read::<Option<String>>(store).await;
                catalog::unless_damaged(read, &mut Vec::new())?.flatten()
            }
            Self::Series => None,
        })
    }

    async fn write(self, store: &Store, id: Option<&str>) -> Result<(), ArchiveError> {
        match (self, id) {
            (Self::Single, Some(id)) => store.put_as_owner(REQUEST, format!("{id}\n").into()).await,
            (Self::Single, None) => store.delete(&[REQUEST.to_owned()]).await,
            (Self::Series, _) => store.requests.write(store, &id).await,
        }
    }
}

#[derive(PartialEq, Eq)]
pub(super) struct Request {
    slot: Slot,
    id: String,
}

impl Request {
    pub(super) async fn all(store: &Store) -> Result<Vec<Self>, ArchiveError> {
        let mut all = Vec::new();
        for slot in [Slot::Series, Slot::Single] {
            all.extend(slot.read(store).await?.map(|id| Self { slot, id }));
        }
        Ok(all)
    }

    /// Deletes a request that was served. Through the heartbeat a failure ends the wait of
    /// [`snapshot`] too.
    pub(super) async fn delete(&self, store: &Store) -> Result<(), ArchiveError> {
        self.slot.write(store, None).await.map_err(|error| {
            let id: String = self.id.trim().escape_debug().take(16).collect();
            ArchiveError::Unrestorable(format!("{UNDELETED} {id}: {error}"))
        })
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
    let mut slot = Slot::for_agent(store, &first);
    slot.write(store, Some(&id)).await?;
    let mut last = (first.count, Instant::now());
    while slot.read(store).await?.is_some() {
        let heartbeat = running(store).await?;
        // An agent of an earlier release may take over meanwhile.
        if slot == Slot::Series && Slot::for_agent(store, &heartbeat) == Slot::Single {
            slot = Slot::Single;
            slot.write(store, Some(&id)).await?;
        }
        let Heartbeat { agent, count, snapshot_failure, .. } = heartbeat;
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
        Some(heartbeat) if heartbeat.is_of_format_1() => Err(failure(&format!(
            "the agent {:?} is too old to take snapshots on request; upgrade the agent",
            heartbeat.agent
        ))),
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
