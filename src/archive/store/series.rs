//! A value that changes without end, stored under numbered names of which the highest counts.
//!
//! A bucket with versioning keeps every write to a name, and may limit their number. So the value
//! moves to the next name after [`MAX_WRITES`]. No name is deleted: a bucket may refuse that, or
//! leave a delete marker that listings must skip. A process lists the names once, and from then on
//! reads the one that it knows and the next.
//!
//! Unversioned buckets get a series too, because not every server reveals whether versioning is on.

use bytes::Bytes;
use parking_lot::Mutex;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::{Store, parse_json};
use crate::ArchiveError;

pub(super) const MAX_WRITES: u64 = 500;
/// As many as one list request returns.
const NAMES_PER_FOLDER: u64 = 1000;

#[derive(Serialize, Deserialize)]
struct Entry<T> {
    /// How often this name has been written.
    writes: u64,
    value: T,
}

pub(crate) struct Series {
    folder: &'static str,
    /// The highest number at the last read.
    known: Mutex<Option<u64>>,
}

impl Series {
    pub(super) fn new(folder: &'static str) -> Self {
        Self { folder, known: Mutex::new(None) }
    }

    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        store: &Store,
    ) -> Result<Option<T>, ArchiveError> {
        let (number, Some(json)) = self.newest(store).await? else { return Ok(None) };
        parse_json(&self.name(number), &json).map(|entry: Entry<T>| Some(entry.value))
    }

    pub(crate) async fn write<T: Serialize + Sync>(
        &self,
        store: &Store,
        value: &T,
    ) -> Result<(), ArchiveError> {
        let encode =
            |writes| Bytes::from(serde_json::to_vec(&Entry { writes, value }).unwrap_or_default());
        let (mut number, newest) = self.newest(store).await?;
        if let Some(json) = newest {
            let writes = serde_json::from_slice::<Entry<IgnoredAny>>(&json)
                .map_or(MAX_WRITES, |entry| entry.writes);
            // A bucket that refuses this name may have a lower limit than ours.
            if writes < MAX_WRITES
                && store.put(&self.name(number), encode(writes + 1)).await.is_ok()
            {
                return Ok(());
            }
            number += 1;
        }
        store.put(&self.name(number), encode(1)).await
    }

    fn name(&self, number: u64) -> String {
        let folder = number / NAMES_PER_FOLDER;
        format!("{}/{folder:06}/{:03}.json", self.folder, number % NAMES_PER_FOLDER)
    }

    /// The highest number and its object.
    async fn newest(&self, store: &Store) -> Result<(u64, Option<Bytes>), ArchiveError> {
        let known = *self.known.lock();
        let mut number = known.unwrap_or(0);
        let mut found = None;
        if known.is_some() {
            found = store.get(&self.name(number)).await?;
        }
        // A series that was empty begins at zero, which needs no listing.
        if found.is_none() && known != Some(0) {
            number = self.highest_listed(store).await?;
            found = store.get(&self.name(number)).await?;
        }
        while let Some(next) = store.get(&self.name(number + 1)).await? {
            number += 1;
            found = Some(next);
        }
        *self.known.lock() = Some(number);
        Ok((number, found))
    }

    async fn highest_listed(&self, store: &Store) -> Result<u64, ArchiveError> {
        for folder in store.folders(self.folder).await?.into_iter().rev() {
            let Ok(high) = folder.parse::<u32>() else { continue };
            let objects = store.objects(&format!("{}/{folder}", self.folder)).await?;
            let numbers = objects
                .iter()
                .filter_map(|(name, _)| name.strip_suffix(".json")?.parse::<u16>().ok());
            if let Some(low) = numbers.max() {
                return Ok(u64::from(high) * NAMES_PER_FOLDER + u64::from(low));
            }
        }
        Ok(0)
    }
}
