//! Merges the segments of a folder into one object. They are copied as they are, so a merge needs no
//! private key.

use std::collections::HashSet;

use super::ArchiveError;
use super::catalog::Listed;
use super::folder::{Listing, index};
use super::names::{Folder, MergedName, SegmentName, TimelineId};
use super::seal::seal;
use super::store::Store;
use etcd_snapshot::encryption::Recipients;

/// Fewer segments than this are not worth a merge.
const MIN_SEGMENTS: usize = 64;
/// A larger segment stays an object of its own, which bounds the memory of a merge.
const MAX_SEGMENT_BYTES: u64 = 16 << 20;

/// Writes a merged object for the segments of a folder that are in none yet. Returns the paths of
/// the segments that are now stored twice, and may be deleted.
pub(super) async fn merge(
    store: &Store,
    timeline: TimelineId,
    folder: Folder,
) -> Result<Vec<String>, ArchiveError> {
    let mut listing = Listing::read(store, timeline, folder).await?;
    let (_, mut new) = partition(&listing);
    new.retain(|segment| (1..=MAX_SEGMENT_BYTES).contains(&segment.bytes));
    if let Some(last) = new.last().filter(|_| new.len() >= MIN_SEGMENTS) {
        let head = seal(index(&new).as_bytes(), &Recipients::default())
            .map_err(|source| ArchiveError::Io { what: "compress an index", source })?;
        let name = MergedName { last: last.name.sequence, index_bytes: head.len() as u64 };
        let sources: Vec<_> = new.iter().map(|it| (it.name.path(timeline), it.bytes)).collect();
        store.concatenate(&name.path(timeline, folder), head, &sources).await?;
        listing = Listing::read(store, timeline, folder).await?;
    }
    Ok(partition(&listing).0.iter().map(|segment| segment.name.path(timeline)).collect())
}

/// The single segments that a merged object has too, and the others.
fn partition(listing: &Listing) -> (Vec<Listed<SegmentName>>, Vec<Listed<SegmentName>>) {
    let parts = listing.merged.iter().flat_map(|merged| &merged.parts);
    let merged: HashSet<(u64, u64)> =
        parts.map(|(name, range)| (name.sequence, range.end - range.start)).collect();
    listing.single.iter().partition(|it| merged.contains(&(it.name.sequence, it.bytes)))
}
