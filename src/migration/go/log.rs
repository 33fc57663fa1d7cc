//! Reads the WAL of a stopped Go etcd member (etcd's `server/wal/decoder.go`).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;

use super::entry::{alarm_change, v2_request};
use crate::MigrationError;
use etcd_base::files;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_snapshot::SnapshotError;

/// The unit that disks write atomically; a torn write leaves whole sectors zero.
const SECTOR: usize = 512;
/// The most that a torn last write can leave. If a record overruns its segment with more bytes than
/// this remaining, the segment is damaged.
const LONGEST_REST: u64 = 16 << 20;

const HOLE: &str = "a record in the middle of the WAL has a sector of zeros; if a power cut caused this, start \
     the Go etcd once so that it drops the entries after that record, then stop it and try again";

/// `walpb.Record`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    #[prost(int64, tag = "1")]
    pub(crate) kind: i64,
    #[prost(uint32, tag = "2")]
    pub(crate) crc: u32,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub(crate) data: Option<Bytes>,
}

pub(crate) const METADATA: i64 = 1;
pub(crate) const ENTRY: i64 = 2;
pub(crate) const STATE: i64 = 3;
pub(crate) const CRC: i64 = 4;
pub(crate) const SNAPSHOT: i64 = 5;

/// `etcdserverpb.Metadata`: the member and cluster that wrote the WAL.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Metadata {
    #[prost(uint64, tag = "1")]
    pub(crate) node: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) cluster: u64,
}

/// `walpb.Snapshot`: the entry at which a `.snap` file was taken.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Mark {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    /// Releases before 3.5 do not write this.
    #[prost(message, optional, tag = "3")]
    pub(crate) members: Option<ConfState>,
}

/// `raftpb.ConfState`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub(crate) voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub(crate) learners: Vec<u64>,
}

/// `raftpb.HardState`.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct HardState {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) vote: u64,
    /// All entries up to this index are committed; later ones may be too.
    #[prost(uint64, tag = "3")]
    pub(crate) commit: u64,
}

/// `raftpb.Entry`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Entry {
    #[prost(int32, tag = "1")]
    pub(crate) kind: i32,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) data: Bytes,
}

impl Entry {
    /// Whether the entry is a Raft configuration change.
    pub(crate) fn is_change_of_members(&self) -> bool {
        self.kind != 0
    }
}

/// The parts of a Go etcd's WAL that an import needs.
#[derive(Debug, Default)]
pub(crate) struct GoLog {
    pub(crate) member: MemberId,
    pub(crate) cluster: ClusterId,
    /// The WAL entries to replay: changes of members and alarms, v2 writes, and all after the applied index.
    pub(crate) entries: BTreeMap<u64, Entry>,
    /// The term of the entry at the applied index, if the WAL still has it.
    pub(crate) applied_term: u64,
    /// Term and index of the newest WAL entry.
    pub(crate) last: (u64, u64),
    /// The log index from which on the WAL has no missing entry.
    pub(crate) complete_from: u64,
    pub(crate) state: HardState,
    /// Index of the most recently decoded entry.
    read: u64,
    /// Term and index of each snapshot record.
    pub(crate) marks: Vec<(u64, u64)>,
}

impl GoLog {
    /// Reads all segments in a directory. Entries up to `applied` are dropped, except changes of
    /// members and alarms, and v2 writes. Tolerates a torn last write.
    pub(crate) fn read(folder: &Path, applied: u64) -> Result<Self, MigrationError> {
        let mut log = Self::default();
        let segments = segments(folder)?;
        if segments.is_empty() {
            let path = folder.to_path_buf();
            let source = std::io::ErrorKind::NotFound.into();
            return Err(SnapshotError::Open { what: "find a log in", path, source }.into());
        }
        let mut crc = 0;
        let newest = segments.len() - 1;
        for (number, path) in segments.iter().enumerate() {
            let failed = SnapshotError::io("read", path);
            let file = files::open(path).map_err(failed)?;
            let left = file.metadata().map_err(failed)?.len();
            let mut frames = Frames { file: BufReader::new(file), left, at: 0 };
            loop {
                let at = frames.at;
                let damaged =
                    |why: &str| MigrationError::Log { path: path.clone(), at, why: why.to_owned() };
                let record = match frames.next().map_err(failed)? {
                    Frame::End => break,
                    // A record cut off by a power loss was never acknowledged.
                    Frame::Cut if number == newest && frames.left <= LONGEST_REST => break,
                    Frame::Cut => return Err(damaged("a record is cut off")),
                    Frame::Whole(record) => record,
                };
                // Only the last entry of the last segment can be torn.
                let has_hole = number == newest && is_torn(&record, at);
                let mut end_at = |why: &str| match has_hole {
                    true if frames.has_no_more_entries().map_err(failed)? => Ok(()),
                    true => Err(damaged(HOLE)),
                    false => Err(damaged(why)),
                };
                let Ok(record) = Record::decode(record) else {
                    end_at("a record cannot be read")?;
                    break;
                };
                let data = record.data.unwrap_or_default();
                if record.kind == CRC {
                    if crc != 0 && record.crc != crc {
                        return Err(damaged(
                            "the WAL segment does not follow the previous segment: their \
                             checksums do not match",
                        ));
                    }
                    crc = record.crc;
                    continue;
                }
                crc = crc32c::crc32c_append(crc, &data);
                if crc != record.crc {
                    end_at("the checksum of a record is wrong")?;
                    break;
                }
                log.take(record.kind, data, applied).map_err(|why| damaged(&why))?;
            }
        }
        if log.read < log.last.1 {
            log.complete_from = log.last.1.saturating_add(1);
        }
        Ok(log)
    }

