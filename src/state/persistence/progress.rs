//! The small records in the `Meta` keyspace: apply progress, compactions and membership.

use bytes::Bytes;

use crate::error::StateError;
use etcd_storage::engine::{Batch, Space, View};

/// How far the Raft log is applied. Written atomically with every batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Index of the newest applied entry.
    pub(crate) applied: u64,
    /// The MVCC revision after the newest applied entry.
    pub(crate) revision: i64,
    /// Total bytes of all MVCC records ever written, including those compacted since.
    pub(crate) written: u64,
    /// Log ID of the newest applied entry, as consensus encodes it.
    pub(crate) log_id: Bytes,
}

impl Default for Progress {
    /// An empty store is at revision 1.
    fn default() -> Self {
        Self { applied: 0, revision: 1, written: 0, log_id: Bytes::new() }
    }
}

/// The scheduled and the finished compaction revision; both are -1 before the first compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Compactions {
    /// The newest accepted compaction. Reads below it fail.
    pub(crate) scheduled: i64,
    /// The newest compaction whose records are all deleted.
    pub(crate) finished: i64,
}

impl Default for Compactions {
    fn default() -> Self {
        Self { scheduled: -1, finished: -1 }
    }
}

/// How far the v2 API's history is trimmed. Up to there its keys are compacted, and revisions may
/// have no records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct V2Trim {
    /// The revision up to which the v2 API's history is compacted; zero if it never was.
    pub(crate) revision: i64,
    /// The revision up to which compacted v2 history has been physically deleted. Not stored: the
    /// v2 keys are few, so every start compacts them again.
    pub(crate) finished: i64,
}

const V2_TRIMMED: &[u8] = b"v2_trimmed";
const PROGRESS: &[u8] = b"progress";
const COMPACTIONS: &[u8] = b"compactions";
const FREED: &[u8] = b"freed";
const SWEPT: &[u8] = b"swept";
const MEMBERSHIP: &[u8] = b"membership";
const TRAIL: &[u8] = b"trail";
const RECEIVED: &[u8] = b"received";

impl Progress {
    /// Loads how far the Raft log is applied; `None` if no entry was ever applied.
    pub(crate) fn load(view: &View) -> Result<Option<Self>, StateError> {
        let Some(bytes) = view.get(Space::Meta, PROGRESS)? else { return Ok(None) };
        match Self::decode(&bytes) {
            Some(progress) => Ok(Some(progress)),
            None => Err(damaged("the progress record", &bytes)),
        }
    }

    pub(crate) fn store(&self, batch: &mut Batch) {
        let mut bytes = Vec::with_capacity(24 + self.log_id.len());
        bytes.extend_from_slice(&self.applied.to_be_bytes());
        bytes.extend_from_slice(&self.revision.to_be_bytes());
        bytes.extend_from_slice(&self.written.to_be_bytes());
        bytes.extend_from_slice(&self.log_id);
        batch.put(Space::Meta, PROGRESS, &bytes);
    }

    pub(crate) fn decode(bytes: &Bytes) -> Option<Self> {
        let (applied, rest) = bytes.split_first_chunk::<8>()?;
        let (revision, rest) = rest.split_first_chunk::<8>()?;
        let (written, log_id) = rest.split_first_chunk::<8>()?;
        Some(Self {
            applied: u64::from_be_bytes(*applied),
            revision: i64::from_be_bytes(*revision),
            written: u64::from_be_bytes(*written),
            log_id: Bytes::copy_from_slice(log_id),
        })
    }
}

impl Compactions {
    pub(crate) fn load(view: &View) -> Result<Self, StateError> {
        let Some(bytes) = view.get(Space::Meta, COMPACTIONS)? else {
            return Ok(Self::default());
        };
        Self::decode(&bytes).ok_or_else(|| damaged("the compaction record", &bytes))
    }

    pub(crate) fn store(self, batch: &mut Batch) {
        batch.put(Space::Meta, COMPACTIONS, &self.encode());
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        [self.scheduled, self.finished].map(i64::to_be_bytes).concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (scheduled, rest) = bytes.split_first_chunk::<8>()?;
        let finished = <[u8; 8]>::try_from(rest).ok()?;
        let [scheduled, finished] = [*scheduled, finished].map(i64::from_be_bytes);
        Some(Self { scheduled, finished })
    }
}

