//! Configuration of the state machine.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::logins::SimpleTokens;
use crate::mvcc::compaction::CompactionThrottle;
use crate::snapshot::receive::SnapshotInbox;
use etcd_base::failpoint::scaled;
use etcd_base::memory::shares;
use etcd_base::tasks::Supervisor;

/// etcd's default for how long an unused token is valid.
const TOKEN_TTL: Duration = Duration::from_secs(300);
/// Records between index checkpoints: less than a second of replay at startup.
const CHECKPOINT_INTERVAL: u64 = 250_000;

/// Options of a [`Machine`](crate::Machine). Only `quota` and `tolerates_excess` affect the
/// result of applying an entry, so they should be the same on every member, as in etcd.
#[derive(Clone)]
pub struct Options {
    /// Path of the index checkpoint; `None` disables checkpoints.
    pub checkpoint: Option<PathBuf>,
    /// An index checkpoint is due after this many records, or as many KiB of them.
    pub checkpoint_interval: u64,
    /// Size in bytes of the cache for the values of recent revisions.
    pub cache_bytes: usize,
    /// Size in bytes of the in-memory buffer of recent watch events.
    pub recent_bytes: usize,
    /// The space quota as configured: zero is the default, below zero is none.
    pub quota: i64,
    /// Whether a write succeeds if concurrent ones have used up the quota since it was admitted. It is
    /// applied either way.
    pub tolerates_excess: bool,
    /// Limits the speed of compactions.
    pub pace: CompactionThrottle,
    /// Runs the state machine's background threads for database commits, index checkpoints and
    /// cleanup. With `None` that work is done inline.
    pub supervisor: Option<Supervisor>,
    /// The simple auth tokens, which applying Raft entries issues and invalidates.
    pub tokens: Arc<SimpleTokens>,
    /// Where snapshots from other members are received; `None` disables receiving them.
    pub intake: Option<SnapshotInbox>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            checkpoint: None,
            checkpoint_interval: scaled(CHECKPOINT_INTERVAL),
            cache_bytes: shares().value_cache,
            recent_bytes: shares().recent_events,
            quota: 0,
            tolerates_excess: false,
            pace: CompactionThrottle::default(),
            supervisor: None,
            tokens: Arc::new(SimpleTokens::new(TOKEN_TTL)),
            intake: None,
        }
    }
}
