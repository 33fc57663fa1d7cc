//! Lists and reads the segments of one folder. Each is an object of its own, a part of a merged
//! object, or for a while both. A merge may run meanwhile: it writes its object before it deletes
//! any segment.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use super::ArchiveError;
use super::catalog::Listed;
use super::names::{Folder, MergedName, SegmentName, TimelineId};
use super::store::Store;

/// An index of [`Folder::MAX_SEGMENTS`] names is far smaller.
const MAX_INDEX_BYTES: usize = 1 << 20;
const CONCURRENT_READS: usize = 16;

/// The segments in a merged object, and where in it they are.
pub(super) struct Merged {
    path: String,
    pub(super) parts: Vec<(SegmentName, Range<u64>)>,
}

#[derive(Default)]
pub(super) struct Listing {
    /// The path and size of each object.
    pub(super) objects: Vec<(String, u64)>,
    /// The segments that are objects of their own, by sequence number.
    pub(super) single: Vec<Listed<SegmentName>>,
    pub(super) merged: Vec<Merged>,
    /// What is wrong with merged objects.
    pub(super) damage: Vec<String>,
}

impl Listing {
    pub(super) async fn read(
        store: &Store,
        timeline: TimelineId,
        folder: Folder,
    ) -> Result<Self, ArchiveError> {
        let path = folder.path(timeline);
        let mut objects: BTreeMap<String, u64> = store.objects(&path).await?.into_iter().collect();
        // A listing is not atomic. It may show a new segment and miss the one written just before,
        // or miss both a new merged object and its deleted segments.
        if objects.is_empty() || objects.keys().any(|name| MergedName::parse(name).is_none()) {
            let segments = objects.keys().filter_map(|name| SegmentName::parse(folder, name));
            let last = segments.map(|name| name.sequence).max();
            let is_newer = |name: &str| {
                SegmentName::parse(folder, name).is_some_and(|name| Some(name.sequence) > last)
            };
            let again = store.objects(&path).await?.into_iter();
            objects.extend(again.filter(|(name, _)| !is_newer(name)));
        }
        let mut listing = Self::default();
        for (text, bytes) in objects {
            let object = format!("{path}/{text}");
            if let Some(name) = SegmentName::parse(folder, &text) {
                listing.single.push(Listed { name, bytes });
            } else if let Some(name) = MergedName::parse(&text) {
                listing.add_merged(store, folder, &object, Listed { name, bytes }).await?;
            } else {
                continue;
            }
            listing.objects.push((object, bytes));
        }
        Ok(listing)
    }

    async fn add_merged(
        &mut self,
        store: &Store,
        folder: Folder,
        path: &str,
        Listed { name, bytes }: Listed<MergedName>,
    ) -> Result<(), ArchiveError> {
        let mut parts = None;
        if (1..=bytes.min(MAX_INDEX_BYTES as u64)).contains(&name.index_bytes) {
            let range = 0..name.index_bytes;
            // Pruning may have deleted the object since the listing.
            let Some(index) = store.get_ranges(path, &[range]).await? else { return Ok(()) };
            let text = zstd::bulk::decompress(&index.concat(), MAX_INDEX_BYTES).ok();
            let text = text.and_then(|text| String::from_utf8(text).ok());
            parts = text.and_then(|text| parse_index(folder, &text, name.index_bytes));
        }
        let mut note = |why: &str| {
            let error = ArchiveError::Damaged { object: path.to_owned(), why: why.to_owned() };
            self.damage.push(error.to_string());
        };
        let mut parts = parts.unwrap_or_default();
        match parts.last() {
            None => note("its index is invalid"),
            Some((_, last)) if last.end > bytes => note("the object is truncated"),
            Some(_) => {}
        }
        parts.retain(|(_, range)| range.end <= bytes);
        self.merged.push(Merged { path: path.to_owned(), parts });
        Ok(())
    }

    /// Each segment once, by sequence number.
    pub(super) fn segments(&self) -> Vec<Listed<SegmentName>> {
        let parts = self.merged.iter().flat_map(|merged| &merged.parts);
        let parts =
            parts.map(|(name, range)| Listed { name: *name, bytes: range.end - range.start });
        let mut all: Vec<_> = self.single.iter().copied().chain(parts).collect();
        all.sort_by_key(|segment| segment.name.sequence);
        all.dedup_by_key(|segment| segment.name);
        all
    }
}

/// The index of a merged object, before compression: a line with the name and size of each segment.
pub(super) fn index(segments: &[Listed<SegmentName>]) -> String {
    let lines = segments.iter().map(|segment| format!("{} {}\n", segment.name, segment.bytes));
    lines.collect::<Vec<_>>().concat()
}

/// Undoes [`index`]. The first segment begins at byte `start`.
pub(super) fn parse_index(
    folder: Folder,
    text: &str,
    mut start: u64,
) -> Option<Vec<(SegmentName, Range<u64>)>> {
    let part = |line: &str| {
        let (name, bytes) = line.split_once(' ')?;
        let range = start..start.checked_add(bytes.parse().ok().filter(|bytes| *bytes > 0)?)?;
        start = range.end;
        Some((SegmentName::parse(folder, name)?, range))
    };
    text.lines().map(part).collect()
}

/// The sealed contents of segments of one folder; `None` for one that does not exist.
pub(super) async fn fetch(
    store: &Store,
    timeline: TimelineId,
    names: &[SegmentName],
) -> Result<Vec<Option<Bytes>>, ArchiveError> {
    let Some(first) = names.first() else { return Ok(Vec::new()) };
    let get = |name: SegmentName| async move { store.get(&name.path(timeline)).await };
    let mut found = vec![None; names.len()];
    // If the first segment is gone, the others are likely to be merged too.
    if let Some(sealed) = get(*first).await? {
        let rest = stream::iter(names.iter().skip(1).copied()).map(get).buffered(CONCURRENT_READS);
        found = vec![Some(sealed)];
        found.extend(rest.try_collect::<Vec<_>>().await?);
    }
    if found.iter().all(Option::is_some) {
        return Ok(found);
    }
    for merged in Listing::read(store, timeline, first.folder).await?.merged {
        let positions: HashMap<u64, _> =
            merged.parts.iter().map(|(name, range)| (name.sequence, range)).collect();
        let mut missing = Vec::new();
        let mut ranges = Vec::new();
        for (name, slot) in names.iter().zip(&mut found).filter(|(_, slot)| slot.is_none()) {
            if let Some(&range) = positions.get(&name.sequence) {
                missing.push(slot);
                ranges.push(range.clone());
            }
        }
        if !ranges.is_empty() {
            let read = store.get_ranges(&merged.path, &ranges).await?.unwrap_or_default();
            missing.into_iter().zip(read).for_each(|(slot, sealed)| *slot = Some(sealed));
        }
    }
    for (name, slot) in names.iter().zip(&mut found).filter(|(_, slot)| slot.is_none()) {
        *slot = get(*name).await?;
    }
    Ok(found)
}
