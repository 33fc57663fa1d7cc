//! openraft's log storage, implemented on [`Wal`].
//!
//! The newest entries are cached in decoded form, so that applying and replicating them needs
//! neither a read nor a decode. Older ones are read on a blocking thread, so that the disk cannot
//! delay heartbeats.

mod on_disk;
mod tail;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

pub(crate) use on_disk::OnDisk;
use tail::{Tail, size};

use super::types::{
    LogEntry, LogId, StoredMembership, TypeConfig, Vote, decode_entry, decode_log_id, decode_vote,
    encode_log_id, encode_payload, encode_vote,
};
use etcd_base::failpoint::{self, Point};
use etcd_base::tasks::blocking::run_blocking;
use etcd_base::types::ids::MemberId;
use etcd_storage::wal::{Frame, LogPos, Recovered, Wal};

/// Maximum bytes that [`RaftLogReader::limited_get_log_entries`] returns, so that a message to a
/// follower that is far behind stays small.
const LIMITED_READ_BYTES: usize = 4 * 1024 * 1024;

/// Maximum bytes of an append that is written on the calling thread instead of the WAL thread.
const MAX_INLINE_BYTES: usize = 64 << 10;

/// The Raft log with its vote and commit index. Clones share them.
#[derive(Clone)]
pub(crate) struct LogStore {
    wal: Wal,
    marks: Arc<Mutex<Marks>>,
    tail: Arc<Mutex<Tail>>,
    on_disk: OnDisk,
    id: MemberId,
    /// Whether an append may block its thread on the disk; needs a second tokio worker.
    may_block: bool,
    /// Whether the log's last membership has only one member.
    is_alone: Arc<AtomicBool>,
}

/// Read access to the log's latest vote and membership, which are updated before any other member
/// can rely on them.
#[derive(Clone)]
pub(crate) struct LatestMarks {
    marks: Arc<Mutex<Marks>>,
}

impl LatestMarks {
    /// The newest term this member has voted in; zero before its first vote.
    pub(crate) fn term(&self) -> u64 {
        self.marks.lock().vote.map_or(0, |vote| vote.leader_id.term)
    }

    /// The leader of the latest vote, if it was elected; may be this member.
    pub(crate) fn leader(&self) -> Option<u64> {
        let vote = self.marks.lock().vote.filter(|vote| vote.committed)?;
        Some(vote.leader_id.voted_for)
    }

    /// The latest membership entry appended since the start.
    pub(crate) fn members(&self) -> Option<Arc<StoredMembership>> {
        self.marks.lock().members.clone()
    }
}

/// The latest vote, commit index and membership of the log.
#[derive(Debug, Default)]
struct Marks {
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// The latest membership entry appended since the start.
    members: Option<Arc<StoredMembership>>,
}

impl LogStore {
    /// Wraps the WAL of member `id`. Fails if the `recovered` vote or commit index cannot be
    /// decoded.
    pub(crate) fn new(wal: Wal, recovered: &Recovered, id: MemberId) -> io::Result<Self> {
        let vote = recovered.vote.as_deref().map(decode_vote).transpose()?;
        // A restarted member knows no leader, as in etcd. With a committed vote, a leader would
        // campaign at once, and a follower would refuse to vote for an election timeout, to protect
        // a leader lease that nothing here relies on.
        let vote = vote.map(|vote| Vote { committed: false, ..vote });
        let committed = recovered.committed.as_deref().map(decode_log_id).transpose()?;
        let marks = Marks { vote, committed, members: None };
        let on_disk = OnDisk::before(recovered.last.as_ref().map_or(0, |last| last.index + 1));
        let may_block = Handle::try_current().is_ok_and(|on| on.metrics().num_workers() > 1);
        Ok(Self {
            wal,
            marks: Arc::new(Mutex::new(marks)),
            tail: Arc::default(),
            on_disk,
            id,
            may_block,
            is_alone: Arc::default(),
        })
    }

    /// The ID of the last log entry, even if it has been purged.
    pub(crate) fn last(&self) -> io::Result<Option<LogId>> {
        read_position(self.wal.positions().last)
    }

    /// The ID of the last purged entry.
    pub(crate) fn purged(&self) -> io::Result<Option<LogId>> {
        read_position(self.wal.positions().purged)
    }

    pub(crate) fn newest(&self) -> LatestMarks {
        LatestMarks { marks: Arc::clone(&self.marks) }
    }

    pub(crate) fn on_disk(&self) -> OnDisk {
        self.on_disk.clone()
    }

    /// Appends entries, and calls `done` once they are durable or have failed.
    pub(crate) fn append_then(
        &self,
        entries: impl IntoIterator<Item = LogEntry>,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        let mut frames = Vec::new();
        {
            let mut tail = self.tail.lock();
            for entry in entries {
                if let EntryPayload::Membership(members) = &entry.payload {
                    let members = StoredMembership::new(Some(entry.log_id), members.clone());
                    self.note_members(&members);
                    self.marks.lock().members = Some(Arc::new(members));
                }
                let id = encode_log_id(entry.log_id);
                frames.push(Frame {
                    index: entry.log_id.index,
                    id,
                    payload: encode_payload(&entry),
                });
                tail.push(entry);
            }
        }
        let on_disk = self.on_disk.clone();
        let end = frames.last().map(|frame| frame.index + 1);
        let written = move |result| {
            if let Some(end) = end {
                on_disk.written(end, &result);
            }
            done(result);
        };
        if self.writes_inline(&frames) {
            self.wal.append_here(frames, written);
        } else {
            self.wal.append(frames, written);
        }
    }

