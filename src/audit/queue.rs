//! The bounded queue between requests and the thread that writes the audit log.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use super::pending::STORE_TIMEOUT;
use etcd_base::memory::shares;
use etcd_base::telemetry::metrics::{IntCounter, IntGauge, Registry};
use etcd_base::types::clock::unix_time;

/// How long lines that nobody waits for are collected, so that a request costs no wakeup.
const LINGER: Duration = Duration::from_millis(10);

/// Whether a line is dropped if the queue is full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    Droppable,
    /// For lines of which there are few, or whose requests were admitted while there was room.
    Kept,
}

/// All that was queued since the writer last came.
#[derive(Default)]
pub(super) struct Batch {
    /// Rendered entries, one after the other.
    pub(super) text: Vec<u8>,
    /// The time of each entry, and where it ends in `text`.
    pub(super) entries: Vec<(Duration, usize)>,
    /// Notified once the entries are stored; dropped if that fails.
    pub(super) waiters: Vec<oneshot::Sender<()>>,
    /// The lines that were dropped after the queue had filled.
    pub(super) dropped: u64,
    pub(super) reopen: bool,
}

#[derive(Default)]
struct State {
    batch: Batch,
    is_failing: bool,
    is_closed: bool,
    /// When the writer took the batch that it is still writing.
    busy_since: Option<Instant>,
}

impl State {
    fn is_urgent(&self) -> bool {
        self.is_closed || self.batch.reopen || !self.batch.waiters.is_empty()
    }
}

pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
    requests: AtomicI64,
    dropped: IntCounter,
    failing: IntGauge,
}

impl Queue {
    pub(super) fn new(registry: &Registry) -> Self {
        let dropped = registry.counter(
            "etcd_rs_audit_dropped_lines_total",
            "The total number of audit log lines dropped because the output failed or lagged.",
        );
        let failing = registry.gauge(
            "etcd_rs_audit_output_failing",
            "1 if writes to the audit log are failing; otherwise 0.",
        );
        let requests = AtomicI64::new(1);
        Self { state: Mutex::default(), changed: Condvar::new(), requests, dropped, failing }
    }

    /// A number that links the two lines of a request.
    pub(super) fn next_request(&self) -> i64 {
        self.requests.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn is_available(&self) -> bool {
        let state = self.state.lock();
        !state.is_failing && !state.is_closed && state.batch.text.len() < shares().audit_queue
    }

    pub(super) fn push(
        &self,
        text: &[u8],
        priority: Priority,
        waiter: Option<oneshot::Sender<()>>,
    ) {
        let now = unix_time();
        let mut state = self.state.lock();
        // A write that hangs reports no error.
        if state.busy_since.is_some_and(|since| since.elapsed() >= STORE_TIMEOUT) {
            self.failing.set(1);
        }
        let is_full =
            state.batch.text.len() >= shares().audit_queue && priority == Priority::Droppable;
        if is_full || state.is_closed {
            let lines = text.split_inclusive(|byte| *byte == b'\n').count() as u64;
            state.batch.dropped += lines;
            return self.dropped.inc_by(lines);
        }
        let waiter = waiter.filter(|_| !state.is_failing);
        let batch = &mut state.batch;
        let wakes = batch.entries.is_empty() || (waiter.is_some() && batch.waiters.is_empty());
        batch.text.extend_from_slice(text);
        batch.entries.push((now, batch.text.len()));
        batch.waiters.extend(waiter);
        drop(state);
        if wakes {
            self.changed.notify_one();
        }
    }

    pub(super) fn reopen(&self) {
        self.state.lock().batch.reopen = true;
        self.changed.notify_one();
    }

    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_one();
    }

    /// Waits for lines, at most for `timeout`, and exchanges them for `batch`, whose buffers are
    /// reused. Returns whether the queue is closed.
    pub(super) fn take(&self, batch: &mut Batch, timeout: Option<Duration>) -> bool {
        batch.text.clear();
        batch.text.shrink_to(shares().audit_queue / 16);
        batch.entries.clear();
        batch.dropped = 0;
        batch.reopen = false;
        let mut state = self.state.lock();
        state.busy_since = None;
        self.failing.set(0);
        let is_idle = |state: &mut State| state.batch.entries.is_empty() && !state.is_urgent();
        match timeout {
            Some(timeout) => _ = self.changed.wait_while_for(&mut state, is_idle, timeout),
            None => self.changed.wait_while(&mut state, is_idle),
        }
        self.changed.wait_while_for(&mut state, |state| !state.is_urgent(), LINGER);
        std::mem::swap(&mut state.batch, batch);
        state.busy_since = Some(Instant::now());
        state.is_closed
    }

    /// Fails the requests that wait for queued lines, and those that come until [`Self::recover`].
    pub(super) fn fail(&self) {
        let mut state = self.state.lock();
        state.is_failing = true;
        self.failing.set(1);
        state.batch.waiters.clear();
    }

    pub(super) fn recover(&self) {
        self.state.lock().is_failing = false;
    }

    /// Waits before a failed write is repeated. Returns whether to reopen the output first, or
    /// `None` if the queue is closed.
    pub(super) fn pause(&self, pause: Duration) -> Option<bool> {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |state| !state.is_urgent(), pause);
        (!state.is_closed).then(|| std::mem::take(&mut state.batch.reopen))
    }

    /// The number of entries that are queued or were dropped since the writer last came.
    pub(super) fn backlog(&self) -> u64 {
        let state = self.state.lock();
        state.batch.entries.len() as u64 + state.batch.dropped
    }
}
