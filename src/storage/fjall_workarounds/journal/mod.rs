//! Validates fjall's journals before fjall opens them.
//!
//! fjall does not sync each batch, so a power cut can leave holes at the end of the newest journal.
//! fjall drops a truncated batch, but refuses to open on a checksum mismatch, and mistakes damage
//! in the middle of a journal for its end. This module decides instead. A torn end of the newest
//! journal is cut off, because the WAL replays it. Older journals were synced completely, so any
//! error in them is damage, unless they are obsolete (`engine/obsolete_journals.rs`).
//!
//! A batch's checksum does not cover its sequence number, which orders values and determines
//! whether the batch is already in a table. Sequence numbers must increase, within and across
//! journals. A violation is always damage: a torn write that loses part of the number also loses
//! the items after it.
//!
//! ```text
//! batch    start, items, end
//! start    1 u8 | items u32 | seqno u64
//! item     2 u8 | kind u8 | compression u8 | keyspace u64 | key length u16 | value length u32
//!          | stored length u32 | key | stored value
//! clear    4 u8 | keyspace u64
//! end      3 u8 | XXH3 of the items u64 | "FJL" 3
//! ```

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use tracing::warn;
use xxhash_rust::xxh3::Xxh3;

use crate::datadir;
use crate::error::StorageError;

/// The file that fjall writes last when it creates a database.
const MARKER: &str = "version";
/// The extension of a journal while the database is tried without it.
pub(crate) const ASIDE: &str = "aside";
const TRAILER: &[u8] = b"FJL\x03";
const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
/// Max length of a key or value in a fjall journal. Ours are far shorter, so more means damage.
const MAX_VALUE: u64 = 1 << 30;
/// fjall begins the next journal only when one holds more than this.
const ROTATION_BYTES: u64 = 64_000_000;

/// No real sequence number reaches this; fjall panics on numbers from 2^63 on.
const LIMIT: u64 = 1 << 62;

/// The torn end of the newest journal, before or after it is cut off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) path: PathBuf,
    /// Byte offset of the first incomplete batch in the fjall journal.
    pub(crate) offset: u64,
    /// A lower bound for the sequence numbers of the batches in the journal's torn end, if known.
    pub(crate) seqno: Option<u64>,
}

impl Cut {
    /// Truncates the journal at the first incomplete batch.
    pub(crate) fn truncate(&self) -> Result<(), StorageError> {
        let cut = || {
            let file = OpenOptions::new().write(true).open(&self.path)?;
            file.set_len(self.offset)?;
            file.sync_all()
        };
        cut().map_err(StorageError::io("cut", &self.path))?;
        warn!(
            journal = %self.path.display(),
            offset = self.offset,
            "discarded an unfinished batch; it is replayed from the Raft log"
        );
        Ok(())
    }

    /// The text of the marker file that records a journal truncation; [`Self::read`] parses it.
    pub(crate) fn note(&self) -> String {
        let name = self.path.file_name().unwrap_or_default().display();
        let seqno = self.seqno.map_or_else(|| "-".to_owned(), |seqno| seqno.to_string());
        format!("{name} {} {seqno}\n", self.offset)
    }

    /// Parses the marker file that records the truncation of a journal in `dir`.
    pub(crate) fn read(dir: &Path, note: &str) -> Option<Self> {
        let mut words = note.split_ascii_whitespace();
        let path =
            dir.join(words.next().filter(|name| name.ends_with(".jnl") && !name.contains('/'))?);
        let offset = words.next()?.parse().ok()?;
        let seqno = match words.next()? {
            "-" => None,
            number => Some(number.parse().ok()?),
        };
        Some(Self { path, offset, seqno })
    }
}

/// How the newest journal ends.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// Its path and the sequence number of its last intact batch, if it has one.
    pub(crate) last: Option<(PathBuf, u64)>,
    pub(crate) cut: Option<Cut>,
    /// Whether batches may be missing after an older journal.
    pub(crate) has_gap: bool,
}

/// Validates the journals in `dir`.
pub(crate) fn tail(dir: &Path) -> Result<Tail, StorageError> {
    tail_among(dir, list(dir)?)
}

/// Finds the torn end of the fjall journals, like [`tail`], after a failed write closed the
/// database. fjall may have created another, still empty journal after the failed batch.
pub(crate) fn failed_batch(dir: &Path) -> Result<Option<Cut>, StorageError> {
    let mut journals = list(dir)?;
    if let [_, .., (_, newest)] = journals.as_slice() {
        let first = Journal::open(newest)?.bytes();
        if matches!(first, Ok([0]) | Err(Broken::Short)) {
            journals.pop();
        }
    }
    Ok(tail_among(dir, journals)?.cut)
}

