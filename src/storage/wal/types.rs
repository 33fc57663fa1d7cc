//! The types of the WAL's interface.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::damage::DamageRecord;
use crate::encryption::Cipher;

/// An entry's index with its encoded log ID, which is opaque to the WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPos {
    pub index: u64,
    /// Encoded log id, at most `MAX_ID` bytes.
    pub id: Bytes,
}

/// A [`LogPos`] that borrows its ID. Frames that name no entry have index zero and an empty ID.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PosRef<'a> {
    pub(super) index: u64,
    pub(super) id: &'a [u8],
}

/// One log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Entries are appended with consecutive indexes.
    pub index: u64,
    /// Encoded log id, at most `MAX_ID` bytes.
    pub id: Bytes,
    /// The entry's contents, at most `MAX_PAYLOAD` bytes.
    pub payload: Bytes,
}

/// Longest encoded log id, in bytes.
pub(crate) const MAX_ID: usize = 255;
/// Longest vote or committed mark, in bytes.
pub(crate) const MAX_MARK: usize = 512;
/// Longest payload of one entry, in bytes.
pub(crate) const MAX_PAYLOAD: usize = 1 << 30;

/// Measurements of one write and its fdatasync, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct Synced {
    /// How long the WAL write took, without its fdatasync.
    pub wrote: Duration,
    /// How long the fdatasync took; zero when fsync is switched off.
    pub took: Duration,
    pub bytes: u64,
}

/// Called on the sync thread after every fdatasync; must not block.
pub type Observer = Arc<dyn Fn(Synced) + Send + Sync>;

#[derive(Clone)]
pub struct WalOptions {
    /// Size of a WAL segment file in bytes; at least `MIN_SEGMENT`.
    pub segment_bytes: u64,
    /// Whether to fdatasync WAL writes. If not, a power cut loses or damages acknowledged entries.
    pub fsync: bool,
    /// Fail instead of creating a WAL, because the member has been started before.
    pub must_exist: bool,
    /// Idle time after which an unsynced marker frame confirms the last batch as durable, so that
    /// recovery can distinguish damage in it from a torn write. `None` disables markers.
    pub confirm_after: Option<Duration>,
    /// Receives the measurements of each fdatasync.
    pub observer: Option<Observer>,
    /// What the entries are encrypted with.
    pub cipher: Option<Cipher>,
    /// Where a read reports damage.
    pub damage: DamageRecord,
}

/// The smallest allowed size of a WAL segment, in bytes.
pub(crate) const MIN_SEGMENT: u64 = 8 << 10;
const DEFAULT_SEGMENT: u64 = 16 << 20;
pub(super) const MAX_SPARES: usize = 2;
/// The disk space of a new WAL in use: its segment and the spares.
pub const NEW_WAL_BYTES: u64 = DEFAULT_SEGMENT * (1 + MAX_SPARES as u64);

impl Default for WalOptions {
    /// Segments are 16 MiB, since two are prepared ahead and a partly purged one keeps its full
    /// size.
    fn default() -> Self {
        Self {
            segment_bytes: DEFAULT_SEGMENT,
            fsync: true,
            must_exist: false,
            confirm_after: Some(Duration::from_millis(100)),
            observer: None,
            cipher: None,
            damage: DamageRecord::default(),
        }
    }
}

/// The state of a WAL when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    pub vote: Option<Bytes>,
    /// A recently saved Raft commit position, encoded; not always the newest.
    pub committed: Option<Bytes>,
    /// The newest entry that was purged from the WAL.
    pub purged: Option<LogPos>,
    /// Index of the oldest entry, or of the next one to append if there is none.
    pub first: u64,
    /// The newest WAL entry; the last purged one if the WAL is empty.
    pub last: Option<LogPos>,
    /// The torn, never acknowledged write at the end of the WAL, if there was one.
    pub torn: Option<Torn>,
}

impl Recovered {
    /// Whether nothing was ever written to the log, not even a vote.
    pub fn is_empty(&self) -> bool {
        self.last.is_none() && self.vote.is_none()
    }
}

/// The location of a torn write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Torn {
    pub segment: PathBuf,
    /// Offset at which the torn write begins.
    pub offset: u64,
    /// Length of the torn write.
    pub bytes: u64,
}

/// Which entries the log holds, including those not yet on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Positions {
    /// The newest entry that was purged from the WAL.
    pub purged: Option<LogPos>,
    /// Index of the oldest entry, or of the next one to append if there is none.
    pub first: u64,
    /// The newest WAL entry; the last purged one if the WAL is empty.
    pub last: Option<LogPos>,
}