    /// Whether the WAL has every entry since the first.
    pub(crate) fn is_whole(&self) -> bool {
        self.complete_from <= 1
    }

    fn take(&mut self, kind: i64, data: Bytes, applied: u64) -> Result<(), String> {
        let failed = |error: prost::DecodeError| error.to_string();
        match kind {
            METADATA => {
                let Metadata { node, cluster } = Metadata::decode(data).map_err(failed)?;
                self.member = MemberId(node);
                self.cluster = ClusterId(cluster);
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
                // An entry with an index seen before replaces that entry and all later ones.
                drop(self.entries.split_off(&entry.index));
                let is_v2_write = || v2_request(&entry).is_some_and(|it| it.method != "QGET");
                if entry.index > applied
                    || entry.is_change_of_members()
                    || is_v2_write()
                    || alarm_change(&entry).is_some()
                {
                    self.entries.insert(entry.index, entry);
                }
            }
            SNAPSHOT => {
                let mark = Mark::decode(data).map_err(failed)?;
                self.marks.push((mark.term, mark.index));
                self.last = self.last.max((mark.term, mark.index));
                if mark.index == applied {
                    self.applied_term = mark.term;
                }
            }
            STATE => self.state = HardState::decode(data).map_err(failed)?,
            _ => return Err(format!("a record has the unknown type {kind}")),
        }
        Ok(())
    }
}

/// The WAL's segment files, oldest first.
fn segments(folder: &Path) -> Result<Vec<PathBuf>, MigrationError> {
    let failed = SnapshotError::io("open", folder);
    let mut segments = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let is_segment = path.extension().is_some_and(|extension| extension == "wal");
        segments.extend(is_segment.then_some(path));
    }
    // Segment names are fixed-width hexadecimal numbers, so they sort as strings.
    segments.sort();
    Ok(segments)
}

enum Frame {
    Whole(Bytes),
    /// The WAL segment file ends in the middle of a record.
    Cut,
    End,
}

/// Reads a segment's frames: 8 bytes of length and padding size, the record, then padding to a
/// multiple of 8.
struct Frames {
    file: BufReader<File>,
    left: u64,
    at: u64,
}

impl Frames {
    /// Skips the records of the vote and the commit index, which share a write with an entry.
    fn has_no_more_entries(&mut self) -> std::io::Result<bool> {
        while let Frame::Whole(record) = self.next()? {
            if !Record::decode(record).is_ok_and(|record| record.kind == STATE) {
                return Ok(false);
            }
        }
        Ok(true)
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
        // The allocation is bounded, because the length was checked against the file's size.
        let mut record = vec![0; usize::try_from(length + padding).unwrap_or_default()];
        self.file.read_exact(&mut record)?;
        self.left -= length + padding;
        self.at += head.len() as u64 + length + padding;
        record.truncate(usize::try_from(length).unwrap_or_default());
        Ok(Frame::Whole(record.into()))
    }
}

/// Whether the record whose frame starts at offset `at` has an all-zero sector, as a torn write
/// leaves.
fn is_torn(record: &[u8], at: u64) -> bool {
    let offset = usize::try_from((at + 8) % SECTOR as u64).unwrap_or_default();
    let (first, rest) = record.split_at((SECTOR - offset).min(record.len()));
    std::iter::once(first).chain(rest.chunks(SECTOR)).any(|part| part.iter().all(|byte| *byte == 0))
}