fn tail_among(dir: &Path, mut journals: Vec<(u64, PathBuf)>) -> Result<Tail, StorageError> {
    let mut has_gap = journals.iter().zip(journals.iter().skip(1)).any(|(a, b)| a.0 + 1 != b.0);
    let Some((_, newest)) = journals.pop() else { return missing(dir) };
    let mut last = None;
    for (_, path) in journals {
        let end = read(&path, last)?;
        if let Some(why) = end.problem {
            let why = format!("a batch at byte {} is incomplete: {why}", end.offset);
            return Err(StorageError::Damaged { path, why });
        }
        has_gap |= end.offset <= ROTATION_BYTES;
        last = end.last;
    }
    let end = read(&newest, last)?;
    let cut = |why| {
        tracing::debug!(journal = %newest.display(), offset = end.offset, why, "a batch is incomplete");
        Cut { path: newest.clone(), offset: end.offset, seqno: end.seqno }
    };
    let cut = end.problem.map(cut);
    Ok(Tail { last: end.last.filter(|_| end.offset > 0).map(|last| (newest, last)), cut, has_gap })
}

/// Cuts off the torn end of the newest journal, if any.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn repair(dir: &Path) -> Result<Option<Cut>, StorageError> {
    let cut = tail(dir)?.cut;
    cut.as_ref().map_or(Ok(()), Cut::truncate)?;
    Ok(cut)
}

/// Fails if a database exists but has no journal. fjall would restart its sequence numbers at zero,
/// below those in its tables.
fn missing(dir: &Path) -> Result<Tail, StorageError> {
    if dir.join(MARKER).exists() {
        let why = "the directory holds a state database without its journal".to_owned();
        return Err(StorageError::Damaged { path: dir.to_path_buf(), why });
    }
    Ok(Tail::default())
}

/// Scans a journal; `last` is the highest sequence number in older journals.
fn read(path: &Path, last: Option<u64>) -> Result<End, StorageError> {
    let end = Journal::open(path)?.read(last).map_err(StorageError::io("read", path))?;
    match end.disorder {
        None => Ok(end),
        Some((number, last)) => Err(StorageError::Damaged {
            path: path.to_path_buf(),
            why: format!(
                "the batch at byte {} is out of order: it has number {number} after \
                 {last}",
                end.offset
            ),
        }),
    }
}

/// The journals in `dir` from the first one that cannot be the successor of the one before it.
pub(crate) fn after_break(dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let journals = list(dir)?;
    for ((number, path), (next, _)) in journals.iter().zip(journals.iter().skip(1)) {
        if number + 1 != *next || read(path, None)?.offset <= ROTATION_BYTES {
            let later = journals.iter().filter(|(other, _)| other > number);
            return Ok(later.map(|(_, path)| path.clone()).collect());
        }
    }
    Ok(Vec::new())
}

/// Journals after which batches may be missing.
pub(crate) struct BeforeGap {
    pub(crate) paths: Vec<PathBuf>,
    /// Sequence number of the last intact batch in the newest of them.
    pub(crate) last: Option<u64>,
}

/// The older journals in `dir`, up to the last one that is incomplete or lacks its successor.
pub(crate) fn before_gap(dir: &Path) -> Result<Option<BeforeGap>, StorageError> {
    let journals = list(dir)?;
    for ((number, path), (next, _)) in journals.iter().zip(journals.iter().skip(1)).rev() {
        let End { offset, problem, last, .. } = read(path, None)?;
        if problem.is_some() || offset <= ROTATION_BYTES || number + 1 != *next {
            let older = journals.iter().filter(|(other, _)| other <= number);
            let paths = older.map(|(_, path)| path.clone()).collect();
            return Ok(Some(BeforeGap { paths, last }));
        }
    }
    Ok(None)
}

