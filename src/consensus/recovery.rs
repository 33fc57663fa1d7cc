//! Log and state as they were left, and whether they fit together.

use super::applying::apply::applied_state;
use super::applying::state_machine::{Durable, position};
use super::error::ConsensusError;
use super::force_new_cluster;
use super::member_parts::{Beginning, Parts};
use super::raft::log_store::LogStore;
use super::raft::types::decode_log_id;

/// The log and the state, found to fit together.
pub(super) async fn open_log(parts: &mut Parts) -> Result<(LogStore, Durable), ConsensusError> {
    let (wal, id) = (parts.wal.clone(), parts.identity.member);
    let mut log = LogStore::new(wal, &parts.recovered, id).map_err(ConsensusError::Log)?;
    // What it starts with counts as a snapshot, and the log may be cut up to there.
    if parts.machine.applied().is_some() {
        parts.machine.persist().map_err(|error| ConsensusError::Core(error.to_string()))?;
    }
    let state = applied_state(&parts.machine).map_err(ConsensusError::Log)?;
    check_log_covers(&log, &state, parts.machine.received().as_deref())?;
    if parts.beginning == Beginning::Alone {
        force_new_cluster::forget_others(&mut log, &state, id)
            .await
            .map_err(ConsensusError::Log)?;
    } else {
        log.note_members(&state.membership);
    }
    Ok((log, state))
}

/// The state never holds more than the log: an entry is durable there before it is applied. If it
/// does, the end of the log was lost, and entries that clients were told of with it; unless the state
/// is just as it was received from another member, and the log was not cut yet.
pub(super) fn check_log_covers(
    log: &LogStore,
    state: &Durable,
    received: Option<&[u8]>,
) -> Result<(), ConsensusError> {
    let last = log.last().map_err(ConsensusError::Log)?;
    let received = received.map(decode_log_id).transpose().map_err(ConsensusError::Log)?;
    match (state.applied, last) {
        (Some(applied), _) if Some(applied) == received => Ok(()),
        // A restored state has a low term and a high index, so the log from before the restore sorts after it.
        (Some(applied), last)
            if last.is_none_or(|last| applied > last || applied.index > last.index) =>
        {
            let last = last.map_or(0, position);
            Err(ConsensusError::LogBehindState { applied: position(applied), last })
        }
        (applied, _) => check_state_reaches_log(log, applied.map_or(0, position)),
    }
}

/// Nor is the state older than the oldest entry of the log: it is made durable before the log is cut.
fn check_state_reaches_log(log: &LogStore, applied: u64) -> Result<(), ConsensusError> {
    let purged = log.purged().map_err(ConsensusError::Log)?.map_or(0, position);
    if applied < purged {
        return Err(ConsensusError::StateBehindLog { applied, purged });
    }
    Ok(())
}
