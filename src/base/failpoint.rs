//! Fail points: named points in the code at which a test can kill the process or block a thread.
//!
//! Only debug builds read the variables below. In a release build everything here compiles to
//! nothing, so tests need no separate Cargo feature.
//!
//! | variable | effect |
//! |---|---|
//! | `FAIL_POINT=wal-written:7` | SIGKILL when that point is reached for the 7th time |
//! | `FAIL_STALL=log-asked:20` | the thread that reaches it for the 20th time blocks for ever |
//! | `FAIL_ALTER=word` | this value is stored reversed, to simulate corruption |
//! | `STORAGE_SCALE=64` | WAL segments, memtables and the retained log are 64 times smaller |
//! | `CHECKPOINT_SCALE=300` | lease checkpoints are 300 times as frequent |

use std::time::Duration;

use bytes::Bytes;

macro_rules! points {
    ($($point:ident $name:literal $what:literal)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Point {
            $(#[doc = $what] $point,)*
        }

        impl Point {
            pub const ALL: &[Self] = &[$(Self::$point),*];

            /// The name that selects this fail point in the `FAIL_POINT` environment variable.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$point => $name,)* }
            }
        }
    };
}

points! {
    StartClaimed "start-claimed" "First start: the header records the phase `starting`."
    StartFolders "start-folders" "First start: the directories exist."
    StartLog "start-log" "First start: the empty WAL exists."
    StartState "start-state" "First start: the empty state database exists."
    StartUnmarked "start-unmarked" "First start: the cluster is bootstrapped, but the header does not record it yet."
    StartMarked "start-marked" "First start: the header records the phase `started`."
    HeaderWritten "header-written" "A header file is synced under its temporary name."
    HeaderRenamed "header-renamed" "A header file is renamed; its directory is not synced yet."
    LogAppend "log-asked" "Raft is about to append entries to the WAL."
    WalUnwritten "wal-unwritten" "Frames are about to be written to the log."
    WalWritten "wal-written" "Frames are written to the log and not synced."
    WalSynced "wal-synced" "WAL frames are synced, but not acknowledged yet."
    SegmentFull "segment-full" "A WAL segment is full, and the next one is not started."
    SegmentBegun "segment-begun" "The next WAL segment exists, without its first block."
    SegmentUnnamed "segment-unnamed" "A WAL segment created on demand is not renamed yet."
    SegmentNamed "segment-named" "A WAL segment created on demand is renamed; its directory is not synced yet."
    SpareUnnamed "spare-unnamed" "A preallocated WAL segment is not renamed yet."
    SpareNamed "spare-named" "A preallocated WAL segment is renamed; its directory is not synced yet."
    PurgeUnremoved "purge-unremoved" "A purged segment is about to be removed."
    PurgeRemoved "purge-removed" "A purged WAL segment has been removed, but the removal is not synced yet."
    RecoveryRewritten "recovery-rewritten" "WAL recovery: frames that may be unsynced are written again."
    RecoveryErased "recovery-erased" "WAL recovery: a torn write is erased."
    ApplyUncommitted "apply-uncommitted" "A batch is about to be written to the state database."
    ApplyCommitted "apply-committed" "A batch has been written to the state database."
    ApplyUnanswered "apply-unanswered" "A batch is applied, but its responses are not sent."
    CompactionUncommitted "compaction-uncommitted" "A step of a compaction is about to be committed."
    CompactionCommitted "compaction-committed" "A step of a compaction is committed."
    CompactionDone "compaction-done" "The last step of a compaction is committed."
    PersistBefore "persist-before" "The state is about to be made durable."
    PersistAfter "persist-after" "The state is durable, but the WAL is not purged yet."
    MergeBefore "merge-before" "Defragmentation is about to merge all tables of a keyspace."
    MergeAfter "merge-after" "Defragmentation has merged the tables of a keyspace, but not reported it."
    MembersJoint "members-joint" "A membership change is in joint consensus."
    ChunkStored "chunk-stored" "A snapshot chunk is being written to disk, and more chunks will follow."
    AdoptBefore "adopt-before" "A received snapshot is durable and about to replace the state."
    AdoptSwitched "adopt-switched" "A received snapshot has replaced the state on disk, but not in memory."
    Exchange "exchange" "A file has been moved during a data directory conversion, a revert or a recovery."
    V2Nodes "v2-nodes" "A converted member has committed some of the Go etcd's v2 nodes."
    CheckpointBegun "checkpoint-begun" "An index checkpoint is due."
    CheckpointPersisted "checkpoint-persisted" "The state that an index checkpoint covers is durable."
    CheckpointWritten "checkpoint-written" "An index checkpoint is written under its temporary name."
    CheckpointRenamed "checkpoint-renamed" "An index checkpoint is renamed; its directory is not synced yet."
}

