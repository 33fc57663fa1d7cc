//! The few facts about the state as a whole, as stored.

use bytes::Bytes;

use super::error::StateError;
use crate::storage::engine::{Batch, Space, View};

/// Written with every batch: how far the log is applied, and what that came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Progress {
    /// Index of the newest applied entry.
    pub(super) applied: u64,
    /// The revision after it.
    pub(super) revision: i64,
    /// Bytes of all records that were ever written, up to it.
    pub(super) written: u64,
    /// The id of that entry, opaque.
    pub(super) log_id: Bytes,
}

impl Default for Progress {
    /// That of an empty store, which is at revision 1.
    fn default() -> Self {
        Self { applied: 0, revision: 1, written: 0, log_id: Bytes::new() }
    }
}

/// Compactions; both -1 before the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Compactions {
    /// Accepted: reads below it fail.
    pub(super) scheduled: i64,
    /// Carried out: compacted records are deleted.
    pub(super) finished: i64,
}

impl Default for Compactions {
    fn default() -> Self {
        Self { scheduled: -1, finished: -1 }
    }
}

/// How far the history of API version 2 is trimmed: up to there its keys are as after a compaction, and revisions
/// may have no records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct V2Trim {
    /// Zero before the first trim.
    pub(super) revision: i64,
    /// The newest trim whose records are deleted. Not stored: every start sweeps these few keys again.
    pub(super) finished: i64,
}

const V2_TRIMMED: &[u8] = b"v2_trimmed";
const PROGRESS: &[u8] = b"progress";
const COMPACTIONS: &[u8] = b"compactions";
const FREED: &[u8] = b"freed";
const MEMBERSHIP: &[u8] = b"membership";
const RECEIVED: &[u8] = b"received";

impl Progress {
    /// The stored progress; `None` before the first entry.
    pub(super) fn load(view: &View) -> Result<Option<Self>, StateError> {
        let Some(bytes) = view.get(Space::Meta, PROGRESS)? else { return Ok(None) };
        match Self::decode(&bytes) {
            Some(progress) => Ok(Some(progress)),
            None => Err(damaged("the progress record", &bytes)),
        }
    }

    pub(super) fn store(&self, batch: &mut Batch) {
        let mut bytes = Vec::with_capacity(24 + self.log_id.len());
        bytes.extend_from_slice(&self.applied.to_be_bytes());
        bytes.extend_from_slice(&self.revision.to_be_bytes());
        bytes.extend_from_slice(&self.written.to_be_bytes());
        bytes.extend_from_slice(&self.log_id);
        batch.put(Space::Meta, PROGRESS, &bytes);
    }

    pub(super) fn decode(bytes: &Bytes) -> Option<Self> {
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
    pub(super) fn load(view: &View) -> Result<Self, StateError> {
        let Some(bytes) = view.get(Space::Meta, COMPACTIONS)? else {
            return Ok(Self::default());
        };
        Self::decode(&bytes).ok_or_else(|| damaged("the compaction record", &bytes))
    }

    pub(super) fn store(self, batch: &mut Batch) {
        batch.put(Space::Meta, COMPACTIONS, &self.encode());
    }

    pub(super) fn encode(self) -> Vec<u8> {
        [self.scheduled, self.finished].map(i64::to_be_bytes).concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (scheduled, rest) = bytes.split_first_chunk::<8>()?;
        let finished = <[u8; 8]>::try_from(rest).ok()?;
        let [scheduled, finished] = [*scheduled, finished].map(i64::from_be_bytes);
        Some(Self { scheduled, finished })
    }
}

impl V2Trim {
    pub(super) fn load(view: &View) -> Result<Self, StateError> {
        let Some(bytes) = view.get(Space::Meta, V2_TRIMMED)? else { return Ok(Self::default()) };
        let revision = <[u8; 8]>::try_from(&*bytes).map(i64::from_be_bytes);
        let revision =
            revision.map_err(|_| damaged("the trimmed revision of version 2", &bytes))?;
        Ok(Self { revision, finished: 0 })
    }

    pub(super) fn store(self, batch: &mut Batch) {
        if self.revision > 0 {
            batch.put(Space::Meta, V2_TRIMMED, &self.revision.to_be_bytes());
        }
    }

    pub(super) fn is_unfinished(self) -> bool {
        self.finished < self.revision
    }
}

/// Bytes of all records that compactions have deleted.
pub(super) fn freed(view: &View) -> Result<u64, StateError> {
    let Some(bytes) = view.get(Space::Meta, FREED)? else { return Ok(0) };
    let number = <[u8; 8]>::try_from(&*bytes).map(u64::from_be_bytes);
    number.map_err(|_| damaged("what compactions have freed", &bytes))
}

pub(super) fn store_freed(freed: u64, batch: &mut Batch) {
    batch.put(Space::Meta, FREED, &freed.to_be_bytes());
}

/// The stored membership, opaque.
pub(super) fn membership(view: &View) -> Result<Option<Bytes>, StateError> {
    Ok(view.get(Space::Meta, MEMBERSHIP)?)
}

pub(super) fn store_membership(membership: &[u8], batch: &mut Batch) {
    batch.put(Space::Meta, MEMBERSHIP, membership);
}

/// The id of the entry at which the state was received from another member; `None` if it never was.
pub(super) fn received(view: &View) -> Result<Option<Bytes>, StateError> {
    Ok(view.get(Space::Meta, RECEIVED)?)
}

/// Says that the state was received at this entry.
pub(super) fn store_received(log_id: &[u8], batch: &mut Batch) {
    batch.put(Space::Meta, RECEIVED, log_id);
}

pub(super) fn damaged(what: &str, bytes: &[u8]) -> StateError {
    StateError::Damaged { what: what.into(), why: format!("{} bytes do not read", bytes.len()) }
}
