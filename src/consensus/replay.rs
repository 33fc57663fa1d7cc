//! Brings a state up to the end of its log without a cluster, for tools.

use std::io;

use super::applying::apply::{applied_state, state_entry};
use super::error::ConsensusError;
use super::raft::log_store::LogStore;
use super::raft::types::{LogEntry, decode_entry, decode_log_id, encode_log_id};
use super::recovery::check_log_covers;
use crate::state::Machine;
use crate::storage::wal::{Frame, Recovered, Wal};
use crate::types::ids::MemberId;

/// Bytes of entries that are applied at once.
const BATCH_BYTES: u64 = 4 << 20;

/// Applies every entry that the log has beyond the state, as `--force-new-cluster` does: the commit index on disk may be
/// older than what clients were told.
///
/// # Errors
/// Log and state do not fit together, or one of them failed.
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
        // The member had received a snapshot, and not yet dropped the log that it overrules.
        return Ok(());
    }
    loop {
        let frames = wal.read_some(next..u64::MAX, BATCH_BYTES)?;
        let Some(last) = frames.last() else { return Ok(()) };
        next = last.index + 1;
        let entries = frames.into_iter().map(|frame| decode(frame).map(state_entry));
        let entries = entries.collect::<io::Result<_>>().map_err(ConsensusError::Log)?;
        machine.apply(entries).map_err(|error| ConsensusError::Core(error.to_string()))?;
    }
}

fn decode(frame: Frame) -> io::Result<LogEntry> {
    decode_entry(decode_log_id(&frame.id)?, frame.payload)
}
