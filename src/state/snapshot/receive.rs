//! Receives a snapshot from another member into a second fjall database beside the running one.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::chunk;
use super::chunk::{Body, Chunk, ChunkError, Totals};
use super::received_index::ReceivedIndex;
use crate::error::StateError;
use crate::persistence::load::Loaded;
use crate::persistence::progress;
use etcd_base::failpoint::{self, Point};
use etcd_storage::StorageError;
use etcd_storage::bulk_load::BulkLoad;
use etcd_storage::disk_space::{FreeSpace, Space as DiskSpace};
use etcd_storage::engine::{self, Engine, Space};
use etcd_storage::generations::{Fresh, Generations};

/// The directories and fjall options for receiving snapshots. Clones share them.
#[derive(Clone, Debug)]
pub struct SnapshotInbox {
    /// Allocates state directories and switches the current one.
    pub generations: Generations,
    /// The running database's options, also used for the one that a snapshot is received into.
    pub engine: engine::Options,
}

/// Why receiving a snapshot failed.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    /// A chunk is corrupt or malformed. It was not stored and may be sent again.
    #[error("snapshot chunk {wanted} arrived damaged: {cause}")]
    Damaged { wanted: u64, cause: ChunkError },
    /// The chunk belongs to another snapshot and was not stored.
    #[error(
        "received a chunk of snapshot {got:016x} during the transfer of snapshot {expected:016x}"
    )]
    OtherImage { expected: u64, got: u64 },
    /// The snapshot chunk's number is higher than the next expected one, so it was not stored.
    #[error("received snapshot chunk {got}, expected chunk {wanted}")]
    Gap { wanted: u64, got: u64 },
    #[error("chunk {number} of the snapshot holds keys that are not in order")]
    Unordered { number: u64 },
    #[error("received snapshot chunk {got}, but the snapshot has only {chunks} chunks")]
    PastEnd { chunks: u64, got: u64 },
    #[error("the snapshot is incomplete: chunk {wanted} has not arrived")]
    Unfinished { wanted: u64 },
    /// Every snapshot chunk was valid, but the totals differ from those in the final chunk.
    #[error("the snapshot has {got} {what}, expected {expected}")]
    Totals { what: &'static str, expected: u64, got: u64 },
    /// The disk has no room for the snapshot's database beside the running one.
    #[error("no space to receive a snapshot: {free} bytes are free")]
    NoSpace { free: u64 },
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The received snapshot does not load as a consistent state machine.
    #[error("the received snapshot cannot be used: {0}")]
    State(#[from] StateError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkOutcome {
    /// The snapshot chunk was stored, and more must follow.
    Stored,
    /// The snapshot chunk was a duplicate and was ignored.
    Known,
    /// The snapshot chunk was the final one, so [`Receiver::finish`] may be called.
    Last,
}

/// Receives the chunks of one snapshot. If it is dropped or fails, its files are removed. Every
/// method may block on disk.
pub struct Receiver {
    // Fields drop in order: the database must close before `fresh` removes its directory.
    records: BulkLoad,
    fresh: Fresh,
    index: ReceivedIndex,
    /// The pairs of all keyspaces but the records, by chunk. A member holds their contents in memory
    /// anyway.
    others: Vec<Vec<(Space, Bytes, Bytes)>>,
    image: Option<u64>,
    wanted: u64,
    pairs: u64,
    sum: u64,
    newest: Option<(usize, Bytes)>,
    end: Option<Totals>,
    space: DiskSpace,
    begun: Instant,
}

impl Receiver {
    /// Opens a new engine in an empty state directory.
    pub fn create(intake: &SnapshotInbox) -> Result<Self, ReceiveError> {
        let fresh = intake.generations.begin()?;
        let records = BulkLoad::start(&fresh.path(), &intake.engine)?;
        Ok(Self {
            records,
            fresh,
            index: ReceivedIndex::new(),
            others: Vec::new(),
            image: None,
            wanted: 0,
            pairs: 0,
            sum: 0,
            newest: None,
            end: None,
            space: intake.engine.space.clone(),
            begun: Instant::now(),
        })
    }

    /// Number of the next expected chunk, from zero. An interrupted transfer resumes there.
    pub fn wanted(&self) -> u64 {
        self.wanted
    }

    /// Stores the next chunk and ignores duplicates. After `Damaged` or `Gap` nothing of the chunk
    /// is stored and the transfer can continue; it must restart after any other error.
    pub fn take(&mut self, chunk: Bytes) -> Result<ChunkOutcome, ReceiveError> {
        let wanted = self.wanted;
        let chunk =
            Chunk::decode(chunk).map_err(|cause| ReceiveError::Damaged { wanted, cause })?;
        let image = chunk.image;
        let number = chunk.number;
        if let Some(expected) = self.image.filter(|expected| *expected != image) {
            return Err(ReceiveError::OtherImage { expected, got: image });
        }
        if number < wanted {
            return Ok(ChunkOutcome::Known);
        }
        if let Some(Totals { chunks, .. }) = self.end {
            return Err(ReceiveError::PastEnd { chunks, got: number });
        }
        if number > wanted {
            return Err(ReceiveError::Gap { wanted, got: number });
        }
        let taken = match chunk.body {
            Body::Pairs(body) => {
                self.store(number, body)?;
                failpoint::hit(Point::ChunkStored);
                ChunkOutcome::Stored
            }
            Body::End(totals) => {
                self.end = Some(totals);
                ChunkOutcome::Last
            }
        };
        self.image = Some(image);
        self.wanted += 1;
        Ok(taken)
    }

    /// Checks all key-value pairs of a snapshot chunk, and only then stores them.
    fn store(&mut self, number: u64, body: Bytes) -> Result<(), ReceiveError> {
        // Refuse the snapshot when disk space is scarce, so that the running database can use it.
        if self.space.refresh() < FreeSpace::Ample {
            return Err(ReceiveError::NoSpace { free: self.space.free() });
        }
        let sum = chunk::chain(self.sum, &body);
        let mut records = Vec::new();
        let mut others = Vec::new();
        let mut newest = self.newest.clone();
        for pair in chunk::pairs(body) {
            let (space, key, value) =
                pair.map_err(|cause| ReceiveError::Damaged { wanted: number, cause })?;
            let position = (space.slot(), key);
            if newest.is_some_and(|newest| newest >= position) {
                return Err(ReceiveError::Unordered { number });
            }
            if space == Space::Records {
                records.push((position.1.clone(), value));
            } else {
                others.push((space, position.1.clone(), value));
            }
            newest = Some(position);
        }
        let pairs = (records.len() + others.len()) as u64;
        for (key, value) in &records {
            self.index.add(key, value.clone())?;
        }
        self.records.add(records)?;
        if !others.is_empty() {
            self.others.push(others);
        }
        self.pairs += pairs;
        self.sum = sum;
        // Copy the key, because it is a slice that keeps the whole chunk alive.
        self.newest = newest.map(|(space, key)| (space, Bytes::copy_from_slice(&key)));
        Ok(())
    }

    /// Verifies the snapshot's counts and checksum, loads the state and syncs it. On error the
    /// received data is discarded.
    pub fn finish(self) -> Result<Received, ReceiveError> {
        let wanted = self.wanted;
        let totals = self.end.ok_or(ReceiveError::Unfinished { wanted })?;
        for (what, expected, got) in [
            ("chunks", totals.chunks, self.wanted),
            ("pairs", totals.pairs, self.pairs),
            ("as its checksum", totals.sum, self.sum),
        ] {
            if expected != got {
                return Err(ReceiveError::Totals { what, expected, got });
            }
        }
        // On error this drops before `self.fresh`, so the database closes before it is removed.
        let engine = self.records.finish()?;
        for pairs in self.others {
            let mut batch = engine.batch();
            for (space, key, value) in pairs {
                batch.put_bytes(space, key, value);
            }
            batch.commit()?;
        }
        let mut loaded = self.index.into_state(&engine)?;
        let log_id = loaded.log_state.progress.log_id.clone();
        let mut batch = engine.batch();
        progress::store_received(&log_id, &mut batch);
        batch.commit()?;
        loaded.log_state.received = Some(log_id);
        let synced = Instant::now();
        engine.persist()?;
        let ended = Instant::now();
        let took = ended - self.begun;
        let sync = ended - synced;
        Ok(Received { loaded, engine, fresh: self.fresh, took, sync })
    }
}

/// A complete, synced snapshot, ready for
/// [`Machine::install_snapshot`](crate::Machine::install_snapshot). Dropping it removes its
/// files, which may block; see [`Self::hold`].
pub struct Received {
    pub(crate) loaded: Loaded,
    // Fields drop in order: the database must close before `fresh` removes its directory.
    pub(crate) engine: Engine,
    pub(crate) fresh: Fresh,
    /// Duration of the whole snapshot transfer; `sync` is that of the final disk sync alone.
    pub(crate) took: Duration,
    pub(crate) sync: Duration,
}

impl Received {
    /// Log ID of the newest entry in the snapshot; `None` if nothing was ever applied.
    pub fn applied(&self) -> Option<Bytes> {
        let log_state = &self.loaded.log_state;
        log_state.started.then(|| log_state.progress.log_id.clone())
    }

    /// The newest membership in the snapshot, as consensus encoded it.
    pub fn membership(&self) -> Option<Bytes> {
        self.loaded.log_state.membership.clone()
    }

    /// Returns a handle that keeps the snapshot's files, so that the blocking cleanup happens where
    /// the handle is dropped.
    pub fn hold(&self) -> impl Send + use<> {
        // Tuples drop in order, so the database closes before its directory is removed.
        (self.engine.clone(), self.fresh.clone())
    }

    pub fn revision(&self) -> i64 {
        self.loaded.log_state.progress.revision
    }
}
