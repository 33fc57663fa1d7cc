//! Loads an index checkpoint and its increments, merging them by key into one index.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io::{self, Read};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;

use super::{CRC, FRAME, FULL, HEADER, Header, INCREMENT, Stamp, count, format, increment_path};
use crate::error::CheckpointError;
use crate::mvcc::index::Index;
use crate::mvcc::index::bulk::BulkLoader;
use crate::mvcc::index::codec::{Entry, Reader};
use crate::mvcc::index::key_entry::Slot;
use crate::mvcc::index::root::Totals;
use etcd_storage::encryption::Cipher;

/// Memory of a batch of decoded keys: it should stay in the processor's caches.
const BATCH_BYTES: usize = 128 << 10;
/// Batches that may wait between decoding and building the tree.
const QUEUED_BATCHES: usize = 8;

/// What a loaded index was read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The revision of the last file, and the compaction that the full checkpoint reflects.
    pub stamp: Stamp,
    pub increments: usize,
    /// Number of records that the increments list.
    pub added: u64,
}

/// Loads a full checkpoint alone; `None` if there is no file. After an error the index can be
/// rebuilt from the records.
pub fn load(
    path: &Path,
    cipher: Option<&Cipher>,
) -> Result<Option<(Index, Stamp)>, CheckpointError> {
    Ok(load_with(path, cipher, 0)?.map(|(index, chain)| (index, chain.stamp)))
}

/// As [`load`], with the increments that continue the checkpoint. If one of them is damaged, the
/// index ends at an earlier revision.
pub(crate) fn load_chain(
    path: &Path,
    cipher: Option<&Cipher>,
) -> Result<Option<(Index, Chain)>, CheckpointError> {
    load_with(path, cipher, usize::MAX)
}

fn load_with(
    path: &Path,
    cipher: Option<&Cipher>,
    increments: usize,
) -> Result<Option<(Index, Chain)>, CheckpointError> {
    let Some(full) = Source::open(path, FULL, cipher)? else { return Ok(None) };
    let stamp = Stamp { revision: full.header.revision, compacted: full.header.floor };
    let mut chain = Chain { stamp, increments: 0, added: 0 };
    let mut sources = vec![full];
    while chain.increments < increments
        && let Some(next) = next_increment(path, chain, cipher)
    {
        chain.stamp.revision = next.header.revision;
        chain.increments += 1;
        chain.added = chain.added.saturating_add(next.header.totals.records);
        sources.push(next);
    }
    match build(path, sources) {
        Err(error) if chain.increments > 0 => {
            tracing::warn!(%error, "ignoring the incremental updates of the index checkpoint");
            load_with(path, cipher, 0)
        }
        merged => Ok(Some((merged?, chain))),
    }
}

/// Opens the increment that continues `chain`. A crash can leave those of an earlier checkpoint,
/// which begin at another revision.
fn next_increment(path: &Path, chain: Chain, cipher: Option<&Cipher>) -> Option<Source> {
    let opened = Source::open(&increment_path(path, chain.increments + 1), INCREMENT, cipher);
    let warn = |error: &CheckpointError| {
        tracing::warn!(%error, "ignoring an incremental update of the index checkpoint");
    };
    let next = opened.inspect_err(warn).ok()??;
    (next.header.floor == chain.stamp.revision).then_some(next)
}

/// Decoded keys in ascending order: end to end, and the length and slot of each.
#[derive(Default)]
struct Batch {
    keys: Vec<u8>,
    slots: Vec<(usize, Slot)>,
}

/// Builds the tree while another thread decodes the files; each is half of the work.
fn build(path: &Path, sources: Vec<Source>) -> Result<Index, CheckpointError> {
    let (sender, batches) = mpsc::sync_channel(QUEUED_BATCHES);
    let decode = move || {
        let mut batch = Batch::default();
        // Sending fails only if building the tree has panicked.
        let merged = merge(sources, |entry| {
            let Some(slot) = entry.slot() else { return };
            batch.keys.extend_from_slice(&entry.key);
            batch.slots.push((entry.key.len(), slot));
            if batch.keys.len() + size_of_val(batch.slots.as_slice()) >= BATCH_BYTES {
                let keys = Vec::with_capacity(batch.keys.len());
                let slots = Vec::with_capacity(batch.slots.len());
                let _ = sender.send(std::mem::replace(&mut batch, Batch { keys, slots }));
            }
        });
        let _ = sender.send(batch);
        merged
    };
    thread::scope(|scope| {
        let io = |source| CheckpointError::Io { action: "read", path: path.to_owned(), source };
        let named = thread::Builder::new().name("index-decode".to_owned());
        let decoding = named.spawn_scoped(scope, decode).map_err(io)?;
        let mut bulk = BulkLoader::new();
        for Batch { keys, slots } in batches {
            let mut start = 0;
            for (length, slot) in slots {
                bulk.push(&keys[start..start + length], slot);
                start += length;
            }
        }
        decoding.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        Ok(bulk.finish())
    })
}

/// Passes each key to `emit`, ascending, with its records from all files. The first entry may have
/// no records.
fn merge(sources: Vec<Source>, mut emit: impl FnMut(&Entry)) -> Result<(), CheckpointError> {
    let mut heap = BinaryHeap::new();
    for mut source in sources {
        if source.advance()? {
            heap.push(Box::new(source));
        }
    }
    let mut merged = Entry::default();
    while let Some(mut source) = heap.peek_mut() {
        let is_ordered = match merged.key.cmp(&source.entry.key) {
            Ordering::Less => {
                emit(&merged);
                merged.set(&source.entry);
                true
            }
            Ordering::Equal => merged.append(&source.entry),
            Ordering::Greater => false,
        };
        if !is_ordered {
            return Err(source.damaged("the keys are not in order"));
        }
        if !source.advance()? {
            PeekMut::pop(source);
        }
    }
    emit(&merged);
    Ok(())
}

