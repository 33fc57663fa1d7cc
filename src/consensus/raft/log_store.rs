//! The log as openraft sees it, over [`Wal`].
//!
//! The newest entries stay here decoded, so that applying and replicating them costs neither a
//! read nor a decode. Everything older is read on a blocking thread: a disk must not hold up
//! heartbeats.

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
use crate::consensus::applying::blocking::run_blocking;
use crate::failpoint::{self, Point};
use crate::storage::wal::{Frame, LogPos, Positions, Recovered, Wal, WalError};
use crate::types::ids::MemberId;

/// Bytes of one answer to [`RaftLogReader::limited_get_log_entries`], so that a message to a
/// follower that is far behind stays small.
const LIMITED_READ_BYTES: usize = 4 * 1024 * 1024;

/// Bytes of entries that may be written where they are appended.
const WRITTEN_HERE: usize = 64 << 10;

/// Log, vote and committed mark. Clones share them.
#[derive(Clone)]
pub(crate) struct LogStore {
    wal: Wal,
    marks: Arc<Mutex<Marks>>,
    tail: Arc<Mutex<Tail>>,
    on_disk: OnDisk,
    id: MemberId,
    /// The appending thread may wait for the disk: another worker is free.
    may_wait: bool,
    /// This member is the whole cluster, by the log's last membership.
    is_alone: Arc<AtomicBool>,
}

/// The newest vote and membership in the log. It knows a vote or a membership before another member can rely on it.
#[derive(Clone)]
pub(crate) struct Newest {
    marks: Arc<Mutex<Marks>>,
}

impl Newest {
    /// The newest term this member has voted in; zero before its first vote.
    pub(crate) fn term(&self) -> u64 {
        self.marks.lock().vote.map_or(0, |vote| vote.leader_id.term)
    }

    /// The leader this member follows, or itself if it led.
    pub(crate) fn leader(&self) -> Option<u64> {
        let vote = self.marks.lock().vote.filter(|vote| vote.committed)?;
        Some(vote.leader_id.voted_for)
    }

    /// The newest membership among the entries since the start.
    pub(crate) fn members(&self) -> Option<Arc<StoredMembership>> {
        self.marks.lock().members.clone()
    }
}

/// The newest values, durable or on their way.
#[derive(Debug, Default)]
struct Marks {
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// Of the entries since the start.
    members: Option<Arc<StoredMembership>>,
}

impl LogStore {
    /// The log of the member `id` behind `wal`, which held `recovered` when it was opened.
    ///
    /// # Errors
    /// `InvalidData` when the marks do not read back.
    pub(crate) fn new(wal: Wal, recovered: &Recovered, id: MemberId) -> io::Result<Self> {
        let vote = recovered.vote.as_deref().map(decode_vote).transpose()?;
        let committed = recovered.committed.as_deref().map(decode_log_id).transpose()?;
        let marks = Marks { vote, committed, members: None };
        let on_disk = OnDisk::before(recovered.last.as_ref().map_or(0, |last| last.index + 1));
        let may_wait = Handle::try_current().is_ok_and(|on| on.metrics().num_workers() > 1);
        Ok(Self {
            wal,
            marks: Arc::new(Mutex::new(marks)),
            tail: Arc::default(),
            on_disk,
            id,
            may_wait,
            is_alone: Arc::default(),
        })
    }

    /// The newest entry of the log, also when it has been purged.
    ///
    /// # Errors
    /// When the log failed or its ids do not read back.
    pub(crate) fn last(&self) -> io::Result<Option<LogId>> {
        read_position(self.positions()?.last)
    }

    /// The newest entry that was purged.
    ///
    /// # Errors
    /// When its id does not read back.
    pub(crate) fn purged(&self) -> io::Result<Option<LogId>> {
        read_position(self.positions()?.purged)
    }

    /// Returns the newest vote and membership.
    pub(crate) fn newest(&self) -> Newest {
        Newest { marks: Arc::clone(&self.marks) }
    }

