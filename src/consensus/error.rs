//! Errors of proposals, linearizable reads, leadership transfer and the start of Raft.

use std::io;

use etcd_base::types::ids::MemberId;
use etcd_lifecycle::Exclusion;
use etcd_storage::wal::WalError;
use etcd_storage::{REPAIR, StorageError};

/// Why a proposal has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The encoded request is larger than the member accepts; nothing was proposed.
    #[error("request of {size} bytes is larger than the {limit} bytes this member accepts")]
    TooLarge { size: usize, limit: usize },
    /// The apply backlog or the proposal queue is full; nothing was proposed.
    #[error("too many requests are waiting to be applied; try again later")]
    TooManyRequests,
    /// No leader was available before the request timed out; nothing was proposed.
    #[error("no leader accepted the request in time")]
    Deadline,
    /// The request was proposed and not applied in time; it may still be applied.
    #[error("the request was proposed but not applied in time")]
    Timeout,
    /// Like [`Self::Timeout`], for a request that began shortly before a new leader was elected.
    #[error("the request was proposed but not applied in time, possibly because a leader failed")]
    TimeoutLeaderFail,
    /// Like [`Self::Timeout`], for a request during which this member lost its connection to the
    /// leader or, as the leader, to a quorum.
    #[error(
        "the request was proposed but not applied in time, possibly because a connection was lost"
    )]
    TimeoutConnectionLost,
    /// The request was applied, but reached this member inside a snapshot, which holds no outcomes.
    #[error(
        "the request was applied, but this member does not know the result, because it caught up \
         from a snapshot"
    )]
    OutcomeUnknown,
    /// The request was bound to a leader's term, and that term is over; nothing was proposed.
    #[error("the leader changed after the request was submitted")]
    LeaderChanged,
    #[error("the member is stopping")]
    Stopped,
}

/// Why a linearizable read failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// A quorum did not confirm the leader in time, or the read index was not applied in time.
    #[error("the read was not confirmed by a quorum in time")]
    Timeout,
    #[error("the leader changed while the read was waiting")]
    LeaderChanged,
    #[error("the member is stopping")]
    Stopped,
}

/// Why a leadership transfer failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    #[error("this member is not the leader")]
    NotLeader,
    /// The transferee is a learner or not a member.
    #[error("the target of the leadership transfer is not a voter of this cluster")]
    BadTarget,
    #[error("the target member did not become leader in time")]
    Timeout,
    #[error("the member is stopping")]
    Stopped,
}

/// Why a member cannot take part in consensus. Fatal for the process.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The history file could not be read or written.
    #[error(transparent)]
    History(#[from] StorageError),
    #[error(
        "member {0} has lost data, as detected at an earlier startup. If --data-dir is wrong, \
         correct it. {advice}",
        advice = .0.replacement_advice()
    )]
    LostData(MemberId),
    #[error(
        "the store of member {0} is damaged, and the other members no longer recognise it as \
         that member's store: {1}. The store has not been deleted. {advice}",
        advice = .0.replacement_advice()
    )]
    Unrecognised(MemberId, String),
    #[error("member {0} {1}, as detected at an earlier startup. {advice}", advice = .1.advice())]
    Excluded(MemberId, Exclusion),
    #[error(
        "`etcd recover` has replaced the cluster of member {0} with a recovered cluster, so the \
         member no longer serves. The member's store is kept, and may hold writes that the \
         recovered cluster lacks. Run `etcd rejoin` to move the store to the `set-aside` \
         subdirectory of the data directory and join the recovered cluster; if `etcd recover` \
         was interrupted on this machine, run it again instead"
    )]
    Replaced(MemberId),
    /// The Raft log could not be read, written or decoded.
    #[error("log: {0}")]
    Log(#[source] io::Error),
    /// The state has applied entries beyond the end of the log, so the end of the log was lost.
    #[error(
        "the state database has applied entry {applied} but the log ends at {last}: the newest \
         log file is missing, or this log belongs to another store; check --wal-dir; if \
         --wal-dir is correct, {REPAIR}"
    )]
    LogBehindState { applied: u64, last: u64 },
    #[error(
        "the state database has applied entries up to {applied} but the Raft log has already \
         discarded the entries before {purged}: the state database was damaged; {REPAIR}"
    )]
    StateBehindLog { applied: u64, purged: u64 },
    #[error("heartbeat and election timers: {0}")]
    Timers(String),
    #[error("cannot start thread: {0}")]
    Thread(#[source] io::Error),
    #[error("consensus core: {0}")]
    Core(String),
    #[error("no leader was elected within {0:?}")]
    NoLeader(std::time::Duration),
}

impl ConsensusError {
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Wal(error) => error.is_damage(),
            Self::LogBehindState { .. } | Self::StateBehindLog { .. } => true,
            _ => false,
        }
    }
}
