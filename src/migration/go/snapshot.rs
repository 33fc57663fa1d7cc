//! The Go etcd's `.snap` files: the v2 store as a JSON tree, which holds the membership and the v2
//! keys.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use serde_json::Value;

use super::log::GoLog;
use crate::MigrationError;
use etcd_base::files;
use etcd_snapshot::SnapshotError;

/// `snappb.Snapshot`: a checksum and a snapshot of Raft.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Checked {
    #[prost(uint32, tag = "1")]
    pub(crate) crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) data: Bytes,
}

/// etcd's protobuf message `raftpb.Snapshot`, as stored in a `.snap` file.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Written {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) data: Bytes,
}

/// The path from `raftpb.Snapshot` to its voters.
#[derive(Clone, PartialEq, Message)]
struct WithMetadata {
    #[prost(message, required, tag = "2")]
    metadata: Metadata,
}

#[derive(Clone, PartialEq, Message)]
struct Metadata {
    #[prost(message, required, tag = "1")]
    members: ConfState,
}

#[derive(Clone, PartialEq, Message)]
struct ConfState {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
}

/// The v2 tree of a `.snap` file, as of log entry `index`.
pub(crate) struct GoSnapshot {
    pub(crate) path: PathBuf,
    pub(crate) index: u64,
    pub(crate) tree: Value,
    /// The voters that Raft counts, which it stores apart from the tree.
    pub(crate) voters: Vec<u64>,
}

impl GoSnapshot {
    /// Reads the newest `.snap` file in `folder` for which the WAL has a snapshot record. Like the
    /// Go etcd, it passes over a damaged one if the WAL reaches back to an older one, or to entry 1.
    pub(crate) fn newest(folder: &Path, log: &GoLog) -> Result<Option<Self>, MigrationError> {
        let mut marks = log.marks.clone();
        marks.sort_unstable();
        let mut newest = None;
        let mut damage = None;
        for (term, index) in marks.into_iter().rev().filter(|(_, index)| *index > 0) {
            let path = folder.join(format!("{term:016x}-{index:016x}.snap"));
            let bytes = match files::read(&path) {
                Ok(bytes) => bytes,
                // The WAL can have a snapshot record whose file was never written.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                Err(source) => {
                    return Err(SnapshotError::Open { what: "read", path, source }.into());
                }
            };
            match decode(&bytes) {
                Ok(tree) => {
                    newest = Some(Self {
                        path,
                        index,
                        tree,
                        voters: voters(&bytes).unwrap_or_default(),
                    });
                    break;
                }
                Err(why) => damage = damage.or(Some(SnapshotError::File { path, why }.into())),
            }
        }
        let next = newest.as_ref().map_or(0, |snapshot| snapshot.index).saturating_add(1);
        damage.filter(|_| log.complete_from > next).map_or(Ok(newest), Err)
    }
}

fn voters(bytes: &[u8]) -> Option<Vec<u64>> {
    let snapshot = WithMetadata::decode(Checked::decode(bytes).ok()?.data).ok()?;
    Some(snapshot.metadata.members.voters)
}

/// Verifies a `.snap` file's checksum and parses its JSON tree.
pub(crate) fn decode(bytes: &[u8]) -> Result<Value, String> {
    let failed = |error: prost::DecodeError| error.to_string();
    let Checked { crc, data } = Checked::decode(bytes).map_err(failed)?;
    let got = crc32c::crc32c(&data);
    if crc != got {
        return Err(format!("its checksum is {got:08x}, expected {crc:08x}"));
    }
    let tree = Written::decode(data).map_err(failed)?.data;
    serde_json::from_slice(&tree).map_err(|error| error.to_string())
}
