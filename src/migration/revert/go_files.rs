//! Writes the Go etcd's WAL segment and `.snap` file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::iter;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use serde_json::{Map, Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{RevertError, entries};
use crate::go::log::{
    CRC, ConfState, ENTRY, Entry, HardState, METADATA, Mark, Metadata, Record, SNAPSHOT, STATE,
};
use crate::go::snapshot::Checked;
use crate::go::v2::V2Content;
use crate::go::v2_tree::REVERTED;
use etcd_base::types::identity::Identity;
use etcd_consensus::{CastVote, Configuration, Member};
use etcd_snapshot::SnapshotError;
use etcd_state::membership::Members;

/// An entry of the Go etcd's log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) term: u64,
    pub(super) index: u64,
}

impl ConfState {
    fn of(configuration: &Configuration) -> Self {
        let learners = configuration.members.iter().filter(|member| member.is_learner);
        let voters = configuration.voters.iter().map(|id| id.0).collect();
        Self { voters, learners: learners.map(|member| member.id.0).collect() }
    }
}

/// `raftpb.Snapshot`.
#[derive(Clone, PartialEq, Message)]
struct Snapshot {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
    #[prost(message, required, tag = "2")]
    metadata: SnapshotMetadata,
}

/// `raftpb.SnapshotMetadata`.
#[derive(Clone, PartialEq, Message)]
struct SnapshotMetadata {
    #[prost(message, required, tag = "1")]
    members: ConfState,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
}

/// The first segment of a WAL of the Go etcd.
pub(super) struct GoWal {
    file: BufWriter<File>,
    path: PathBuf,
    crc: u32,
    committed: u64,
    last: Position,
}

impl GoWal {
    /// Begins a log that is committed and compacted up to `base`.
    pub(super) fn create(
        path: &Path,
        identity: Identity,
        base: Position,
        configuration: &Configuration,
    ) -> Result<Self, RevertError> {
        let file = BufWriter::new(File::create(path).map_err(SnapshotError::io("create", path))?);
        let Position { term, index } = base;
        let mut wal = Self { file, path: path.to_owned(), crc: 0, committed: index, last: base };
        wal.write(CRC, &())?;
        wal.write(METADATA, &Metadata { node: identity.member.0, cluster: identity.cluster.0 })?;
        wal.write(SNAPSHOT, &Mark { index, term, members: Some(ConfState::of(configuration)) })?;
        Ok(wal)
    }

    /// Appends an entry for each request, and then fillers up to `last`, all of that term.
    pub(super) fn append(
        &mut self,
        requests: Vec<Bytes>,
        last: Position,
    ) -> Result<(), RevertError> {
        if last.index < self.last.index.saturating_add(requests.len() as u64) {
            return Err(RevertError::Unsettled(
                "a batch of requests that does not fit into the Go etcd's log",
            ));
        }
        let requests = requests.into_iter().chain(iter::repeat(entries::filler()));
        for (index, data) in (self.last.index + 1..=last.index).zip(requests) {
            self.write(ENTRY, &Entry { kind: 0, term: last.term, index, data })?;
        }
        self.last = last;
        Ok(())
    }

    /// Ends the log with the member's vote, which keeps a term from getting a second leader.
    pub(super) fn finish(
        mut self,
        CastVote { term, candidate }: CastVote,
    ) -> Result<(), RevertError> {
        let (term, vote) =
            if term < self.last.term { (self.last.term, 0) } else { (term, candidate.0) };
        self.write(STATE, &HardState { term, vote, commit: self.committed })?;
        Ok(self.file.flush().map_err(SnapshotError::io("write", &self.path))?)
    }

    /// Writes a frame: 8 bytes of length and padding size, the record, and padding to a multiple of 8.
    fn write(&mut self, kind: i64, content: &impl Message) -> Result<(), RevertError> {
        let data = content.encode_to_vec();
        self.crc = crc32c::crc32c_append(self.crc, &data);
        let mut record = Record { kind, crc: self.crc, data: Some(data.into()) }.encode_to_vec();
        let length = record.len() as u64;
        record.resize(record.len().next_multiple_of(8), 0);
        let padding = record.len() as u64 - length;
        let head = if padding == 0 { length } else { length | (0x80 | padding) << 56 };
        let written = self.file.write_all(&head.to_le_bytes());
        let written = written.and_then(|()| self.file.write_all(&record));
        Ok(written.map_err(SnapshotError::io("write", &self.path))?)
    }
}

