//! Deletes old snapshots, and the segments that no remaining snapshot needs. The order of deletions
//! makes it safe to kill the process at any point.

use std::collections::HashMap;
use std::time::Duration;

use super::ArchiveError;
use super::attachments;
use super::catalog::{self, Catalog, Listed, Position, unless_damaged};
use super::folder::Listing;
use super::names::{End, Folder, SegmentName, SnapshotName, Time, TimelineId};
use super::store::Store;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Every point in time up to this age stays restorable.
    pub age: Duration,
    /// This many of the newest snapshots are kept with the changes after them, whatever their age.
    pub count: usize,
}

impl Retention {
    /// The oldest time that must stay restorable.
    fn cutoff(self, now: Time) -> Time {
        Time(now.0.saturating_sub(i64::try_from(self.age.as_millis()).unwrap_or(i64::MAX)))
    }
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
    End(TimelineId),
}

/// Deletes old snapshots and changes, and all of the timeline `discarded`; with `is_dry`, only
/// counts them.
pub async fn prune(
    store: &Store,
    retention: Retention,
    discarded: Option<TimelineId>,
    now: Time,
    is_dry: bool,
) -> Result<Pruned, ArchiveError> {
    let mut pruned = Pruned::default();
    for deletion in plan(store, retention, discarded, now).await? {
        let objects: Vec<(String, u64)> = match deletion {
            Deletion::Snapshot(timeline, snapshot) => {
                pruned.snapshots += 1;
                vec![(snapshot.name.path(timeline), snapshot.bytes)]
            }
            Deletion::Folder(timeline, folder) => {
                let listing = Listing::read(store, timeline, folder).await?;
                pruned.segments += listing.segments().len();
                listing.objects
            }
            Deletion::End(timeline) => vec![(timeline.end(), 0)],
        };
        let (paths, sizes): (Vec<String>, Vec<u64>) = objects.into_iter().unzip();
        pruned.bytes += sizes.iter().sum::<u64>();
        if !is_dry {
            store.delete(&paths).await?;
        }
    }
    if !is_dry {
        attachments::prune(store, retention.cutoff(now), discarded).await?;
        store.remove_leftovers().await?;
    }
    Ok(pruned)
}

/// The timeline whose name begins with `prefix`, if the archive can do without it.
pub async fn discardable(store: &Store, prefix: &str) -> Result<TimelineId, ArchiveError> {
    let catalog = Catalog::read(store).await?;
    let named = catalog.named(Some(prefix))?;
    let current = catalog.current().filter(|current| !current.snapshots.is_empty());
    match named.first().zip(current) {
        Some((named, current)) if named.id != current.id && !named.is_live => Ok(named.id),
        _ => Err(ArchiveError::Unrestorable(format!(
            "the backups in timeline {prefix:?} were not deleted, because the archive has no \
             newer backup that can be restored yet"
        ))),
    }
}

/// What to delete, in order: a timeline's snapshots go before the changes that they need.
pub(super) async fn plan(
    store: &Store,
    retention: Retention,
    discarded: Option<TimelineId>,
    now: Time,
) -> Result<Vec<Deletion>, ArchiveError> {
    store.check().await?;
    let cutoff = retention.cutoff(now);
    // Even with a count of zero, the archive keeps a snapshot.
    let count = retention.count.max(1);
    let active = catalog::active(store).await?.map(|(id, _)| id);
    let mut timelines = Vec::new();
    for id in catalog::timelines(store).await? {
        timelines.push((id, catalog::snapshots(store, id).await?));
    }
    // The active timeline's snapshots are the newest, even if a clock was once ahead.
    let rank = |id: TimelineId, it: &Listed<SnapshotName>| (active == Some(id), it.name.time);
    let kept = timelines.iter().filter(|(id, _)| discarded != Some(*id));
    let mut ranks: Vec<_> = kept.flat_map(|(id, all)| all.iter().map(|it| rank(*id, it))).collect();
    ranks.sort_unstable();
    let counted_from = ranks.iter().rev().take(count).min().copied();
    let newest = timelines.last().map(|(id, _)| *id);
    let mut deletions = Vec::new();
    for (id, snapshots) in timelines {
        let folders = catalog::folders(store, id).await?;
        let mut damage = Vec::new();
        let end: Option<End> = unless_damaged(store.get_json(&id.end()).await, &mut damage)?;
        let is_abandoned = !damage.is_empty() || end.as_ref().is_some_and(|end| end.abandoned);
        let is_current = discarded != Some(id)
            && ([active, newest].contains(&Some(id))
                || snapshots.iter().any(|it| it.name.time > cutoff)
                || end.as_ref().is_some_and(|end| end.time > cutoff)
                || has_changes_after(store, id, &folders, cutoff).await?);
        let is_expired = |it: &Listed<SnapshotName>| it.name.time <= cutoff;
        let expired = snapshots.partition_point(is_expired).saturating_sub(is_current.into());
        let (deleted, kept) = snapshots.split_at(if discarded == Some(id) {
            snapshots.len()
        } else if is_abandoned {
            expired.min(snapshots.len().saturating_sub(count))
        } else {
            expired.min(snapshots.partition_point(|it| Some(rank(id, it)) < counted_from))
        });
        deletions.extend(deleted.iter().map(|snapshot| Deletion::Snapshot(id, *snapshot)));
        let is_gone = kept.is_empty() && !is_current;
        let folders = if is_gone {
            folders
        } else {
            folders_before(store, id, &folders, kept, cutoff).await?
        };
        deletions.extend(folders.into_iter().map(|folder| Deletion::Folder(id, folder)));
        deletions.extend((is_gone && (end.is_some() || is_abandoned)).then_some(Deletion::End(id)));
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
        let segments = Listing::read(store, timeline, folder).await?.segments();
        if segments.last().is_some_and(|last| last.name.time > time) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The folders from before `cutoff` that none of the snapshots `kept` needs.
async fn folders_before(
    store: &Store,
    timeline: TimelineId,
    folders: &[Folder],
    kept: &[Listed<SnapshotName>],
    cutoff: Time,
) -> Result<Vec<Folder>, ArchiveError> {
    let revision = kept.iter().map(|it| it.name.revision).min();
    // The timeline's first snapshot may still be uploading.
    let Some((revision, first)) = revision.zip(kept.first()) else { return Ok(Vec::new()) };
    let oldest = Position { revision, time: first.name.time.min(cutoff) };
    let mut unneeded = Vec::new();
    // For each run, whether its next folder is needed.
    let mut is_next_needed = HashMap::new();
    let mut has_earlier_changes = false;
    for folder in folders.iter().rev() {
        let mut is_needed = folder.began >= oldest.time;
        if !is_needed {
            let listing = Listing::read(store, timeline, *folder).await?;
            if listing.objects.is_empty() {
                continue;
            }
            let is_later = |it: &Listed<SegmentName>| {
                it.name.last > oldest.revision || it.name.time >= oldest.time
            };
            is_needed = listing.segments().last().is_some_and(is_later);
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
