//! Resource limits for watchers, with their reasons.

use std::time::Duration;

/// Bytes of bookkeeping per watcher, besides its key and range end. They are charged to the
/// connection's memory limit, which bounds watchers per client and in total.
pub const WATCHER_BYTES: usize = 512;

/// Responses queued on one stream before its watchers become unsynced, or two for each watcher if
/// that is more: a revision that concerns them all must not be read again for every thousand.
pub(crate) const QUEUED_RESPONSES: usize = 1_024;

/// Bytes of events queued on one stream before its watchers become unsynced, or [`WATCHER_BYTES`]
/// for each watcher if that is more. An empty queue accepts a response of any size.
pub(crate) const QUEUED_BYTES: usize = 4 << 20;

/// While the queues of all streams exceed their share of memory, an empty one still accepts a new
/// revision of up to this size. Anything else is queued only for a stream that can send it at once.
pub(crate) const SMALL_RESPONSE_BYTES: usize = 32 << 10;

/// The longest time after which a stream that lacked the memory to send is looked at again.
pub(crate) const MEMORY_RETRY: Duration = Duration::from_millis(250);

/// Revisions that may find a stream's queue full, with no response taken in between, before
/// compactions stop waiting for its watchers. etcd buffers as many responses, whatever their size.
pub(crate) const MISSED_REVISIONS: usize = 128;

/// The most unsynced watchers served by one catch-up round: they share one read of history.
pub(crate) const MAX_GROUP_WATCHERS: usize = 512;

/// Revisions replayed from memory in one catch-up round, while the table lock is held.
pub const WINDOW: usize = 2_048;

/// Revisions in one catch-up response, as in etcd.
pub(crate) const REPLAYED_REVISIONS: usize = 1_000;

/// The byte limit for events read from history in one watch catch-up round, and for previous values
/// in one round or response. At least one revision is always included.
pub(crate) const REPLAYED_BYTES: usize = 2 << 20;

/// Records that one read of history scans, wanted or not: a few milliseconds, so that the first of
/// many watchers that arrive together does not get far ahead on its own.
pub(crate) const SCANNED_RECORDS: usize = 16_384;

/// How many revisions apart watchers may be for a catch-up round to serve both. Rounds go to the
/// one behind until they have met, after which each record is read once for both.
pub(crate) const MERGED_REVISIONS: usize = 1 << 16;

/// Bytes of a queued event besides its key and value: the numeric fields and the bookkeeping.
pub(crate) const EVENT_BYTES: usize = 64;

/// The memory for one revision's events from stored history, above which each stream reads them in
/// pages. A transaction of puts within the default request limit stays below it. A read for very
/// many ranges may use [`WATCHER_BYTES`] for each.
pub(crate) const LARGE_REVISION_BYTES: usize = 4 << 20;

/// Events in one page of a large revision.
pub(crate) const PAGE_EVENTS: usize = 2_048;

/// Bytes of records in one page of a large revision, and of their previous values. Each stream
/// holds a page of its own.
pub const PAGE_BYTES: usize = 256 << 10;

/// The size of a full fragment with the default request limit.
pub(crate) const FRAGMENT_BYTES: usize = 2 << 20;

/// The largest message that grpc-go can receive, less room for the fields beside the events.
pub const MAX_MESSAGE_BYTES: usize = i32::MAX as usize - 128;