/// The journals in a directory, the newest last.
pub(crate) fn list(dir: &Path) -> Result<Vec<(u64, PathBuf)>, StorageError> {
    let mut found = Vec::new();
    for path in datadir::list(dir)? {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let number = name.strip_suffix(".jnl").map(str::parse);
        if let Some(Ok(number)) = number {
            found.push((number, path));
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// The result of scanning a journal: where its intact batches end, and what follows.
#[derive(Debug, Default)]
struct End {
    offset: u64,
    /// What is wrong with the bytes after the intact batches; `None` if there are only zeros.
    problem: Option<&'static str>,
    /// A lower bound for the sequence number of the fjall journal's first incomplete batch.
    seqno: Option<u64>,
    /// Sequence number of the last intact batch in the fjall journal.
    last: Option<u64>,
    /// Sequence numbers of an intact but out-of-order fjall journal batch and of its predecessor.
    disorder: Option<(u64, u64)>,
}

struct Journal {
    reader: BufReader<File>,
    offset: u64,
}

/// Why a write batch could not be read from a fjall journal.
enum Broken {
    Io(io::Error),
    /// The journal file ends in the middle of a write batch.
    Short,
    Wrong(&'static str),
}

impl Journal {
    fn open(path: &Path) -> Result<Self, StorageError> {
        let file = File::open(path).map_err(StorageError::io("open", path))?;
        Ok(Self { reader: BufReader::with_capacity(256 << 10, file), offset: 0 })
    }

    fn read(&mut self, last: Option<u64>) -> io::Result<End> {
        let mut end = End { last, ..End::default() };
        loop {
            let mut seqno = None;
            let broken = match self.batch(&mut seqno) {
                Ok(true) => {
                    let number = seqno.unwrap_or_default();
                    if end.last.is_some_and(|last| number <= last) || number >= LIMIT {
                        end.disorder = Some((number, end.last.unwrap_or_default()));
                        return Ok(end);
                    }
                    end.offset = self.offset;
                    end.last = seqno;
                    continue;
                }
                Ok(false) => return Ok(end),
                Err(broken) => broken,
            };
            // A torn write can zero part of a batch's sequence number, so assume at least the last
            // intact batch's number plus one.
            end.seqno = seqno.max(end.last.map(|last| last.saturating_add(1)));
            end.problem = match broken {
                Broken::Io(error) => return Err(error),
                Broken::Short => Some("the journal ends within the batch"),
                Broken::Wrong(why) => Some(why),
            };
            return Ok(end);
        }
    }

    /// Reads one write batch from the fjall journal; false if only zeros, or nothing, remain.
    fn batch(&mut self, seqno: &mut Option<u64>) -> Result<bool, Broken> {
        let tag = match self.bytes() {
            Ok([tag]) => tag,
            Err(Broken::Short) => return Ok(false),
            Err(broken) => return Err(broken),
        };
        if tag == 0 {
            return if self.only_zeros()? {
                Ok(false)
            } else {
                wrong("the batch begins with zeros")
            };
        }
        if tag != START {
            return wrong("the batch has no start marker");
        }
        let items = u32::from_le_bytes(self.bytes()?);
        *seqno = Some(u64::from_le_bytes(self.bytes()?));
        let mut sum = Xxh3::new();
        for _ in 0..items {
            self.item(&mut sum)?;
        }
        let [tag] = self.bytes()?;
        let expected = u64::from_le_bytes(self.bytes()?);
        let trailer: [u8; 4] = self.bytes()?;
        if tag != END || trailer != TRAILER {
            return wrong("the batch has no end marker");
        }
        if expected == sum.digest() {
            Ok(true)
        } else {
            wrong("the batch's checksum does not match")
        }
    }

    fn item(&mut self, sum: &mut Xxh3) -> Result<(), Broken> {
        let [tag] = self.bytes()?;
        sum.update(&[tag]);
        match tag {
            CLEAR => sum.update(&self.bytes::<8>()?),
            ITEM => {
                let head: [u8; 20] = self.bytes()?;
                sum.update(&head);
                let [.., k0, k1, _, _, _, _, v0, v1, v2, v3] = head;
                let key = u64::from(u16::from_le_bytes([k0, k1]));
                let value = u64::from(u32::from_le_bytes([v0, v1, v2, v3]));
                if value > MAX_VALUE {
                    return wrong("the length of an item is out of bounds");
                }
                self.feed(key + value, sum)?;
            }
            _ => return wrong("an item has an unknown kind"),
        }
        Ok(())
    }

    fn bytes<const N: usize>(&mut self) -> Result<[u8; N], Broken> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Broken> {
        self.reader.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => Broken::Short,
            _ => Broken::Io(error),
        })?;
        self.offset += bytes.len() as u64;
        Ok(())
    }

    fn feed(&mut self, mut len: u64, sum: &mut Xxh3) -> Result<(), Broken> {
        let mut chunk = [0; 4096];
        while len > 0 {
            let step = usize::try_from(len).unwrap_or(chunk.len()).min(chunk.len());
            let part = chunk.get_mut(..step).unwrap_or_default();
            self.fill(part)?;
            sum.update(part);
            len -= step as u64;
        }
        Ok(())
    }

    fn only_zeros(&mut self) -> Result<bool, Broken> {
        // A new journal is 64 MiB of zeros. Slices are compared by memcmp, not byte by byte.
        const ZEROS: [u8; 4096] = [0; 4096];
        let mut chunk = ZEROS;
        loop {
            match self.reader.read(&mut chunk).map_err(Broken::Io)? {
                0 => return Ok(true),
                n if chunk.get(..n) != ZEROS.get(..n) => return Ok(false),
                _ => {}
            }
        }
    }
}

fn wrong<T>(why: &'static str) -> Result<T, Broken> {
    Err(Broken::Wrong(why))
}

#[cfg(test)]
mod tests;
