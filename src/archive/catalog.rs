//! What an archive holds, as the names of its objects show it.

use futures::{StreamExt, TryStreamExt, stream};

use super::ArchiveError;
use super::names::{Folder, Heartbeat, SegmentName, SnapshotName, Time, TimelineId};
use super::store::Store;

/// Number of folders that are listed concurrently.
const CONCURRENT_LISTINGS: usize = 16;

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
    /// How far the heartbeat says that this timeline was written.
    pub written: Option<Position>,
}

#[derive(Clone, Debug)]
pub struct Catalog {
    /// Oldest first.
    pub timelines: Vec<Timeline>,
    pub heartbeat: Option<Heartbeat>,
    /// Why the heartbeat is unreadable. Restores work without it.
    pub heartbeat_damage: Option<String>,
}

impl Catalog {
    /// Lists the whole archive. An agent may write to it meanwhile.
    pub async fn read(store: &Store) -> Result<Self, ArchiveError> {
        store.check().await?;
        // Read the heartbeat first, so that the listing includes every object that the heartbeat
        // covers.
        let (heartbeat, heartbeat_damage) = heartbeat(store).await?;
        let active = heartbeat.as_ref().and_then(written);
        let mut ids = timelines(store).await?;
        ids.extend(active.map(|(id, _)| id));
        ids.sort();
        ids.dedup();
        let mut timelines = Vec::new();
        for id in ids {
            let written = active.filter(|(active, _)| *active == id).map(|(_, written)| written);
            let snapshots = snapshots(store, id).await?;
            let segments = all_segments(store, id).await?;
            if !snapshots.is_empty() || !segments.is_empty() || written.is_some() {
                timelines.push(Timeline { id, snapshots, segments, written });
            }
        }
        Ok(Self { timelines, heartbeat, heartbeat_damage })
    }
}

impl Timeline {
    /// The total size of the timeline's objects.
    pub fn bytes(&self) -> u64 {
        let snapshots = self.snapshots.iter().map(|snapshot| snapshot.bytes);
        snapshots.chain(self.segments.iter().map(|segment| segment.bytes)).sum()
    }
}

/// The heartbeat, or why it is unreadable.
pub(super) async fn heartbeat(
    store: &Store,
) -> Result<(Option<Heartbeat>, Option<String>), ArchiveError> {
    match store.heartbeat().await {
        Err(error @ ArchiveError::Damaged { .. }) => Ok((None, Some(error.to_string()))),
        heartbeat => Ok((heartbeat?, None)),
    }
}

/// The timeline of a heartbeat, and how far it was written.
pub(super) fn written(heartbeat: &Heartbeat) -> Option<(TimelineId, Position)> {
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
    let mut snapshots = list(store, &timeline.snapshots(), SnapshotName::parse).await?;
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

/// The segments in a folder, by sequence number.
pub(super) async fn segments(
    store: &Store,
    timeline: TimelineId,
    folder: Folder,
) -> Result<Vec<Listed<SegmentName>>, ArchiveError> {
    let path = folder.path(timeline);
    let parse = |name: &str| SegmentName::parse(folder, name);
    let mut segments = list(store, &path, parse).await?;
    let Some(last) = segments.last().map(|segment| segment.name.sequence) else {
        return Ok(segments);
    };
    // A listing is not atomic: it may show a new object and miss the one written just before.
    if !segments
        .is_sorted_by(|one, next| one.name.sequence.checked_add(1) == Some(next.name.sequence))
    {
        segments = list(store, &path, parse).await?;
        segments.retain(|segment| segment.name.sequence <= last);
    }
    Ok(segments)
}

async fn all_segments(
    store: &Store,
    timeline: TimelineId,
) -> Result<Vec<Listed<SegmentName>>, ArchiveError> {
    let listings = stream::iter(folders(store, timeline).await?)
        .map(|folder| segments(store, timeline, folder))
        .buffered(CONCURRENT_LISTINGS);
    let mut all: Vec<Listed<SegmentName>> = listings.try_concat().await?;
    all.sort_unstable_by_key(|segment| (segment.name.folder.run, segment.name.sequence));
    Ok(all)
}

/// The objects in a folder whose names `parse` accepts.
async fn list<N>(
    store: &Store,
    folder: &str,
    parse: impl Fn(&str) -> Option<N>,
) -> Result<Vec<Listed<N>>, ArchiveError> {
    let objects = store.objects(folder).await?.into_iter();
    Ok(objects.filter_map(|(name, bytes)| Some(Listed { name: parse(&name)?, bytes })).collect())
}