impl Point {
    /// Whether only a member of a multi-member cluster reaches this fail point.
    pub const fn needs_others(self) -> bool {
        matches!(
            self,
            Self::MembersJoint
                | Self::ChunkStored
                | Self::AdoptBefore
                | Self::AdoptSwitched
                | Self::V2Nodes
        )
    }

    /// Whether only a member's first start reaches this fail point.
    pub const fn is_first_start(self) -> bool {
        matches!(
            self,
            Self::StartClaimed
                | Self::StartFolders
                | Self::StartLog
                | Self::StartState
                | Self::StartUnmarked
                | Self::StartMarked
                | Self::HeaderWritten
                | Self::HeaderRenamed
        )
    }
}

/// Kills the process or blocks the thread if `FAIL_POINT` or `FAIL_STALL` selects this visit.
#[inline]
pub fn hit(point: Point) {
    #[cfg(debug_assertions)]
    armed::hit(point);
    #[cfg(not(debug_assertions))]
    let _ = point;
}

/// Returns `value`, reversed if it equals `FAIL_ALTER`.
#[inline]
pub fn altered(value: Bytes) -> Bytes {
    #[cfg(debug_assertions)]
    if armed::alters(&value) {
        return value.iter().rev().copied().collect();
    }
    value
}

/// Divides a storage size by `STORAGE_SCALE`.
#[inline]
pub fn scaled(size: u64) -> u64 {
    #[cfg(debug_assertions)]
    return (size / armed::scale("STORAGE_SCALE", &armed::STORAGE)).max(1);
    #[cfg(not(debug_assertions))]
    size
}

/// Divides the lease checkpoint interval by `CHECKPOINT_SCALE`.
#[inline]
pub fn scaled_interval(every: Duration) -> Duration {
    #[cfg(debug_assertions)]
    return every.div_f64(armed::scale("CHECKPOINT_SCALE", &armed::CHECKPOINTS) as f64);
    #[cfg(not(debug_assertions))]
    every
}

#[cfg(debug_assertions)]
mod armed {
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicU64, Ordering};

    use rustix::process::{Signal, getpid, kill_process};

    use super::Point;

    /// The fail point that the environment selects, and the number of visits until it fires.
    type Armed = Option<(Point, AtomicU64)>;

    pub(crate) fn hit(point: Point) {
        static DEATH: OnceLock<Armed> = OnceLock::new();
        static STALL: OnceLock<Armed> = OnceLock::new();
        if reached(&DEATH, "FAIL_POINT", point) {
            die(&format!("fail point {} reached", point.name()));
        }
        if reached(&STALL, "FAIL_STALL", point) {
            eprintln!("fail point {} reached; execution is blocked here", point.name());
            loop {
                std::thread::park();
            }
        }
    }

    /// Counts a visit to `point`, and returns whether it is the one that `variable` selects.
    fn reached(armed: &OnceLock<Armed>, variable: &str, point: Point) -> bool {
        let armed = armed.get_or_init(|| {
            let text = std::env::var(variable).ok()?;
            let armed = parse(&text);
            if armed.is_none() {
                die(&format!(
                    "{variable}={text} is not NAME:COUNT, where NAME is a fail point listed in \
                     failpoint.rs"
                ));
            }
            armed
        });
        let Some((chosen, left)) = armed else { return false };
        *chosen == point && left.fetch_sub(1, Ordering::Relaxed) == 1
    }

    pub(crate) fn alters(value: &[u8]) -> bool {
        static WORD: OnceLock<Option<String>> = OnceLock::new();
        let word = WORD.get_or_init(|| std::env::var("FAIL_ALTER").ok());
        word.as_ref().is_some_and(|word| word.as_bytes() == value)
    }

    fn parse(text: &str) -> Armed {
        let (name, count) = text.split_once(':')?;
        let point = Point::ALL.iter().find(|point| point.name() == name)?;
        let count: u64 = count.parse().ok().filter(|count| *count > 0)?;
        Some((*point, AtomicU64::new(count)))
    }

    /// Uses SIGKILL, so that nothing is flushed or closed and the disk looks as after a crash.
    fn die(reason: &str) {
        eprintln!("{reason}");
        let _ = kill_process(getpid(), Signal::KILL);
        std::process::abort();
    }

    pub(crate) static STORAGE: OnceLock<u64> = OnceLock::new();
    pub(crate) static CHECKPOINTS: OnceLock<u64> = OnceLock::new();

    pub(crate) fn scale(variable: &str, scale: &OnceLock<u64>) -> u64 {
        *scale.get_or_init(|| {
            let text = std::env::var(variable).ok();
            text.and_then(|text| text.parse().ok()).map_or(1, |scale: u64| scale.max(1))
        })
    }
}
