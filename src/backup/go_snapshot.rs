//! The snapshot files beside the database of the Go etcd: a JSON tree with the members, and the keys of API version 2.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use serde_json::Value;

use super::error::BackupError;
use super::go_log::GoLog;

/// `snappb.Snapshot`: a checksum and a snapshot of Raft.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Checked {
    #[prost(uint32, tag = "1")]
    pub(super) crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) data: Bytes,
}

/// `raftpb.Snapshot`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Written {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) data: Bytes,
}

/// The tree as of an entry.
pub(super) struct GoSnapshot {
    pub(super) path: PathBuf,
    pub(super) index: u64,
    pub(super) tree: Value,
}

impl GoSnapshot {
    /// The newest file in `folder` that the log names.
    ///
    /// # Errors
    /// It is damaged, or cannot be read.
    pub(super) fn newest(folder: &Path, log: &GoLog) -> Result<Option<Self>, BackupError> {
        let mut marks = log.marks.clone();
        marks.sort_unstable();
        for (term, index) in marks.into_iter().rev().filter(|(_, index)| *index > 0) {
            let path = folder.join(format!("{term:016x}-{index:016x}.snap"));
            let bytes = match fs::read(&path) {
                Ok(bytes) => bytes,
                // The mark is written first, and the file may never have followed.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                Err(source) => return Err(BackupError::Open { what: "read", path, source }),
            };
            return match decode(&bytes) {
                Ok(tree) => Ok(Some(Self { path, index, tree })),
                Err(why) => Err(BackupError::File { path, why }),
            };
        }
        Ok(None)
    }
}

/// The tree in a file.
pub(super) fn decode(bytes: &[u8]) -> Result<Value, String> {
    let failed = |error: prost::DecodeError| error.to_string();
    let Checked { crc, data } = Checked::decode(bytes).map_err(failed)?;
    let got = crc32c::crc32c(&data);
    if crc != got {
        return Err(format!("its checksum is {got:08x}, expected {crc:08x}"));
    }
    let tree = Written::decode(data).map_err(failed)?.data;
    serde_json::from_slice(&tree).map_err(|error| error.to_string())
}
