//! The write-ahead log of the Go etcd, as a stopped member left it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;

use super::error::BackupError;
use super::go_entry::v2_request;
use crate::types::ids::{ClusterId, MemberId};

/// Zeros in which a torn write ends: a disk writes sectors whole.
const SECTOR: usize = 512;
/// What a power cut can leave of the last write. A segment that has more behind a record which seems to end outside of it
/// is damaged.
const LONGEST_REST: u64 = 16 << 20;

/// A frame of the log.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Record {
    #[prost(int64, tag = "1")]
    pub(super) kind: i64,
    #[prost(uint32, tag = "2")]
    pub(super) crc: u32,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub(super) data: Option<Bytes>,
}

pub(super) const METADATA: i64 = 1;
pub(super) const ENTRY: i64 = 2;
const STATE: i64 = 3;
pub(super) const CRC: i64 = 4;
const SNAPSHOT: i64 = 5;

/// Who wrote the log.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Metadata {
    #[prost(uint64, tag = "1")]
    pub(super) node: u64,
    #[prost(uint64, tag = "2")]
    pub(super) cluster: u64,
}

/// The entry at which the membership was written to a file of its own.
#[derive(Clone, PartialEq, Message)]
struct Mark {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
}

/// An entry of Raft.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Entry {
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) data: Bytes,
}

impl Entry {
    /// Whether it changes who belongs to the cluster.
    pub(super) fn is_change_of_members(&self) -> bool {
        self.kind != 0
    }
}

/// What a log holds.
#[derive(Debug, Default)]
pub(super) struct GoLog {
    pub(super) member: MemberId,
    pub(super) cluster: ClusterId,
    /// Changes of members, writes of API version 2, and all entries behind the one asked for.
    pub(super) entries: BTreeMap<u64, Entry>,
    /// The term of the entry asked for, if the log still has it.
    pub(super) applied_term: u64,
    /// Term and index of the newest entry.
    pub(super) last: (u64, u64),
    /// From this index on no entry is missing.
    pub(super) complete_from: u64,
    /// The index of the entry that was read last.
    read: u64,
    /// Term and index of the entries at which the membership was written down.
    pub(super) marks: Vec<(u64, u64)>,
}

impl GoLog {
    /// Reads the segments in a folder. Entries up to `applied` are left out unless they change the members
    /// or keys of version 2.
    ///
    /// # Errors
    /// There is no log, or it is damaged before its end.
    pub(super) fn read(folder: &Path, applied: u64) -> Result<Self, BackupError> {
        let mut log = Self::default();
        let segments = segments(folder)?;
        if segments.is_empty() {
            let (path, source) = (folder.to_path_buf(), std::io::ErrorKind::NotFound.into());
            return Err(BackupError::Open { what: "find a log in", path, source });
        }
        let (mut crc, newest) = (0, segments.len() - 1);
        for (place, path) in segments.iter().enumerate() {
            let failed = |source| BackupError::Open { what: "read", path: path.clone(), source };
            let file = File::open(path).map_err(failed)?;
            let left = file.metadata().map_err(failed)?.len();
            let mut frames = Frames { file: BufReader::new(file), left, at: 0 };
            loop {
                let at = frames.at;
                let damaged =
                    |why: &str| BackupError::Log { path: path.clone(), at, why: why.to_owned() };
                let record = match frames.next().map_err(failed)? {
                    Frame::End => break,
                    // What a power cut left of the last write was never acknowledged.
                    Frame::Cut if place == newest && frames.left <= LONGEST_REST => break,
                    Frame::Cut => return Err(damaged("a record is cut off")),
                    Frame::Whole(record) => record,
                };
                // Nothing follows the last write.
                let torn = place == newest
                    && is_torn(&record, at)
                    && frames.is_at_end().map_err(failed)?;
                let Ok(record) = Record::decode(record) else {
                    if torn {
                        break;
                    }
                    return Err(damaged("a record cannot be read"));
                };
                let data = record.data.unwrap_or_default();
                if record.kind == CRC {
                    if crc != 0 && record.crc != crc {
                        return Err(damaged("it does not continue the segment before it"));
                    }
                    crc = record.crc;
                    continue;
                }
                crc = crc32c::crc32c_append(crc, &data);
                if crc != record.crc {
                    if torn {
                        break;
                    }
                    return Err(damaged("the checksum of a record is wrong"));
                }
                log.take(record.kind, data, applied).map_err(|why| damaged(&why))?;
            }
        }
        if log.read < log.last.1 {
            log.complete_from = log.last.1.saturating_add(1);
        }
        Ok(log)
    }

