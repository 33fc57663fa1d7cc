//! Exports the state as an etcd snapshot file: a bbolt database, any attachments, and their SHA-256.

use std::io;

use bytes::{Bytes, BytesMut};

use crate::attachments::Attachments;
use crate::schema::{self, Purpose, Sink};
use etcd_base::types::hash::Sha256;
use etcd_base::types::revision::TOMBSTONE_BYTES;
use etcd_state::{CompactionGuard, Contents, StateError};
use etcd_storage::bbolt::page::PAGE_BYTES;
use etcd_storage::bbolt::write::{Writer, max_pages};

/// The gRPC metadata by which a client requests a snapshot without the bucket `key`, to read users
/// and roles cheaply. No tool restores such a file.
pub const WITHOUT_KEYS: &str = "snapshot-without-keys";

/// Size of a chunk of the snapshot stream, as in etcd.
const BLOB: usize = 32 << 10;
/// Pages added to an estimate, for the empty records that mark a raised revision and are not counted.
const SPARE_PAGES: u64 = 4;

#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(transparent)]
    State(#[from] StateError),
    /// The stored membership or log ID cannot be decoded.
    #[error("the cluster's membership cannot be read from this member's database: {0}")]
    Consensus(io::Error),
    #[error("the snapshot was cancelled")]
    Unwanted,
    /// Writing the snapshot took more bbolt pages than were announced.
    #[error("the snapshot has {got} pages, expected {expected}")]
    Length { expected: u64, got: u64 },
}

/// A chunk of the snapshot stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    pub bytes: Bytes,
    /// Bytes of the snapshot that follow this chunk, without the SHA-256.
    pub remaining: u64,
}

/// A consistent view of the state, with the page count of its snapshot file.
pub struct Export {
    guard: CompactionGuard,
    contents: Contents,
    pages: u64,
    has_keys: bool,
    purpose: Purpose,
    /// The pages that follow the database.
    attached: Vec<u8>,
}

impl Export {
    /// Reads the whole state once to compute the snapshot file's length. Blocks on disk I/O.
    pub fn measure(
        guard: CompactionGuard,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Self, ExportError> {
        Self::measure_for(Purpose::Snapshot, guard, is_wanted)
    }

    /// As [`Self::measure`], for the database of a member of the Go etcd that has applied its log
    /// up to `index`.
    pub fn of_go_member(
        guard: CompactionGuard,
        index: u64,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Self, ExportError> {
        Self::measure_for(Purpose::GoMember { index }, guard, is_wanted)
    }

    fn measure_for(
        purpose: Purpose,
        guard: CompactionGuard,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Self, ExportError> {
        let contents = guard.contents()?;
        let out: Sink<'_> = &mut |_| if is_wanted() { Ok(()) } else { Err(ExportError::Unwanted) };
        let mut file = Writer::begin(0, out)?;
        schema::write(&contents, purpose, &mut file)?;
        history(&guard, contents.revision, &mut file)?;
        let pages = file.finish()?;
        Ok(Self { guard, contents, pages, has_keys: true, purpose, attached: Vec::new() })
    }

    /// A snapshot [without keys](WITHOUT_KEYS). Blocks on disk I/O.
    pub fn without_keys(guard: CompactionGuard) -> Result<Self, ExportError> {
        let contents = guard.contents()?;
        let out: Sink<'_> = &mut |_| Ok(());
        let mut file = Writer::begin(0, out)?;
        schema::write(&contents, Purpose::Snapshot, &mut file)?;
        let pages = file.finish()?;
        Ok(Self {
            guard,
            contents,
            pages,
            has_keys: false,
            purpose: Purpose::Snapshot,
            attached: Vec::new(),
        })
    }

    /// Chooses the snapshot file's length from the state's counters, without reading any record.
    /// The file is a few percent longer than a measured one. Blocks on disk I/O.
    pub fn estimate(guard: CompactionGuard) -> Result<Self, ExportError> {
        let contents = guard.contents()?;
        let out: Sink<'_> = &mut |_| Ok(());
        let mut file = Writer::begin(0, out)?;
        schema::write(&contents, Purpose::Snapshot, &mut file)?;
        let records = max_pages(contents.max_records()?, contents.record_bytes, TOMBSTONE_BYTES);
        let pages = file.finish()? + records + SPARE_PAGES;
        Ok(Self {
            guard,
            contents,
            pages,
            has_keys: true,
            purpose: Purpose::Snapshot,
            attached: Vec::new(),
        })
    }

    pub fn attach(&mut self, attachments: &Attachments) {
        self.attached = attachments.to_pages();
    }

    /// Size in bytes of the snapshot, without the trailing SHA-256.
    pub fn bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64 + self.attached.len() as u64
    }

    /// Streams the database to `out`, and returns the SHA-256 to append. Blocks on disk I/O.
    pub fn write(
        self,
        out: impl FnMut(Blob) -> Result<(), ExportError>,
    ) -> Result<Vec<u8>, ExportError> {
        let remaining = self.bytes();
        let Self { guard, contents, pages, has_keys, purpose, attached } = self;
        let mut blobs = Blobs { out, remaining, sum: Sha256::new(), next: BytesMut::new() };
        let out: Sink<'_> = &mut |bytes| blobs.add(bytes);
        let mut file = Writer::begin(pages, out)?;
        schema::write(&contents, purpose, &mut file)?;
        let revision = contents.revision;
        // Release the fjall snapshot early: it pins memory, and streaming the records can take
        // long.
        drop(contents);
        if has_keys {
            history(&guard, revision, &mut file)?;
        }
        let got = file.finish()?;
        if got != pages {
            return Err(ExportError::Length { expected: pages, got });
        }
        blobs.add(&attached)?;
        blobs.finish()
    }
}

fn history(
    guard: &CompactionGuard,
    revision: i64,
    file: &mut Writer<Sink<'_>>,
) -> Result<(), ExportError> {
    file.bucket(schema::KEY, guard.history(revision))
}

/// Splits the snapshot file into the chunks of its gRPC stream, and hashes them.
struct Blobs<O> {
    out: O,
    remaining: u64,
    sum: Sha256,
    next: BytesMut,
}

impl<O> Blobs<O>
where
    O: FnMut(Blob) -> Result<(), ExportError>,
{
    fn add(&mut self, mut bytes: &[u8]) -> Result<(), ExportError> {
        while !bytes.is_empty() {
            if self.next.is_empty() {
                self.next.reserve(BLOB);
            }
            let (now, later) = bytes.split_at(bytes.len().min(BLOB - self.next.len()));
            self.next.extend_from_slice(now);
            bytes = later;
            if self.next.len() == BLOB {
                self.send()?;
            }
        }
        Ok(())
    }

    fn send(&mut self) -> Result<(), ExportError> {
        let bytes = self.next.split().freeze();
        self.sum.update(&bytes);
        self.remaining = self.remaining.saturating_sub(bytes.len() as u64);
        (self.out)(Blob { bytes, remaining: self.remaining })
    }

    fn finish(mut self) -> Result<Vec<u8>, ExportError> {
        if !self.next.is_empty() {
            self.send()?;
        }
        Ok(self.sum.finish())
    }
}
