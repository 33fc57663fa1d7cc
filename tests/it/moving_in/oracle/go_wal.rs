//! Reads and extends the WAL of a stopped Go etcd, without the code that is being tested.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use prost::Message;

const ENTRY: i64 = 2;
const SNAPSHOT: i64 = 5;

#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    crc: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

#[derive(Message)]
pub(super) struct Entry {
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) data: Vec<u8>,
}

#[derive(Message)]
struct Mark {
    #[prost(uint64, tag = "1")]
    index: u64,
}

#[derive(Default)]
pub(super) struct GoWal {
    pub(super) entries: Vec<Entry>,
    /// The index of the last Raft snapshot.
    pub(super) snapshot: u64,
    segment: PathBuf,
    end: usize,
    crc: u32,
}

/// The files with this extension in the folder `member/EXTENSION`, oldest first.
pub(in super::super) fn files(data: &Path, extension: &str) -> Vec<PathBuf> {
    let listed = fs::read_dir(data.join("member").join(extension)).unwrap();
    let mut paths = Vec::from_iter(listed.map(|entry| entry.unwrap().path()));
    paths.retain(|path| path.extension().is_some_and(|it| it == extension));
    paths.sort();
    paths
}

impl GoWal {
    pub(super) fn read(data: &Path) -> Self {
        let mut wal = Self::default();
        for segment in files(data, "wal") {
            let bytes = fs::read(&segment).unwrap();
            wal.segment = segment;
            wal.end = 0;
            while let Some(head) = bytes.get(wal.end..wal.end + 4) {
                let length = u32::from_le_bytes(head.try_into().unwrap()) as usize;
                let record = bytes.get(wal.end + 8..).and_then(|rest| rest.get(..length));
                let record = record.filter(|_| length > 0).and_then(|it| Record::decode(it).ok());
                let Some(record) = record else { break };
                wal.end += 8 + length.next_multiple_of(8);
                wal.take(&record);
            }
        }
        wal
    }

    fn take(&mut self, record: &Record) {
        self.crc = record.crc;
        if record.kind == ENTRY {
            let entry = Entry::decode(&*record.data).unwrap();
            self.entries.truncate(self.entries.partition_point(|it| it.index < entry.index));
            self.entries.push(entry);
        } else if record.kind == SNAPSHOT {
            self.snapshot = self.snapshot.max(Mark::decode(&*record.data).unwrap().index);
        }
    }

    /// The term and the index of the last entry.
    pub(super) fn last(&self) -> (u64, u64) {
        self.entries.last().map_or((0, 0), |entry| (entry.term, entry.index))
    }

    pub(super) fn append(&mut self, request: Vec<u8>) {
        let (term, last) = self.last();
        let data = Entry { kind: 0, term, index: last + 1, data: request }.encode_to_vec();
        let record = Record { kind: ENTRY, crc: crc32c::crc32c_append(self.crc, &data), data };
        let length = record.encoded_len();
        let padding = length.next_multiple_of(8) - length;
        let flags = if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 };
        let head = (length as u64 | flags).to_le_bytes();
        let frame = [&head[..], &record.encode_to_vec(), &vec![0; padding]].concat();
        let file = OpenOptions::new().write(true).open(&self.segment).unwrap();
        file.write_all_at(&frame, self.end as u64).unwrap();
        self.end += frame.len();
        self.take(&record);
    }
}
