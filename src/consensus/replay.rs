//! Applies the rest of a member's log to its state offline, for the tools.

use std::io;

use super::applying::apply::{applied_state, state_entry};
use super::error::ConsensusError;
use super::raft::log_store::LogStore;
use super::raft::types::{decode_entry, decode_log_id, encode_log_id};
use super::recovery::check_log_covers;
use crate::state::{Entry, Machine};
use crate::storage::wal::{Frame, Recovered, Wal};
use crate::types::ids::MemberId;

/// Bytes of log entries that the offline replay applies in one batch.
const BATCH_BYTES: u64 = 4 << 20;

/// Applies every log entry beyond the state, as `--force-new-cluster` does: the stored commit index
/// may be older than what was acknowledged to clients.
pub fn replay(
    wal: &Wal,
    recovered: &Recovered,
    machine: &mut Machine,
) -> Result<(), ConsensusError> {
    let log = LogStore::new(wal.clone(), recovered, MemberId(0)).map_err(ConsensusError::Log)?;
    let state = applied_state(machine).map_err(ConsensusError::Log)?;
    check_log_covers(&log, &state, machine.received().as_deref())?;
    let mut next = state.applied.map_or(0, |applied| applied.index + 1);
    if let Some(applied) = state.applied
        && let Some(frame) = wal.read(applied.index..next)?.first()
        && frame.id != encode_log_id(applied)
    {
        // The member had installed a snapshot, but not yet purged the log that the snapshot
        // supersedes.
        return Ok(());
    }
    loop {
        let frames = wal.read_some(next..u64::MAX, BATCH_BYTES)?;
        let Some(last) = frames.last() else { return Ok(()) };
        next = last.index + 1;
        let entries = frames.into_iter().map(decode_frame);
        let entries = entries.collect::<io::Result<_>>().map_err(ConsensusError::Log)?;
        machine.apply(entries).map_err(|error| ConsensusError::Core(error.to_string()))?;
    }
}

/// Decodes a WAL frame into the entry that the state machine applies.
pub fn decode_frame(frame: Frame) -> io::Result<Entry> {
    decode_entry(decode_log_id(&frame.id)?, frame.payload).map(state_entry)
}