    /// Returns how far it is on disk.
    pub(crate) fn on_disk(&self) -> OnDisk {
        self.on_disk.clone()
    }

    fn positions(&self) -> io::Result<Positions> {
        Ok(self.wal.positions())
    }

    /// Appends entries and calls `done` once they are durable, or why they are not.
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
        let (on_disk, end) = (self.on_disk.clone(), frames.last().map(|frame| frame.index + 1));
        let written = move |result| {
            if let Some(end) = end {
                on_disk.written(end, &result);
            }
            done(result);
        };
        if self.writes_here(&frames) {
            self.wal.append_here(frames, written);
        } else {
            self.wal.append(frames, written);
        }
    }

    /// Appends an entry before the core runs.
    ///
    /// # Errors
    /// When the log failed.
    pub(crate) async fn append_durably(&self, entry: LogEntry) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        self.append_then([entry], move |result| {
            let _ = done.send(result);
        });
        written.await.map_err(io::Error::other)?
    }

    /// Notes the members there are.
    pub(crate) fn note_members(&self, members: &StoredMembership) {
        self.is_alone.store(members.nodes().count() == 1, Ordering::Relaxed);
    }

    /// Whether to write entries where they are appended, which spares their requests two changes of threads. A
    /// leader sends them to others meanwhile.
    fn writes_here(&self, frames: &[Frame]) -> bool {
        let bytes: usize = frames.iter().map(|frame| frame.payload.len()).sum();
        let follows =
            || self.marks.lock().vote.is_some_and(|vote| vote.leader_id.voted_for != self.id.0);
        (1..=WRITTEN_HERE).contains(&bytes)
            && self.may_wait
            && self.wal.is_brisk()
            && (self.is_alone.load(Ordering::Relaxed) || follows())
    }

    /// Entries of `range`, which the log holds. Those that have to be read are no more than fit into `most`
    /// bytes, but one at least.
    async fn entries(&self, range: Range<u64>, most: u64) -> io::Result<Vec<LogEntry>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        if let Some(entries) = self.tail.lock().get(&range) {
            return Ok(entries);
        }
        let wal = self.wal.clone();
        let read = move || {
            let frames = wal.read_some(range, most).map_err(wal_error)?;
            frames
                .into_iter()
                .map(|frame| decode_entry(decode_log_id(&frame.id)?, frame.payload))
                .collect()
        };
        run_blocking(read).await?
    }

    /// `range` cut down to what the log holds.
    fn clamp(&self, range: &impl RangeBounds<u64>) -> io::Result<Range<u64>> {
        let positions = self.positions()?;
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
        Ok(start.max(positions.first)..end.min(held))
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<LogEntry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.entries(self.clamp(&range)?, u64::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.marks.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        let range = self.clamp(&(start..end))?;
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
        let positions = self.positions()?;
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
            // It travels with the next append: losing it costs a replay, no answer depends on it.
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
        failpoint::hit(Point::LogAsked);
        self.append_then(entries, move |result| callback.io_completed(result));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        self.tail.lock().truncate(from);
        self.marks.lock().members.take_if(|members| *members.log_id() > last);
        if self.positions()?.last.is_none_or(|last| last.index < from) {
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
        // What is purged is in the state, where others know it from. After the state of another member was taken over,
        // it may be a change that was never committed, whose term is newer than that of the valid one.
        let is_purged = |id: &Option<LogId>| id.is_none_or(|id| id.index <= upto.index);
        self.marks.lock().members.take_if(|members| is_purged(members.log_id()));
        let position = LogPos { index: upto.index, id: encode_log_id(upto) };
        // Not awaited: unlinking files must not hold up the core. A failure is sticky in the log
        // and ends the process through the next append.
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

/// The log's error as openraft takes it, cause included.
fn wal_error(error: WalError) -> io::Error {
    io::Error::other(error)
}

#[cfg(test)]
mod tests;