/// Writes the `.snap` file of the entry `base` into `folder`. etcd 3.5 reads the members from it.
pub(super) fn write_snapshot(
    folder: &Path,
    Position { term, index }: Position,
    configuration: &Configuration,
    members: &Members,
    v2: &V2Content,
) -> Result<(), RevertError> {
    let data = v2_store(configuration, members, v2).to_string().into_bytes();
    let metadata = SnapshotMetadata { members: ConfState::of(configuration), index, term };
    let data = Snapshot { data, metadata }.encode_to_vec();
    let file = Checked { crc: crc32c::crc32c(&data), data: data.into() }.encode_to_vec();
    let path = folder.join(format!("{term:016x}-{index:016x}.snap"));
    Ok(fs::write(&path, file).map_err(SnapshotError::io("write", &path))?)
}

/// A v2 store with the present and the removed members, and the nodes of `v2`.
fn v2_store(configuration: &Configuration, members: &Members, v2: &V2Content) -> Value {
    let present = configuration.members.iter().map(|member| member_node(member, members));
    let removed = members.removed().map(|id| key(&format!("/0/removed_members/{:x}", id.0), ""));
    let lists = [directory("/0/members", present), directory("/0/removed_members", removed)];
    let lists = lists.into_iter().chain(v2.is_used.then(|| key(REVERTED, "")));
    let (_, root) = directory("/", [directory("/0", lists), directory("/1", client_nodes(v2))]);
    json!({ "Root": root, "CurrentIndex": v2.index, "CurrentVersion": 2 })
}

/// The nodes at the top of the clients' tree.
fn client_nodes(v2: &V2Content) -> Map<String, Value> {
    let mut children: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    // A directory sorts before all that is in it.
    for (path, stored) in v2.nodes.iter().rev() {
        let whole = format!("/1{path}");
        let (name, mut node) = match &stored.value {
            Some(value) => key(&whole, &String::from_utf8_lossy(value)),
            None => directory(&whole, children.remove(path.as_str()).unwrap_or_default()),
        };
        node["CreatedIndex"] = stored.created.into();
        node["ModifiedIndex"] = stored.modified.into();
        let expires = OffsetDateTime::UNIX_EPOCH + Duration::from_nanos(stored.expires);
        if let Some(time) = expires.format(&Rfc3339).ok().filter(|_| stored.expires != 0) {
            node["ExpireTime"] = time.into();
        }
        let above = path.rsplit_once('/').map_or("", |(above, _)| above);
        children.entry(above).or_default().insert(name, node);
    }
    children.remove("").unwrap_or_default()
}

fn member_node(member: &Member, members: &Members) -> Node {
    let path = format!("/0/members/{:x}", member.id.0);
    let raft = json!({ "peerURLs": member.peer_urls, "isLearner": member.is_learner });
    let own = match members.get(member.id) {
        Some(own) => json!({ "name": own.name, "clientURLs": own.client_urls }),
        None => json!({ "name": member.name }),
    };
    let keys = [("raftAttributes", raft), ("attributes", own)];
    directory(&path, keys.map(|(name, value)| key(&format!("{path}/{name}"), &value.to_string())))
}

/// A node of the v2 store, and its name in its directory.
type Node = (String, Value);

fn key(path: &str, value: &str) -> Node {
    node(path, value, None)
}

fn directory(path: &str, children: impl IntoIterator<Item = Node>) -> Node {
    node(path, "", Some(&children.into_iter().collect()))
}

fn node(path: &str, value: &str, children: Option<&Map<String, Value>>) -> Node {
    let node = json!({
        "Path": path,
        "CreatedIndex": 0,
        "ModifiedIndex": 0,
        "ExpireTime": "0001-01-01T00:00:00Z",
        "Value": value,
        "Children": children,
    });
    (path.rsplit('/').next().unwrap_or_default().to_owned(), node)
}