    /// Appends an entry and waits for the sync. For use before openraft is started.
    pub(crate) async fn append_durably(&self, entry: LogEntry) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        self.append_then([entry], move |result| {
            let _ = done.send(result);
        });
        written.await.map_err(io::Error::other)?
    }

    pub(crate) fn note_members(&self, members: &StoredMembership) {
        self.is_alone.store(members.nodes().count() == 1, Ordering::Relaxed);
    }

    /// Whether to write these frames on the calling thread, which saves two thread switches. A
    /// leader with followers never does, since it replicates while its WAL thread writes.
    fn writes_inline(&self, frames: &[Frame]) -> bool {
        let bytes: usize = frames.iter().map(|frame| frame.payload.len()).sum();
        let follows =
            || self.marks.lock().vote.is_some_and(|vote| vote.leader_id.voted_for != self.id.0);
        (1..=MAX_INLINE_BYTES).contains(&bytes)
            && self.may_block
            && self.wal.is_brisk()
            && (self.is_alone.load(Ordering::Relaxed) || follows())
    }

    /// The entries of `range`, which the log must hold. A read from disk returns at most
    /// `max_bytes`, but at least one entry.
    async fn entries(&self, range: Range<u64>, max_bytes: u64) -> io::Result<Vec<LogEntry>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        if let Some(entries) = self.tail.lock().get(&range) {
            return Ok(entries);
        }
        let wal = self.wal.clone();
        let read = move || {
            let frames = wal.read_some(range, max_bytes).map_err(io::Error::other)?;
            frames
                .into_iter()
                .map(|frame| decode_entry(decode_log_id(&frame.id)?, frame.payload))
                .collect()
        };
        run_blocking(read).await?
    }

    /// Limits `range` to the indexes that the log holds.
    fn clamp(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let positions = self.wal.positions();
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let held = positions.last.map_or(0, |last| last.index + 1);
        start.max(positions.first)..end.min(held)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<LogEntry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.entries(self.clamp(&range), u64::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.marks.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        let range = self.clamp(&(start..end));
        let mut entries = self.entries(range, LIMITED_READ_BYTES as u64).await?;
        let mut bytes = 0;
        let fits = |entry: &LogEntry| {
            bytes += size(entry);
            bytes <= LIMITED_READ_BYTES
        };
        let count = entries.iter().map(fits).take_while(|fits| *fits).count();
        entries.truncate(count.max(1));
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let positions = self.wal.positions();
        Ok(LogState {
            last_purged_log_id: read_position(positions.purged)?,
            last_log_id: read_position(positions.last)?,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (done, saved) = oneshot::channel();
        self.wal.save_vote(encode_vote(vote), move |result| {
            let _ = done.send(result);
        });
        saved.await.map_err(io::Error::other)??;
        self.marks.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(committed) = committed {
            // The commit index is written with the next append. Losing it is harmless: no response
            // depends on it.
            self.wal.save_committed(encode_log_id(committed));
            self.tail.lock().committed = committed.index;
        }
        self.marks.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.marks.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        failpoint::hit(Point::LogAppend);
        self.append_then(entries, move |result| callback.io_completed(result));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        self.tail.lock().truncate(from);
        self.marks.lock().members.take_if(|members| *members.log_id() > last);
        if self.wal.positions().last.is_none_or(|last| last.index < from) {
            return Ok(());
        }
        let (done, truncated) = oneshot::channel();
        let on_disk = self.on_disk.clone();
        self.wal.truncate_from(from, move |result| {
            on_disk.truncated(from);
            let _ = done.send(result);
        });
        truncated.await.map_err(io::Error::other)?
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.tail.lock().purge(upto.index);
        // Forget a membership entry that is purged; the state has the valid one. After a snapshot
        // from the leader it could be an uncommitted change whose term is higher than the valid
        // one's.
        let is_purged = |id: &Option<LogId>| id.is_none_or(|id| id.index <= upto.index);
        self.marks.lock().members.take_if(|members| is_purged(members.log_id()));
        let position = LogPos { index: upto.index, id: encode_log_id(upto) };
        // The purge is not awaited, since unlinking files must not block openraft. A failure is
        // sticky in the WAL and ends the process at the next append.
        self.wal.purge_to(position, |result| {
            if let Err(error) = result {
                tracing::error!(error = %error, "failed to purge the log");
            }
        });
        Ok(())
    }
}

fn read_position(position: Option<LogPos>) -> io::Result<Option<LogId>> {
    position.map(|position| decode_log_id(&position.id)).transpose()
}

#[cfg(test)]
mod tests;