impl V2Trim {
    pub(crate) fn load(view: &View) -> Result<Self, StateError> {
        let Some(bytes) = view.get(Space::Meta, V2_TRIMMED)? else { return Ok(Self::default()) };
        let revision = <[u8; 8]>::try_from(&*bytes).map(i64::from_be_bytes);
        let revision =
            revision.map_err(|_| damaged("the trimmed revision of version 2", &bytes))?;
        Ok(Self { revision, finished: 0 })
    }

    pub(crate) fn store(self, batch: &mut Batch) {
        if self.revision > 0 {
            batch.put(Space::Meta, V2_TRIMMED, &self.revision.to_be_bytes());
        }
    }

    pub(crate) fn is_unfinished(self) -> bool {
        self.finished < self.revision
    }
}

/// Bytes of all records that compactions have deleted.
pub(crate) fn freed(view: &View) -> Result<u64, StateError> {
    let Some(bytes) = view.get(Space::Meta, FREED)? else { return Ok(0) };
    let number = <[u8; 8]>::try_from(&*bytes).map(u64::from_be_bytes);
    number.map_err(|_| damaged("the stored count of bytes freed by compactions", &bytes))
}

pub(crate) fn store_freed(freed: u64, batch: &mut Batch) {
    batch.put(Space::Meta, FREED, &freed.to_be_bytes());
}

/// The revision above which no compaction has deleted a record. It stays below `scheduled` until
/// the first deletion for that compaction, which changes [`freed`] in earlier releases too.
pub(crate) fn deleted_up_to(view: &View, scheduled: i64) -> Result<i64, StateError> {
    let (revision, freed_then) = match view.get(Space::Meta, SWEPT)? {
        None => (-1, 0),
        Some(bytes) => decode_swept(&bytes).ok_or_else(|| damaged("the last sweep", &bytes))?,
    };
    Ok(if freed(view)? == freed_then { revision } else { scheduled })
}

/// Records that the compaction at `revision` has ended with [`freed`] at `freed`.
pub(crate) fn store_swept(revision: i64, freed: u64, batch: &mut Batch) {
    batch.put(Space::Meta, SWEPT, &[revision.to_be_bytes(), freed.to_be_bytes()].concat());
}

fn decode_swept(bytes: &[u8]) -> Option<(i64, u64)> {
    let (revision, rest) = bytes.split_first_chunk::<8>()?;
    let freed = <[u8; 8]>::try_from(rest).ok()?;
    Some((i64::from_be_bytes(*revision), u64::from_be_bytes(freed)))
}

/// Loads the membership, as consensus encoded it.
pub(crate) fn membership(view: &View) -> Result<Option<Bytes>, StateError> {
    Ok(view.get(Space::Meta, MEMBERSHIP)?)
}

pub(crate) fn store_membership(membership: &[u8], batch: &mut Batch) {
    batch.put(Space::Meta, MEMBERSHIP, membership);
}

/// Loads the terms of the applied entries, as consensus encoded them.
pub(crate) fn trail(view: &View) -> Result<Option<Bytes>, StateError> {
    Ok(view.get(Space::Meta, TRAIL)?)
}

pub(crate) fn store_trail(trail: &[u8], batch: &mut Batch) {
    batch.put(Space::Meta, TRAIL, trail);
}

/// Loads the log ID of the last snapshot installed from another member, if any.
pub(crate) fn received(view: &View) -> Result<Option<Bytes>, StateError> {
    Ok(view.get(Space::Meta, RECEIVED)?)
}

/// Records the log ID at which this state was received as a snapshot.
pub(crate) fn store_received(log_id: &[u8], batch: &mut Batch) {
    batch.put(Space::Meta, RECEIVED, log_id);
}

pub(crate) fn damaged(what: &str, bytes: &[u8]) -> StateError {
    StateError::Damaged {
        what: what.into(),
        why: format!("the stored value ({} bytes) cannot be decoded", bytes.len()),
    }
}
