//! What an archive holds, as the names of its snapshots and segments show it.

use futures::{StreamExt, TryStreamExt, stream};

use super::ArchiveError;
use super::folder::Listing;
use super::names::{End, Folder, Heartbeat, SegmentName, SnapshotName, Time, TimelineId};
use super::store::Store;

/// Number of folders that are listed concurrently.
const CONCURRENT_LISTINGS: usize = 16;
/// Number of folders before a snapshot in which [`recent`] looks for the run that continues it.
const MAX_EARLIER_FOLDERS: usize = 16;

/// The name of an object, and its size in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed<N> {
    pub name: N,
    pub bytes: u64,
}

/// A revision and a time of one timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub revision: i64,
    pub time: Time,
}

#[derive(Clone, Debug)]
pub struct Timeline {
    pub id: TimelineId,
    /// Ordered by time.
    pub snapshots: Vec<Listed<SnapshotName>>,
    /// Ordered by run, then by sequence number.
    pub segments: Vec<Listed<SegmentName>>,
    /// How far the heartbeat, or else `end`, says that this timeline was written.
    pub written: Option<Position>,
    /// `written` is from an agent that had not stopped. In a copy of the archive it may then be
    /// ahead of the segments.
    pub is_live: bool,
    pub end: Option<End>,
}

#[derive(Clone, Debug)]
pub struct Catalog {
    /// Oldest first.
    pub timelines: Vec<Timeline>,
    pub heartbeat: Option<Heartbeat>,
    /// The objects that the listing could not read. Restores may work without them.
    pub damage: Vec<String>,
}

impl Catalog {
    /// Lists the whole archive. An agent may write to it meanwhile.
    pub async fn read(store: &Store) -> Result<Self, ArchiveError> {
        store.check().await?;
        // Read the heartbeat first, so that the listing includes every object that the heartbeat
        // covers.
        let mut damage = Vec::new();
        let heartbeat = unless_damaged(store.heartbeat().await, &mut damage)?;
        let active = heartbeat.as_ref().and_then(written);
        let is_running = heartbeat.as_ref().is_some_and(|heartbeat| !heartbeat.released);
        let mut ids = timelines(store).await?;
        ids.extend(active.map(|(id, _)| id));
        ids.sort();
        ids.dedup();
        let mut timelines = Vec::new();
        for id in ids {
            let end: Option<End> = unless_damaged(store.get_json(&id.end()).await, &mut damage)?;
            let reported = active.filter(|(active, _)| *active == id).map(|(_, written)| written);
            let ended = end.as_ref().map(|end| Position { revision: end.revision, time: end.time });
            let snapshots = snapshots(store, id).await?;
            let segments = segments(store, id, &folders(store, id).await?, &mut damage).await?;
            if !snapshots.is_empty() || !segments.is_empty() || reported.is_some() {
                let written = reported.max(ended);
                let is_live = is_running && reported.is_some();
                timelines.push(Timeline { id, snapshots, segments, written, is_live, end });
            }
        }
        Ok(Self { timelines, heartbeat, damage })
    }

    /// The timeline that was written last.
    pub fn current(&self) -> Option<&Timeline> {
        // If two agents began timelines at the same time, the one that continues need not have the
        // later name.
        self.timelines.iter().max_by_key(|timeline| (timeline.end.is_none(), timeline.last_write()))
    }

    /// Whether the cluster went on with another history than this timeline's.
    pub fn is_abandoned(&self, timeline: &Timeline) -> bool {
        if let Some(end) = &timeline.end {
            return end.abandoned;
        }
        // Agents of format 1 recorded no ends.
        let last = timeline.segments.iter().map(|segment| segment.name.last).max();
        self.timelines.iter().any(|later| {
            let first = later.snapshots.first().map(|snapshot| snapshot.name.revision);
            let went_back = first.is_some() && first < last;
            Some(later.id.began) > timeline.last_write()
                && later.id > timeline.id
                && (went_back || later.id.cluster != timeline.id.cluster)
        })
    }
}

impl Timeline {
    /// The total size of the timeline's snapshots and segments.
    pub fn bytes(&self) -> u64 {
        let snapshots = self.snapshots.iter().map(|snapshot| snapshot.bytes);
        snapshots.chain(self.segments.iter().map(|segment| segment.bytes)).sum()
    }

