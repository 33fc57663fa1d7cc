//! The state shared by callers and the WAL's sync thread: the logical log, entry locations, and the
//! queue of calls.

use std::io;
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::latency::Latency;
use super::log::Log;
use super::map::Map;
use super::types::{Frame, LogPos};

/// Completion callback of a WAL operation. Callbacks run once, in submission order.
pub(crate) type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A queued WAL operation.
pub(crate) enum Call {
    Append(Vec<Frame>),
    Vote(Bytes),
    Truncate(u64),
    Purge(LogPos),
}

/// The WAL's first I/O error, which is final: after a failed write or fsync the disk's contents are
/// unknown, and a retry could report success for lost data.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    kind: io::ErrorKind,
    text: String,
}

impl Failure {
    pub(crate) fn new(error: &io::Error) -> Self {
        Self { kind: error.kind(), text: error.to_string() }
    }

    pub(crate) fn to_error(&self) -> io::Error {
        io::Error::new(self.kind, format!("the Raft log failed: {}", self.text))
    }
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) log: Log,
    pub(crate) map: Map,
    calls: Vec<(Call, Done)>,
    committed: Option<Bytes>,
    /// A WAL write is under way or about to start; no other may start before it is done.
    busy: bool,
    /// Whether the last synced frames are not yet confirmed by a later frame's `durable` field.
    unconfirmed: bool,
    /// Serial number of the most recently submitted WAL operation.
    pub(crate) newest: u64,
    pub(crate) fault: Option<Failure>,
    stopping: bool,
    stopped: bool,
}

impl State {
    /// Takes all queued calls, unless there are none or a write is running.
    fn take(&mut self) -> Option<Batch> {
        if self.busy || self.calls.is_empty() {
            return None;
        }
        self.busy = true;
        let (calls, done) = mem::take(&mut self.calls).into_iter().unzip();
        Some(Batch { calls, done, committed: self.committed.take(), upto: self.newest })
    }
}

pub(crate) struct Shared {
    pub(crate) state: Mutex<State>,
    wake: Condvar,
    /// Signals queued operations instead of `wake` when a test drives the WAL without threads.
    #[cfg(any(test, feature = "testing"))]
    pub(super) queued: tokio::sync::Notify,
    pub(super) latency: Latency,
}

/// The next task of the sync thread.
pub(crate) enum Task {
    /// Write this batch of WAL operations, then run their callbacks.
    Write(Batch),
    /// The WAL has been idle; write a marker frame that confirms the last batch as durable.
    Idle,
    /// Write this encoded Raft commit position, if any, then close the WAL.
    Stop(Option<Bytes>),
}

/// The WAL operations that are written with one fsync.
pub(crate) struct Batch {
    pub(crate) calls: Vec<Call>,
    pub(crate) done: Vec<Done>,
    pub(crate) committed: Option<Bytes>,
    /// Serial number of the newest WAL operation in the batch.
    pub(crate) upto: u64,
}

impl Shared {
    pub(crate) fn new(log: Log, map: Map) -> Self {
        let state = Mutex::new(State { log, map, ..State::default() });
        Self {
            state,
            wake: Condvar::new(),
            #[cfg(any(test, feature = "testing"))]
            queued: tokio::sync::Notify::new(),
            latency: Latency::default(),
        }
    }

    /// Calls `note` to update the in-memory log, then queues the operation for the WAL's writer.
    pub(crate) fn submit(
        &self,
        call: Call,
        done: Done,
        note: impl FnOnce(&mut Log, u64, &Call) -> io::Result<()>,
    ) {
        let Some((state, done)) = self.enter(&call, done, note) else { return };
        self.queue(state, call, done);
    }

