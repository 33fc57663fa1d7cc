//! The thread that numbers, hashes, writes and syncs the lines of the audit log.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::chain::{Chain, Tail};
use super::entry::{DROPPED, Entry, OK, STOP};
use super::queue::{Batch, Priority, Queue};
use etcd_base::telemetry::metrics::{IntCounter, Registry};
use etcd_base::types::clock::unix_time;
use etcd_config::AuditMode;

/// How long lines that no request waits for may stay unsynced.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Lines are written once this many bytes are hashed, while they are still in the CPU's cache.
const WRITE_BYTES: usize = 128 << 10;

/// Where the lines go.
pub(super) trait Output: Send {
    /// Writes `lines` from the byte `*written` on, and advances that. After an error the call is
    /// repeated with the same arguments.
    fn write(&mut self, lines: &[u8], written: &mut usize) -> io::Result<()>;

    /// Makes the written lines as durable as the output can.
    fn sync(&mut self) -> io::Result<()>;

    /// Makes the next write open the output anew by its name.
    fn reopen(&mut self);
}

/// The log was closed while its output failed.
struct GaveUp;

pub(super) struct Writer {
    output: Box<dyn Output>,
    chain: Chain,
    torn_bytes: u64,
    mode: AuditMode,
    queue: Arc<Queue>,
    batch: Batch,
    /// Complete lines that are not written yet, and the number of the line before them.
    lines: Vec<u8>,
    written_seq: u64,
    unsynced_since: Option<Instant>,
    written: IntCounter,
}

impl Writer {
    pub(super) fn new(
        output: Box<dyn Output>,
        tail: Tail,
        member: &str,
        mode: AuditMode,
        queue: Arc<Queue>,
        registry: &Registry,
    ) -> Self {
        Self {
            output,
            chain: Chain::new(tail.last, member),
            torn_bytes: tail.torn_bytes,
            mode,
            queue,
            batch: Batch::default(),
            lines: Vec::new(),
            written_seq: tail.last.seq,
            unsynced_since: None,
            written: registry.counter(
                "etcd_rs_audit_lines_total",
                "The total number of lines written to the audit log.",
            ),
        }
    }

    /// Queues the first line of this run, which accounts for what a crash has left before it.
    pub(super) fn begin(&mut self, mut start: Entry) {
        if self.torn_bytes > 0 {
            start.number("torn_bytes", self.torn_bytes.cast_signed());
        }
        self.queue.push(&start.render(OK), Priority::Kept, None);
    }

    /// Writes until the queue is closed.
    pub(super) fn run(mut self) {
        if self.write_batches().is_ok() {
            let seq = self.chain.last.seq;
            let hash = self.chain.last.hash_text();
            tracing::info!(seq, hash, "closed the audit log");
        } else {
            let lines = self.batch.entries.len() as u64 + self.batch.dropped + self.queue.backlog();
            tracing::error!(
                "max-lost-lines" = lines,
                "closed the audit log while writes to the log were still failing"
            );
        }
    }

    fn write_batches(&mut self) -> Result<(), GaveUp> {
        loop {
            let timeout =
                self.unsynced_since.map(|since| SYNC_INTERVAL.saturating_sub(since.elapsed()));
            let is_closed = self.queue.take(&mut self.batch, timeout);
            if self.batch.reopen {
                self.output.reopen();
            }
            self.write_batch()?;
            if is_closed {
                self.append(&Entry::of_log(STOP));
            }
            self.write_lines()?;
            let is_due = |since: Instant| since.elapsed() >= SYNC_INTERVAL;
            let is_awaited = is_closed || self.mode == AuditMode::Refuse;
            if self.unsynced_since.is_some_and(|since| is_awaited || is_due(since)) {
                self.retry(|writer| writer.output.sync())?;
                self.unsynced_since = None;
            }
            for waiter in self.batch.waiters.drain(..) {
                // The request may have been cancelled.
                let _ = waiter.send(());
            }
            if is_closed {
                return Ok(());
            }
        }
    }

    fn write_batch(&mut self) -> Result<(), GaveUp> {
        let mut start = 0;
        for index in 0..self.batch.entries.len() {
            let (time, end) = self.batch.entries[index];
            self.chain.append(time, &self.batch.text[start..end], &mut self.lines);
            start = end;
            if self.lines.len() >= WRITE_BYTES {
                self.write_lines()?;
            }
        }
        if self.batch.dropped > 0 {
            let mut gap = Entry::of_log(DROPPED);
            gap.number("lines", self.batch.dropped.cast_signed());
            self.append(&gap);
        }
        Ok(())
    }

    fn append(&mut self, entry: &Entry) {
        self.chain.append(unix_time(), &entry.render(OK), &mut self.lines);
    }

    fn write_lines(&mut self) -> Result<(), GaveUp> {
        if self.lines.is_empty() {
            return Ok(());
        }
        let mut written = 0;
        self.retry(|writer| writer.output.write(&writer.lines, &mut written))?;
        self.lines.clear();
        self.written.inc_by(self.chain.last.seq - self.written_seq);
        self.written_seq = self.chain.last.seq;
        self.unsynced_since.get_or_insert_with(Instant::now);
        Ok(())
    }

    /// Repeats `step` until it succeeds. Its first failure fails all waiting requests: a sync that
    /// succeeds later says nothing about their lines.
    fn retry(&mut self, mut step: impl FnMut(&mut Self) -> io::Result<()>) -> Result<(), GaveUp> {
        let Err(error) = step(self) else { return Ok(()) };
        self.queue.fail();
        self.batch.waiters.clear();
        tracing::error!(%error, mode = self.mode.as_str(), "cannot write the audit log; retrying");
        loop {
            let reopen = self.queue.pause(RETRY_INTERVAL);
            if reopen == Some(true) {
                self.output.reopen();
            }
            match step(self) {
                Ok(()) => break,
                Err(_) if reopen.is_none() => return Err(GaveUp),
                Err(_) => {}
            }
        }
        self.queue.recover();
        tracing::info!("writing to the audit log has resumed");
        Ok(())
    }
}