    pub fn is_encrypted(&self) -> bool {
        self.snapshots.iter().all(|snapshot| snapshot.name.is_encrypted)
            && self.segments.iter().all(|segment| segment.name.is_encrypted)
    }

    fn last_write(&self) -> Option<Time> {
        let times = self.segments.iter().map(|segment| segment.name.time);
        times.chain(self.written.map(|written| written.time)).max()
    }
}

/// Treats a damaged object as a missing one, and notes it in `damage`.
pub(super) fn unless_damaged<T>(
    read: Result<Option<T>, ArchiveError>,
    damage: &mut Vec<String>,
) -> Result<Option<T>, ArchiveError> {
    match read {
        Err(error @ ArchiveError::Damaged { .. }) => {
            damage.push(error.to_string());
            Ok(None)
        }
        read => read,
    }
}

/// The timeline that the heartbeat names.
pub(super) async fn active(store: &Store) -> Result<Option<(TimelineId, Position)>, ArchiveError> {
    Ok(unless_damaged(store.heartbeat().await, &mut Vec::new())?.as_ref().and_then(written))
}

/// The timeline of a heartbeat, and how far it was written.
fn written(heartbeat: &Heartbeat) -> Option<(TimelineId, Position)> {
    let position = Position { revision: heartbeat.revision, time: heartbeat.time };
    Some((TimelineId::parse(&heartbeat.timeline)?, position))
}

/// The timelines of an archive, oldest first.
pub(super) async fn timelines(store: &Store) -> Result<Vec<TimelineId>, ArchiveError> {
    Ok(store.folders("").await?.iter().filter_map(|name| TimelineId::parse(name)).collect())
}

/// The snapshots of a timeline, oldest first.
pub(super) async fn snapshots(
    store: &Store,
    timeline: TimelineId,
) -> Result<Vec<Listed<SnapshotName>>, ArchiveError> {
    let objects = store.objects(&timeline.snapshots()).await?.into_iter();
    let mut snapshots: Vec<_> = objects
        .filter_map(|(name, bytes)| Some(Listed { name: SnapshotName::parse(&name)?, bytes }))
        .collect();
    snapshots.sort_by_key(|snapshot| (snapshot.name.time, snapshot.name.revision));
    Ok(snapshots)
}

/// The folders of a timeline's segments, oldest first.
pub(super) async fn folders(
    store: &Store,
    timeline: TimelineId,
) -> Result<Vec<Folder>, ArchiveError> {
    let names = store.folders(&timeline.changes()).await?;
    Ok(names.iter().filter_map(|name| Folder::parse(name)).collect())
}

/// A timeline's newest snapshot, and the segments around and after it.
pub(super) async fn recent(
    store: &Store,
    id: TimelineId,
    written: Option<Position>,
) -> Result<Timeline, ArchiveError> {
    let snapshots: Vec<_> = snapshots(store, id).await?.pop().into_iter().collect();
    let mut folders = folders(store, id).await?;
    let time = snapshots.first().map_or(Time(i64::MAX), |it| it.name.time);
    let mut needed = folders.split_off(folders.partition_point(|folder| folder.began < time));
    // Runs may overlap, so any of the last ones may be the one that continues the snapshot.
    for folder in folders.iter().rev().take(MAX_EARLIER_FOLDERS).filter(|_| !snapshots.is_empty()) {
        let is_of_run = |other: &&Folder| other.run == folder.run && other.began < time;
        needed.extend((needed.iter().filter(is_of_run).count() < 2).then_some(*folder));
    }
    let segments = segments(store, id, &needed, &mut Vec::new()).await?;
    Ok(Timeline { id, snapshots, segments, written, is_live: false, end: None })
}

/// The segments in `folders`, ordered by run, then by sequence number.
async fn segments(
    store: &Store,
    timeline: TimelineId,
    folders: &[Folder],
    damage: &mut Vec<String>,
) -> Result<Vec<Listed<SegmentName>>, ArchiveError> {
    let mut listings = stream::iter(folders.to_vec())
        .map(|folder| Listing::read(store, timeline, folder))
        .buffered(CONCURRENT_LISTINGS);
    let mut all = Vec::new();
    while let Some(listing) = listings.try_next().await? {
        all.extend(listing.segments());
        damage.extend(listing.damage);
    }
    all.sort_unstable_by_key(|segment| (segment.name.folder.run, segment.name.sequence));
    Ok(all)
}