    /// Like [`Self::submit`], but if no write is running, returns the batch for the caller to
    /// write.
    pub(crate) fn submit_or_take(
        &self,
        call: Call,
        done: Done,
        note: impl FnOnce(&mut Log, u64, &Call) -> io::Result<()>,
    ) -> Option<Batch> {
        let (mut state, done) = self.enter(&call, done, note)?;
        if state.busy || !state.calls.is_empty() {
            self.queue(state, call, done);
            return None;
        }
        state.calls.push((call, done));
        let batch = state.take();
        drop(state);
        self.latency.task_begins();
        batch
    }

    /// Applies an operation to the WAL's in-memory state. On failure it passes the error to `done`
    /// and returns `None`.
    fn enter(
        &self,
        call: &Call,
        done: Done,
        note: impl FnOnce(&mut Log, u64, &Call) -> io::Result<()>,
    ) -> Option<(MutexGuard<'_, State>, Done)> {
        let mut state = self.state.lock();
        let number = state.newest + 1;
        let noted = if state.stopped {
            Err(state.fault.as_ref().map_or_else(closed, Failure::to_error))
        } else {
            note(&mut state.log, number, call)
        };
        if let Err(error) = noted {
            drop(state);
            done(Err(error));
            return None;
        }
        state.newest = number;
        Some((state, done))
    }

    fn queue(&self, mut state: MutexGuard<'_, State>, call: Call, done: Done) {
        state.calls.push((call, done));
        drop(state);
        self.wake.notify_one();
        #[cfg(any(test, feature = "testing"))]
        self.queued.notify_one();
    }

    /// Records that a WAL write has ended. `unconfirmed` says whether, if the WAL goes idle, a
    /// marker frame should confirm that write as durable.
    pub(crate) fn written(&self, unconfirmed: bool) {
        // Reset the WAL's task timer before another thread can start a write.
        self.latency.task_ended();
        let mut state = self.state.lock();
        state.busy = false;
        let begins = unconfirmed && !state.unconfirmed;
        state.unconfirmed = unconfirmed;
        let waits = !state.calls.is_empty() || state.stopping;
        drop(state);
        if begins || waits {
            self.wake.notify_one();
        }
    }

    /// Stores Raft's encoded commit position, to be written with the next WAL batch.
    pub(crate) fn save_committed(&self, committed: Bytes) {
        self.state.lock().committed = Some(committed);
    }

    /// Signals the sync thread to write the queue and exit.
    pub(crate) fn stop(&self) {
        self.state.lock().stopping = true;
        self.wake.notify_one();
    }

    /// Waits for the next task. Returns [`Task::Idle`] if no call follows a write within
    /// `idle_timeout`.
    pub(crate) fn next(&self, idle_timeout: Option<Duration>) -> Task {
        let task = self.wait(idle_timeout);
        self.latency.task_begins();
        task
    }

    fn wait(&self, idle_timeout: Option<Duration>) -> Task {
        let mut state = self.state.lock();
        loop {
            if let Some(batch) = state.take() {
                return Task::Write(batch);
            }
            if state.stopping && !state.busy {
                state.stopped = true;
                return Task::Stop(state.committed.take());
            }
            match idle_timeout.filter(|_| state.unconfirmed) {
                None => self.wake.wait(&mut state),
                Some(idle_timeout) => {
                    let newest = state.newest;
                    let waited = self.wake.wait_for(&mut state, idle_timeout);
                    let is_quiet = state.newest == newest && !state.stopping && !state.busy;
                    if waited.timed_out() && is_quiet {
                        state.busy = true;
                        return Task::Idle;
                    }
                }
            }
        }
    }

    /// Takes all queued WAL operations, for the caller to write.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn take(&self) -> Option<Batch> {
        self.state.lock().take()
    }

    /// Fails all queued and future calls, after the sync thread has died.
    pub(crate) fn abandon(&self, error: &io::Error) {
        let mut state = self.state.lock();
        if state.stopped {
            return;
        }
        state.stopped = true;
        let fault = state.fault.get_or_insert_with(|| Failure::new(error)).clone();
        let calls = mem::take(&mut state.calls);
        drop(state);
        for (_, done) in calls {
            done(Err(fault.to_error()));
        }
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the Raft log is closed")
}
