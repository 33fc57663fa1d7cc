//! Estimates the sizes of a store from its files. It needs neither a key nor free space.

use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use crate::datadir::segments;
use crate::fjall_workarounds::table_archive;
use etcd_base::files::{self, Resolved};

/// More than a snapshot adds to a record: its revision, and its element in a page.
const RECORD_OVERHEAD: u64 = 48;
/// One part in this many is added for a snapshot's unused bytes, its branches and its encryption.
const PAGE_OVERHEAD_SHARE: u64 = 16;
/// What the memtables hold before writes stall. The rest of a longer WAL is in the tables too.
const MAX_UNFLUSHED: u64 = 160 << 20;
/// The distance between the samples that tell how much of a WAL segment is written.
const SAMPLE_STEP: usize = 256 << 10;

/// Files that cannot be read count with their length, and missing ones not at all.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreSize {
    /// The state database, without the holes of its journals.
    state: u64,
    journals: u64,
    /// The records of the tables, uncompressed.
    records: u64,
    wal: u64,
    wal_written: u64,
}

impl StoreSize {
    /// `member` is the directory of that name, or a copy of it.
    pub fn of(member: &Path, wal_dir: Option<&Path>) -> Self {
        let mut size = Self::default();
        size.add_state(&member.join("state"));
        let wal = wal_dir.map_or_else(|| member.join("wal"), Path::to_owned);
        for segment in segments(&wal).unwrap_or_default() {
            let length = segment.metadata().map_or(0, |found| found.len());
            size.wal += length;
            size.wal_written += written(&segment, length.min(MAX_UNFLUSHED)).unwrap_or(length);
        }
        size
    }

    fn add_state(&mut self, dir: &Path) {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let Ok(found) = entry.metadata() else { continue };
            let path = entry.path();
            if found.is_dir() {
                self.add_state(&path);
            } else if path.extension().is_some_and(|extension| extension == "jnl") {
                let used = found.len().min(found.blocks() * 512);
                self.state += used;
                self.journals += used;
            } else if found.is_file() {
                self.state += found.len();
                self.records += uncompressed(&path).unwrap_or(found.len());
            }
        }
    }

    fn unflushed(&self) -> u64 {
        self.journals.max(self.wal_written).min(MAX_UNFLUSHED)
    }

    /// The bytes of the store's files.
    pub fn on_disk(&self) -> u64 {
        self.state + self.wal
    }

    /// The bytes of a snapshot of the store, rather more than less.
    pub fn snapshot(&self) -> u64 {
        let data = self.records + self.unflushed();
        data + data / PAGE_OVERHEAD_SHARE
    }

    /// The free space in which a copy of the store can apply its WAL and write that snapshot.
    pub fn to_read(&self) -> u64 {
        self.state + self.wal + self.unflushed() + self.snapshot()
    }
}

fn uncompressed(table: &Path) -> Option<u64> {
    let (records, bytes) = table_archive::contents(Resolved::new(table).ok()?.path())?;
    // The numbers have no checksum here, and no table is anywhere near this limit.
    let plausible = |number: u64| (number < 1 << 40).then_some(number);
    Some(plausible(bytes)? + plausible(records)? * RECORD_OVERHEAD)
}

/// The length of a segment without the zeros at its end.
fn written(segment: &Path, length: u64) -> io::Result<u64> {
    let file = files::open(segment)?;
    let mut end = 0;
    for offset in (0..length).step_by(SAMPLE_STEP) {
        let mut sample = [0; 512];
        file.read_exact_at(&mut sample, offset)?;
        if sample.iter().any(|byte| *byte != 0) {
            end = offset + SAMPLE_STEP as u64;
        }
    }
    Ok(end)
}

#[cfg(test)]
mod tests {
    use fjall::config::CompressionPolicy;
    use fjall::{CompressionType, Database, KeyspaceCreateOptions};

    use super::*;

    #[test]
    fn a_compressed_table_counts_with_the_size_of_its_records() {
        let member = tempfile::tempdir().unwrap();
        let database = Database::builder(member.path().join("state")).open().unwrap();
        let options = || {
            KeyspaceCreateOptions::default()
                .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
        };
        let records = database.keyspace("records", options).unwrap();
        let mut table = records.start_ingestion().unwrap();
        for key in 0..100_u8 {
            table.write(vec![key], vec![key; 10_000]).unwrap();
        }
        table.finish().unwrap();
        let size = StoreSize::of(member.path(), None);
        assert!(size.state - size.journals < 200_000, "{size:?}");
        assert!((1_000_000..1_200_000).contains(&size.records), "{size:?}");
    }
}