    fn take(&mut self, kind: i64, data: Bytes, applied: u64) -> Result<(), String> {
        let failed = |error: prost::DecodeError| error.to_string();
        match kind {
            METADATA => {
                let Metadata { node, cluster } = Metadata::decode(data).map_err(failed)?;
                (self.member, self.cluster) = (MemberId(node), ClusterId(cluster));
            }
            ENTRY => {
                let entry = Entry::decode(data).map_err(failed)?;
                // No release of etcd writes Raft's joint changes of members, type 2.
                if !matches!(entry.kind, 0 | 1) {
                    return Err(format!(
                        "entry {} has the unknown type {}",
                        entry.index, entry.kind
                    ));
                }
                if entry.index > self.read.saturating_add(1) || entry.index < self.complete_from {
                    self.complete_from = entry.index;
                }
                self.read = entry.index;
                self.last = (entry.term, entry.index);
                if entry.index == applied {
                    self.applied_term = entry.term;
                }
                // A new leader has replaced those from here on.
                drop(self.entries.split_off(&entry.index));
                let is_v2_write = || v2_request(&entry).is_some_and(|it| it.method != "QGET");
                if entry.index > applied || entry.is_change_of_members() || is_v2_write() {
                    self.entries.insert(entry.index, entry);
                }
            }
            SNAPSHOT => {
                let mark = Mark::decode(data).map_err(failed)?;
                self.marks.push((mark.term, mark.index));
                self.last = self.last.max((mark.term, mark.index));
            }
            // Its commit index is written late, so entries beyond it count too.
            STATE => {}
            _ => return Err(format!("a record has the unknown type {kind}")),
        }
        Ok(())
    }
}

/// The segments, oldest first.
fn segments(folder: &Path) -> Result<Vec<PathBuf>, BackupError> {
    let failed = |source| BackupError::Open { what: "open", path: folder.to_path_buf(), source };
    let mut segments = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let is_segment = path.extension().is_some_and(|extension| extension == "wal");
        segments.extend(is_segment.then_some(path));
    }
    // Their names are numbers of the same length.
    segments.sort();
    Ok(segments)
}

enum Frame {
    Whole(Bytes),
    /// The file ends within it.
    Cut,
    End,
}

/// The frames of a segment: length and padding in eight bytes, then a record, then zeros up to the next eight bytes.
struct Frames {
    file: BufReader<File>,
    left: u64,
    at: u64,
}

impl Frames {
    fn is_at_end(&mut self) -> std::io::Result<bool> {
        let next = self.file.fill_buf()?;
        Ok(next.iter().take(8).all(|byte| *byte == 0))
    }

    fn next(&mut self) -> std::io::Result<Frame> {
        let mut head = [0; 8];
        if self.left < head.len() as u64 {
            return Ok(Frame::End);
        }
        self.file.read_exact(&mut head)?;
        let word = u64::from_le_bytes(head);
        if word == 0 {
            return Ok(Frame::End);
        }
        let length = word & ((1 << 56) - 1);
        let padding = if word >> 63 == 1 { (word >> 56) & 7 } else { 0 };
        self.left -= head.len() as u64;
        if length + padding > self.left {
            return Ok(Frame::Cut);
        }
        // No longer than the file, whatever the length says.
        let mut record = vec![0; usize::try_from(length + padding).unwrap_or_default()];
        self.file.read_exact(&mut record)?;
        self.left -= length + padding;
        self.at += head.len() as u64 + length + padding;
        record.truncate(usize::try_from(length).unwrap_or_default());
        Ok(Frame::Whole(record.into()))
    }
}

/// Whether a sector of the file was never written, for the record whose frame begins at byte `at`.
fn is_torn(record: &[u8], at: u64) -> bool {
    let offset = usize::try_from((at + 8) % SECTOR as u64).unwrap_or_default();
    let (first, rest) = record.split_at((SECTOR - offset).min(record.len()));
    std::iter::once(first).chain(rest.chunks(SECTOR)).any(|part| part.iter().all(|byte| *byte == 0))
}
