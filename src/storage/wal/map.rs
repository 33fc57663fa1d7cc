//! Maps entry indexes to their locations in segments.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use super::disk::DiskFile;
use super::frame::ALIGN;

/// An open segment file. It stays readable after the file is unlinked.
pub(crate) struct Segment {
    pub(crate) id: u64,
    pub(crate) path: PathBuf,
    pub(crate) size: u64,
    pub(crate) file: Arc<dyn DiskFile>,
}

/// Offset and size of a frame in its segment, packed into 8 bytes because there may be a million.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    /// The WAL frame's file offset in units of [`ALIGN`] bytes, so that 32 GiB can be addressed.
    unit: u32,
    size: u32,
}

impl Location {
    /// Returns `None` if the offset or size does not fit into 32 bits.
    pub(crate) fn new(offset: u64, size: u64) -> Option<Self> {
        let unit = u32::try_from(offset / ALIGN).ok()?;
        Some(Self { unit, size: u32::try_from(size).ok()? })
    }

    pub(crate) fn bytes(self) -> Range<u64> {
        let offset = u64::from(self.unit) * ALIGN;
        offset..offset + u64::from(self.size)
    }
}

struct Slot {
    segment: Arc<Segment>,
    /// Raft index of the WAL segment's first entry that is not purged.
    start: u64,
    locations: Vec<Location>,
}

impl Slot {
    fn end(&self) -> u64 {
        self.start + self.locations.len() as u64
    }
}

/// All WAL segments, oldest first, with the locations of their entries.
#[derive(Default)]
pub(crate) struct Map {
    slots: VecDeque<Slot>,
}

impl Map {
    /// Adds a WAL segment, which becomes the one that is appended to.
    pub(crate) fn push(&mut self, segment: Arc<Segment>) {
        self.slots.push_back(Slot { segment, start: 0, locations: Vec::new() });
    }

    /// Records an entry's location in the active segment.
    pub(crate) fn record(&mut self, index: u64, location: Location) {
        if let Some(slot) = self.slots.back_mut() {
            if slot.end() != index {
                // After a gap in the indexes, the segment's earlier entries have all been purged or
                // truncated.
                slot.locations.clear();
            }
            if slot.locations.is_empty() {
                slot.start = index;
            }
            slot.locations.push(location);
        }
    }

    /// Forgets the locations of the WAL entries from index `from` on.
    pub(crate) fn truncate(&mut self, from: u64) {
        for slot in &mut self.slots {
            let keep = from.saturating_sub(slot.start);
            slot.locations.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
        }
    }

    /// Frees the locations of segments whose entries all precede index `first`.
    pub(crate) fn purge_locations(&mut self, first: u64) {
        for slot in self.slots.iter_mut().filter(|slot| slot.end() <= first) {
            slot.locations = Vec::new();
        }
    }

    /// Removes and returns the oldest WAL segments that hold no entry from index `first` on.
    pub(crate) fn retire(&mut self, first: u64) -> Vec<Arc<Segment>> {
        self.purge_locations(first);
        let newest = self.slots.len().saturating_sub(1);
        let dead =
            self.slots.iter().take(newest).take_while(|slot| slot.locations.is_empty()).count();
        self.slots.drain(..dead).map(|slot| slot.segment).collect()
    }

    pub(crate) fn find(&self, index: u64) -> Option<(&Arc<Segment>, Location)> {
        let slot =
            self.slots.iter().rev().find(|slot| (slot.start..slot.end()).contains(&index))?;
        let location = slot.locations.get(usize::try_from(index - slot.start).ok()?)?;
        Some((&slot.segment, *location))
    }

    /// The index of the oldest entry in any segment.
    pub(crate) fn first_index(&self) -> Option<u64> {
        self.slots.iter().find(|slot| !slot.locations.is_empty()).map(|slot| slot.start)
    }

    /// The first Raft index in `live` whose entry is missing from all WAL segments.
    pub(crate) fn first_absent(&self, live: Range<u64>) -> Option<u64> {
        let mut next = live.start;
        for slot in self.slots.iter().filter(|slot| !slot.locations.is_empty()) {
            if (slot.start..slot.end()).contains(&next) {
                next = slot.end();
            }
        }
        (next < live.end).then_some(next)
    }

    pub(crate) fn oldest(&self) -> Option<&Arc<Segment>> {
        self.slots.front().map(|slot| &slot.segment)
    }
}
