//! Applies the rest of a member's log to its state offline, for the tools.

use std::io;

use super::applying::apply::{applied_state, state_entry};
use super::error::ConsensusError;
use super::raft::log_store::LogStore;
use super::raft::types::{
    LogId, decode_entry, decode_log_id, decode_vote, encode_log_id, position,
};
use super::recovery::check_log_covers;
use etcd_base::types::ids::MemberId;
use etcd_state::{Entry, Machine};
use etcd_storage::wal::{Frame, Recovered, Wal};

/// Bytes of log entries that the offline replay applies in one batch.
const BATCH_BYTES: u64 = 4 << 20;

/// Applies every log entry beyond the state, as `--force-new-cluster` does: the stored commit index
/// may be older than what was acknowledged to clients.
pub fn replay(
    wal: &Wal,
    recovered: &Recovered,
    machine: &mut Machine,
) -> Result<(), ConsensusError> {
    let mut log = Unapplied::open(wal, recovered, machine)?;
    loop {
        let entries = log.read()?;
        if entries.is_empty() {
            return Ok(());
        }
        machine.apply(entries).map_err(|error| ConsensusError::Core(error.to_string()))?;
    }
}

/// A vote as the WAL records it. Both numbers are zero if the member has never voted.
#[derive(Clone, Copy, Debug)]
pub struct CastVote {
    pub term: u64,
    pub candidate: MemberId,
}

/// The entries of a stopped member's log that are beyond its state.
pub struct Unapplied {
    /// The 1-based index up to which they are known to be committed. Later ones may be, too.
    pub committed: u64,
    /// The newest term that the member has voted in, and for whom.
    pub vote: CastVote,
    wal: Wal,
    /// The WAL index of the next entry; `None` if the log does not continue the state.
    next: Option<u64>,
}

impl Unapplied {
    /// Fails if the log does not fit the state.
    pub fn open(
        wal: &Wal,
        recovered: &Recovered,
        machine: &Machine,
    ) -> Result<Self, ConsensusError> {
        let log =
            LogStore::new(wal.clone(), recovered, MemberId(0)).map_err(ConsensusError::Log)?;
        let state = applied_state(machine).map_err(ConsensusError::Log)?;
        check_log_covers(&log, &state, machine.received().as_deref())?;
        let holds = |id: LogId| {
            let frames = wal.read(id.index..id.index + 1)?;
            Ok::<_, ConsensusError>(frames.first().map(|frame| frame.id == encode_log_id(id)))
        };
        let next = match state.applied {
            // The member had installed a snapshot, but not yet purged the log that the snapshot
            // supersedes.
            Some(applied) if holds(applied)? == Some(false) => None,
            applied => Some(applied.map_or(0, position)),
        };
        let committed = recovered.committed.as_deref().map(decode_log_id).transpose();
        let committed = match committed.map_err(ConsensusError::Log)? {
            Some(id) if Some(id) > state.applied && holds(id)? == Some(true) => position(id),
            _ => 0,
        };
        let vote = recovered.vote.as_deref().map(decode_vote).transpose();
        let vote = vote.map_err(ConsensusError::Log)?.map(|vote| vote.leader_id);
        let vote = CastVote {
            term: vote.map_or(0, |id| id.term),
            candidate: MemberId(vote.map_or(0, |id| id.voted_for)),
        };
        Ok(Self { committed, vote, wal: wal.clone(), next })
    }

    /// Reads the next entries; none at the end of the log.
    pub fn read(&mut self) -> Result<Vec<Entry>, ConsensusError> {
        let Some(next) = self.next else { return Ok(Vec::new()) };
        let frames = self.wal.read_some(next..u64::MAX, BATCH_BYTES)?;
        self.next = frames.last().map(|last| last.index + 1);
        let entries = frames.into_iter().map(decode_frame);
        entries.collect::<io::Result<_>>().map_err(ConsensusError::Log)
    }
}

/// Decodes a WAL frame into the entry that the state machine applies.
pub fn decode_frame(frame: Frame) -> io::Result<Entry> {
    decode_entry(decode_log_id(&frame.id)?, frame.payload).map(state_entry)
}
