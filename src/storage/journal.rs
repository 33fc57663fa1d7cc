//! What fjall's journals hold after a power cut, looked at before fjall does.
//!
//! fjall writes batches without waiting for the disk, so that a power cut leaves the end of the
//! newest journal with holes. It cuts off a batch that simply ends, but refuses to open when a
//! batch reads to its end with a wrong checksum, and it takes damage in the middle of a journal for
//! the end. Both are decided here instead: an unfinished end of the newest journal is cut, since
//! the Raft log fills it in again; older journals were synced as a whole, so that anything wrong in
//! them is damage.
//!
//! The checksum of a batch does not cover its number, which decides which of two values is the newer
//! one, and whether fjall takes the batch for one that is in a table already. But numbers only grow, from batch to batch and from journal to journal. One that does not is
//! damage wherever it stands: a power cut that takes a part of a number takes the items behind it too.
//!
//! ```text
//! batch    start, items, end
//! start    1 u8 | items u32 | seqno u64
//! item     2 u8 | kind u8 | compression u8 | keyspace u64 | key length u16 | value length u32
//!          | stored length u32 | key | stored value
//! clear    4 u8 | keyspace u64
//! end      3 u8 | XXH3 of the items u64 | "FJL" 3
//! ```

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use tracing::warn;
use xxhash_rust::xxh3::Xxh3;

use super::error::StorageError;

/// fjall makes it last when it makes a database.
const MARKER: &str = "version";
const TRAILER: &[u8] = b"FJL\x03";
const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
/// Keys and values are limited to less; a longer one is not read but taken for damage.
const MAX_VALUE: u64 = 1 << 30;

/// No batch ever has a number like this; fjall panics when it comes to the upper half of all numbers.
const LIMIT: u64 = 1 << 62;

/// An end of the newest journal that is to be cut off, or was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    /// The journal.
    pub(crate) path: PathBuf,
    /// Where the first unfinished batch began, in bytes.
    pub(crate) offset: u64,
    /// Its number or one below it, if either can still be told. Numbers of later batches are higher.
    pub(crate) seqno: Option<u64>,
}

impl Cut {
    /// Cuts it off.
    pub(crate) fn carry_out(&self) -> Result<(), StorageError> {
        let cut = || {
            let file = OpenOptions::new().write(true).open(&self.path)?;
            file.set_len(self.offset)?;
            file.sync_all()
        };
        cut().map_err(StorageError::io("cut", &self.path))?;
        warn!(
            journal = %self.path.display(),
            offset = self.offset,
            "cut off an unfinished batch; the Raft log fills it in again"
        );
        Ok(())
    }

    /// What [`Self::read`] reads back.
    pub(crate) fn note(&self) -> String {
        let name = self.path.file_name().unwrap_or_default().display();
        let seqno = self.seqno.map_or_else(|| "-".to_owned(), |seqno| seqno.to_string());
        format!("{name} {} {seqno}\n", self.offset)
    }

