//! Opens the Raft log at startup and checks that it is consistent with the state machine.

use super::applying::apply::{Durable, applied_state};
use super::error::ConsensusError;
use super::force_new_cluster;
use super::peers::HistoryGuard;
use super::raft::log_store::LogStore;
use super::raft::types::{decode_log_id, position};
use super::settings::{Bootstrap, Parts};

/// Opens the log and the history, checks the log against the state, and applies
/// `--force-new-cluster` if requested.
pub(super) async fn open_log(
    parts: &mut Parts,
) -> Result<(LogStore, Durable, HistoryGuard), ConsensusError> {
    commit_what_was_applied(parts)?;
    let wal = parts.wal.clone();
    let id = parts.identity.member;
    let mut log = LogStore::new(wal, &parts.recovered, id).map_err(ConsensusError::Log)?;
    // Sync the state first: it counts as a snapshot from now on, so the log may be purged up to it.
    if parts.machine.applied().is_some() {
        parts.machine.persist().map_err(|error| ConsensusError::Core(error.to_string()))?;
    }
    let state = applied_state(&parts.machine).map_err(ConsensusError::Log)?;
    check_log_covers(&log, &state, parts.machine.received().as_deref())?;
    let is_forced = parts.bootstrap == Bootstrap::Alone;
    let leaves_others = is_forced
        && force_new_cluster::has_others(&mut log, &state.membership, id)
            .await
            .map_err(ConsensusError::Log)?;
    let history = HistoryGuard::open(parts, &state, leaves_others)?;
    if is_forced {
        force_new_cluster::forget_others(&mut log, &state, id)
            .await
            .map_err(ConsensusError::Log)?;
    } else {
        log.note_members(&state.membership);
    }
    Ok((log, state, history))
}

/// Raises the WAL's committed mark to the entry that the last process has applied, if the WAL has it.
fn commit_what_was_applied(parts: &mut Parts) -> Result<(), ConsensusError> {
    let decode = |id: Option<&[u8]>| decode_log_id(id?).ok();
    let committed = decode(parts.recovered.committed.as_deref());
    if let Some(applied) =
        decode(parts.applied.read().as_deref()).filter(|id| Some(*id) > committed)
        && let Some(entry) = parts.wal.position(applied.index).map_err(ConsensusError::Wal)?
        && decode(Some(&entry.id)) == Some(applied)
    {
        parts.recovered.committed = Some(entry.id);
    }
    Ok(())
}

/// Checks that the log reaches at least as far as the state, since entries are synced before they
/// are applied. If not, acknowledged entries were lost. The exception is a state just installed
/// from a snapshot, before the log was purged.
pub(super) fn check_log_covers(
    log: &LogStore,
    state: &Durable,
    received: Option<&[u8]>,
) -> Result<(), ConsensusError> {
    let last = log.last().map_err(ConsensusError::Log)?;
    let received = received.map(decode_log_id).transpose().map_err(ConsensusError::Log)?;
    match (state.applied, last) {
        // Compare indexes too: a restored state's log ID can have a lower term but a higher index.
        (Some(applied), last)
            if Some(applied) != received
                && last.is_none_or(|last| applied > last || applied.index > last.index) =>
        {
            let last = last.map_or(0, position);
            Err(ConsensusError::LogBehindState { applied: position(applied), last })
        }
        (applied, _) => check_state_reaches_log(log, applied.map_or(0, position)),
    }
}

/// Checks that the state reaches the purged end of the log, since it is synced before every purge.
fn check_state_reaches_log(log: &LogStore, applied: u64) -> Result<(), ConsensusError> {
    let purged = log.purged().map_err(ConsensusError::Log)?.map_or(0, position);
    if applied < purged {
        return Err(ConsensusError::StateBehindLog { applied, purged });
    }
    Ok(())
}
