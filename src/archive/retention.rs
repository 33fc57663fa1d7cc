//! Deletes old snapshots, and the segments that no remaining snapshot needs. The order of deletions
//! makes it safe to kill the process at any point.

use std::collections::HashMap;
use std::time::Duration;

use super::ArchiveError;
use super::catalog::{self, Listed, Position};
use super::names::{Folder, SnapshotName, Time, TimelineId};
use super::store::Store;

#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Every point in time up to this age stays restorable.
    pub age: Duration,
    /// This many of the newest snapshots are kept with the changes after them, whatever their age.
    pub count: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    pub snapshots: usize,
    pub segments: usize,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deletion {
    Snapshot(TimelineId, Listed<SnapshotName>),
    Folder(TimelineId, Folder),
}

/// Deletes old snapshots and changes; with `is_dry`, only counts them.
pub async fn prune(
    store: &Store,
    retention: Retention,
    now: Time,
    is_dry: bool,
) -> Result<Pruned, ArchiveError> {
    let mut pruned = Pruned::default();
    for deletion in plan(store, retention, now).await? {
        let objects: Vec<(String, u64)> = match deletion {
            Deletion::Snapshot(timeline, snapshot) => {
                pruned.snapshots += 1;
                vec![(snapshot.name.path(timeline), snapshot.bytes)]
            }
            Deletion::Folder(timeline, folder) => {
                let segments = catalog::segments(store, timeline, folder).await?;
                pruned.segments += segments.len();
                segments.iter().map(|it| (it.name.path(timeline), it.bytes)).collect()
            }
        };
        let (paths, sizes): (Vec<String>, Vec<u64>) = objects.into_iter().unzip();
        pruned.bytes += sizes.iter().sum::<u64>();
        if !is_dry {
            store.delete(&paths).await?;
        }
    }
    if !is_dry {
        store.remove_leftovers().await?;
    }
    Ok(pruned)
}

/// What to delete, in order: a timeline's snapshots go before the changes that they need.
pub(super) async fn plan(
    store: &Store,
    retention: Retention,
    now: Time,
) -> Result<Vec<Deletion>, ArchiveError> {
    store.check().await?;
    let age = i64::try_from(retention.age.as_millis()).unwrap_or(i64::MAX);
    let cutoff = Time(now.0.saturating_sub(age));
    let (heartbeat, _) = catalog::heartbeat(store).await?;
    let active = heartbeat.as_ref().and_then(catalog::written).map(|(id, _)| id);
    let mut timelines = Vec::new();
    for id in catalog::timelines(store).await? {
        timelines.push((id, catalog::snapshots(store, id).await?));
    }
    let mut times: Vec<Time> =
        timelines.iter().flat_map(|(_, all)| all.iter().map(|it| it.name.time)).collect();
    times.sort_unstable();
    // Even with a count of zero, the archive keeps a snapshot.
    let counted_from = times.iter().rev().take(retention.count.max(1)).min().copied();
    let newest = timelines.last().map(|(id, _)| *id);
    let mut deletions = Vec::new();
    for (id, snapshots) in timelines {
        let folders = catalog::folders(store, id).await?;
        let is_current = [active, newest].contains(&Some(id))
            || snapshots.iter().any(|it| it.name.time > cutoff)
            || has_changes_after(store, id, &folders, cutoff).await?;
        let is_expired = |it: &Listed<SnapshotName>| it.name.time <= cutoff;
        let expired = snapshots.partition_point(is_expired).saturating_sub(is_current.into());
        let uncounted = snapshots.partition_point(|it| Some(it.name.time) < counted_from);
        let (deleted, kept) = snapshots.split_at(expired.min(uncounted));
        deletions.extend(deleted.iter().map(|snapshot| Deletion::Snapshot(id, *snapshot)));
        let revision = kept.iter().map(|it| it.name.revision).min();
        let folders = match revision.zip(kept.first()) {
            Some((revision, oldest)) => {
                let oldest = Position { revision, time: oldest.name.time };
                folders_before(store, id, &folders, oldest).await?
            }
            // The timeline's first snapshot may still be uploading.
            None if is_current => Vec::new(),
            None => folders,
        };
        deletions.extend(folders.into_iter().map(|folder| Deletion::Folder(id, folder)));
    }
    Ok(deletions)
}

async fn has_changes_after(
    store: &Store,
    timeline: TimelineId,
    folders: &[Folder],
    time: Time,
) -> Result<bool, ArchiveError> {
    let last_of_run: HashMap<u64, Folder> = folders.iter().map(|it| (it.run, *it)).collect();
    for folder in last_of_run.into_values() {
        if folder.began > time {
            return Ok(true);
        }
        let segments = catalog::segments(store, timeline, folder).await?;
        if segments.last().is_some_and(|last| last.name.time > time) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The folders that can be deleted if no snapshot is older than `oldest`.
async fn folders_before(
    store: &Store,
    timeline: TimelineId,
    folders: &[Folder],
    oldest: Position,
) -> Result<Vec<Folder>, ArchiveError> {
    let mut unneeded = Vec::new();
    // For each run, whether its next folder is needed.
    let mut is_next_needed = HashMap::new();
    let mut has_earlier_changes = false;
    for folder in folders.iter().rev() {
        let mut is_needed = folder.began >= oldest.time;
        if !is_needed {
            let segments = catalog::segments(store, timeline, *folder).await?;
            let Some(last) = segments.last() else { continue };
            is_needed = last.name.last > oldest.revision || last.name.time >= oldest.time;
        }
        // The folder before a needed one proves that no segment is missing between them.
        let precedes_needed = is_next_needed.insert(folder.run, is_needed) == Some(true);
        // Keep the newest changes before the snapshot: an agent compares them with the cluster's
        // history.
        if !is_needed && has_earlier_changes && !precedes_needed {
            unneeded.push(*folder);
        }
        has_earlier_changes |= !is_needed;
    }
    unneeded.reverse();
    Ok(unneeded)
}