    /// Reads a note about a journal in `dir`.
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

/// Checks the journals in `dir`, and returns which end of the newest one is not finished.
pub(crate) fn unfinished(dir: &Path) -> Result<Option<Cut>, StorageError> {
    unfinished_among(dir, list(dir)?)
}

/// The same for a database that this process closed after a failed write. fjall may have begun another journal behind
/// the batch that failed, and has written nothing to it.
pub(crate) fn failed_batch(dir: &Path) -> Result<Option<Cut>, StorageError> {
    let mut journals = list(dir)?;
    if let [_, .., (_, newest)] = journals.as_slice() {
        let first = Journal::open(newest)?.bytes();
        if matches!(first, Ok([0]) | Err(Broken::Short)) {
            journals.pop();
        }
    }
    unfinished_among(dir, journals)
}

fn unfinished_among(
    dir: &Path,
    mut journals: Vec<(u64, PathBuf)>,
) -> Result<Option<Cut>, StorageError> {
    let Some((_, newest)) = journals.pop() else { return missing(dir) };
    let mut last = None;
    for (_, path) in journals {
        let end = read(&path, last)?;
        if let Some(why) = end.fault {
            let why = format!("a batch at byte {} is not whole: {why}", end.offset);
            return Err(StorageError::Damaged { path, why });
        }
        last = end.last;
    }
    let end = read(&newest, last)?;
    let cut = |why| {
        tracing::debug!(journal = %newest.display(), offset = end.offset, why, "a batch is not whole");
        Cut { path: newest.clone(), offset: end.offset, seqno: end.seqno }
    };
    Ok(end.fault.map(cut))
}

/// Cuts an unfinished end off.
#[cfg(any(test, fuzzing))]
pub(crate) fn repair(dir: &Path) -> Result<Option<Cut>, StorageError> {
    let cut = unfinished(dir)?;
    cut.as_ref().map_or(Ok(()), Cut::carry_out)?;
    Ok(cut)
}

/// A database has a journal from its first moment to its last. Without one fjall would begin to count
/// from zero, below the numbers of what is in its tables.
fn missing(dir: &Path) -> Result<Option<Cut>, StorageError> {
    if dir.join(MARKER).exists() {
        let why = "it holds a state database, and no journal of it".to_owned();
        return Err(StorageError::Damaged { path: dir.to_path_buf(), why });
    }
    Ok(None)
}

/// Reads a journal; `last` is the newest number in older ones.
fn read(path: &Path, last: Option<u64>) -> Result<End, StorageError> {
    let end = Journal::open(path)?.read(last).map_err(StorageError::io("read", path))?;
    match end.disorder {
        None => Ok(end),
        Some((number, last)) => Err(StorageError::Damaged {
            path: path.to_path_buf(),
            why: format!("the batch at byte {} has number {number} after {last}", end.offset),
        }),
    }
}

/// The journals in a folder, the newest last.
pub(crate) fn list(dir: &Path) -> Result<Vec<(u64, PathBuf)>, StorageError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(e) => return Err(StorageError::io("list", dir)(e)),
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.map_err(StorageError::io("list", dir))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let number = name.strip_suffix(".jnl").map(str::parse);
        if let Some(Ok(number)) = number {
            found.push((number, path));
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Where whole batches end.
#[derive(Debug, Default)]
struct End {
    offset: u64,
    /// What is wrong with the bytes that follow; `None` if they are zero or there are none.
    fault: Option<&'static str>,
    /// The number of the batch that follows or one below it, if it is not whole.
    seqno: Option<u64>,
    /// The number of the last whole batch.
    last: Option<u64>,
    /// The number of the whole batch that follows, and the one before, if it cannot come after that.
    disorder: Option<(u64, u64)>,
}

struct Journal {
    reader: BufReader<File>,
    offset: u64,
}

/// What ends a batch early.
enum Broken {
    Io(io::Error),
    /// The file ends within it.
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
                    (end.offset, end.last) = (self.offset, seqno);
                    continue;
                }
                Ok(false) => return Ok(end),
                Err(broken) => broken,
            };
            // A number that lost its upper bytes reads as a lower one; but numbers only grow.
            end.seqno = seqno.max(end.last.map(|last| last.saturating_add(1)));
            end.fault = match broken {
                Broken::Io(error) => return Err(error),
                Broken::Short => Some("the journal ends within it"),
                Broken::Wrong(why) => Some(why),
            };
            return Ok(end);
        }
    }

    /// Reads one batch; false where only zeros, or nothing, follow.
    fn batch(&mut self, seqno: &mut Option<u64>) -> Result<bool, Broken> {
        let tag = match self.bytes() {
            Ok([tag]) => tag,
            Err(Broken::Short) => return Ok(false),
            Err(broken) => return Err(broken),
        };
        if tag == 0 {
            return if self.only_zeros()? { Ok(false) } else { wrong("it begins with zeros") };
        }
        if tag != START {
            return wrong("it has no beginning");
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
            return wrong("it has no end");
        }
        if expected == sum.digest() { Ok(true) } else { wrong("its checksum does not match") }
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
        let mut chunk = [0; 4096];
        loop {
            match self.reader.read(&mut chunk).map_err(Broken::Io)? {
                0 => return Ok(true),
                n if chunk.get(..n).is_some_and(|read| read.iter().any(|byte| *byte != 0)) => {
                    return Ok(false);
                }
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