/// A cursor over the entries of one file.
struct Source {
    path: PathBuf,
    file: File,
    cipher: Option<Cipher>,
    length: u64,
    header: Header,
    /// Byte offsets in the file of the header or block being read, and of the next block.
    offset: u64,
    next: u64,
    block: Vec<u8>,
    /// Bytes at the end of `block` that are not decoded yet.
    left: usize,
    entry: Entry,
    /// The sums of the entries read so far.
    found: Totals,
}

impl Source {
    /// Opens a file that must begin with `magic`, and reads its header; `None` if it is absent.
    fn open(
        path: &Path,
        magic: [u8; 8],
        cipher: Option<&Cipher>,
    ) -> Result<Option<Self>, CheckpointError> {
        let io = |source| CheckpointError::Io { action: "read", path: path.to_owned(), source };
        let file = match File::open(path) {
            Ok(file) => file,
            Err(missing) if missing.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(other) => return Err(io(other)),
        };
        let mut source = Self {
            path: path.to_owned(),
            length: file.metadata().map_err(io)?.len(),
            file,
            cipher: cipher.cloned(),
            header: Header::default(),
            offset: 0,
            next: HEADER as u64,
            block: Vec::new(),
            left: 0,
            entry: Entry::default(),
            found: Totals::default(),
        };
        source.header = source.read_header(magic)?;
        Ok(Some(source))
    }

    fn damaged(&self, what: &'static str) -> CheckpointError {
        CheckpointError::Damaged { path: self.path.clone(), offset: self.offset, what }
    }

    fn fill(&self, buffer: &mut [u8]) -> Result<(), CheckpointError> {
        (&self.file).read_exact(buffer).map_err(|source| match source.kind() {
            io::ErrorKind::UnexpectedEof => self.damaged("it ends too early"),
            _ => CheckpointError::Io { action: "read", path: self.path.clone(), source },
        })
    }

    fn read_header(&self, magic: [u8; 8]) -> Result<Header, CheckpointError> {
        let mut header = [0; HEADER];
        self.fill(&mut header)?;
        let (body, crc) = header.split_at(HEADER - CRC);
        if body[..magic.len()] != magic {
            return Err(self.damaged("the file does not start with an index checkpoint header"));
        }
        if crc32c::crc32c(body).to_le_bytes() != crc {
            return Err(self.damaged("the checksum of the checkpoint header does not match"));
        }
        let supported = format(self.cipher.as_ref());
        let (format, words) = body[magic.len()..].split_at(size_of::<u32>());
        let found = format.iter().rev().fold(0, |word, byte| (word << 8) | u32::from(*byte));
        if found != supported {
            let path = self.path.clone();
            return Err(CheckpointError::Format { path, found, supported });
        }
        let mut words = words.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        let mut word = || words.next().unwrap_or_default();
        let revision = word().cast_signed();
        let floor = word().cast_signed();
        let totals = Totals { live: word(), keys: word(), key_bytes: word(), records: word() };
        Ok(Header { magic, revision, floor, totals })
    }

    /// Moves to the next entry; `false` at the end of the file.
    fn advance(&mut self) -> Result<bool, CheckpointError> {
        if self.left == 0 && !self.read_block()? {
            return Ok(false);
        }
        let mut reader = Reader::new(&self.block[self.block.len() - self.left..]);
        if reader.entry(&mut self.entry).is_none() {
            return Err(self.damaged("a block cannot be decoded"));
        }
        self.left = reader.remaining();
        count(&mut self.found, &self.entry);
        Ok(true)
    }

    fn read_block(&mut self) -> Result<bool, CheckpointError> {
        self.offset = self.next;
        if self.offset >= self.length {
            if self.found != self.header.totals {
                return Err(self.damaged("the totals in the header do not match the keys"));
            }
            return Ok(false);
        }
        let mut frame = [0; FRAME];
        self.fill(&mut frame)?;
        let [a, b, c, d, crc @ ..] = frame;
        let length = u32::from_le_bytes([a, b, c, d]);
        self.next += FRAME as u64 + u64::from(length);
        // Check the length before allocating, because it may be corrupt.
        if self.next > self.length || length == 0 {
            return Err(self.damaged("a block is longer than the file, or empty"));
        }
        let mut block = std::mem::take(&mut self.block);
        block.resize(length as usize, 0);
        self.fill(&mut block)?;
        if crc32c::crc32c(&block).to_le_bytes() != crc {
            return Err(self.damaged("the checksum of a block does not match"));
        }
        if let Some(cipher) = &self.cipher {
            let plain = cipher.decrypt(&self.header.context(), &block);
            block = plain.map_err(|_| self.damaged("a block fails authentication"))?;
        }
        self.left = block.len();
        self.block = block;
        self.entry.key.clear();
        Ok(true)
    }
}

/// The greatest source is the one to take next: the lowest key, and of equal keys the oldest file.
impl Ord for Source {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_age = || other.header.revision.cmp(&self.header.revision);
        other.entry.key.cmp(&self.entry.key).then_with(by_age)
    }
}

impl PartialOrd for Source {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Source {}

/// Parses arbitrary bytes as a block's entries, skipping the checksum; for fuzzing.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn read_unchecked(block: &[u8]) {
    let mut bulk = BulkLoader::new();
    let mut reader = Reader::new(block);
    let mut entry = Entry::default();
    while let Some(slot) = reader.entry(&mut entry).and_then(|()| entry.slot()) {
        bulk.push(&entry.key, slot);
    }
    drop(bulk.finish());
}
