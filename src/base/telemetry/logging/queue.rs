//! The bounded queue between logging threads and the thread that writes the log.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use serde_json::Value;

use super::Format;
use super::journal_stream::is_journal;
use super::line::{Content, caller, render};
use super::output::Output;
use super::severity::Severity;
use crate::types::clock::unix_time;

/// Max queued log lines: four seconds at 1,000 lines per second. Further lines are dropped.
const CAPACITY: usize = 4096;
/// Max bytes of queued log lines. The thread that writes the log may hold as many again.
const MAX_BYTES: usize = 16 << 20;
/// The timeout of a flush, so that a stuck output cannot keep the process from exiting.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

static IS_REOPEN_FAILING: AtomicBool = AtomicBool::new(false);

/// A rendered log line, with the metadata that the journal needs.
pub(super) struct Line {
    pub(super) severity: Severity,
    /// The source directory of the call site, for the journal's `PACKAGE` field.
    pub(super) package: String,
    pub(super) text: String,
}

pub(super) struct Queue {
    state: Mutex<State>,
    filled: Condvar,
    written: Condvar,
    capacity: usize,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Line>,
    /// The total size of the queued log lines, in bytes.
    bytes: usize,
    /// The total numbers of lines queued and written; equal when the queue is flushed.
    accepted: u64,
    written: u64,
    /// Log lines dropped on a full queue since the last warning about dropped lines.
    dropped: u64,
    reopen: bool,
}

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue").field("waiting", &self.state.lock().lines.len()).finish()
    }
}

impl Queue {
    /// Starts the writer thread, which lives as long as the process. It is not supervised, because
    /// it must also write the supervisor's last lines.
    pub(super) fn start(outputs: Vec<Output>, format: Format) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::with_capacity(CAPACITY));
        let own = Arc::clone(&queue);
        let write = move || own.run(outputs, format);
        std::thread::Builder::new().name(String::from("log")).spawn(write)?;
        Ok(queue)
    }

    fn with_capacity(capacity: usize) -> Self {
        let state = Mutex::new(State::default());
        Self { state, filled: Condvar::new(), written: Condvar::new(), capacity }
    }

    /// Queues a line, or counts it as dropped if the queue is full.
    pub(super) fn push(&self, line: Line) {
        let mut state = self.state.lock();
        let bytes = state.bytes.saturating_add(line.text.len());
        if state.lines.len() >= self.capacity || bytes > MAX_BYTES {
            state.dropped += 1;
            return;
        }
        state.bytes = bytes;
        state.lines.push_back(line);
        state.accepted += 1;
        self.filled.notify_one();
    }

    /// Makes the writer thread reopen its files before the next line.
    pub(super) fn reopen(&self) {
        self.state.lock().reopen = true;
        self.filled.notify_one();
    }

    /// Waits up to [`FLUSH_LIMIT`] until all lines queued so far are written.
    pub(super) fn flush(&self) {
        let mut state = self.state.lock();
        let goal = state.accepted;
        self.written.wait_while_for(&mut state, |state| state.written < goal, FLUSH_LIMIT);
    }

    /// Blocks until there is work. Returns the queued lines, the number of dropped lines, and
    /// whether to reopen the files.
    fn take(&self) -> (VecDeque<Line>, u64, bool) {
        let mut state = self.state.lock();
        self.filled.wait_while(&mut state, |state| state.lines.is_empty() && !state.reopen);
        let dropped = state.dropped;
        let reopen = state.reopen;
        state.bytes = 0;
        state.dropped = 0;
        state.reopen = false;
        (std::mem::take(&mut state.lines), dropped, reopen)
    }

    fn run(&self, mut outputs: Vec<Output>, format: Format) {
        let configured = outputs.len();
        loop {
            let (lines, dropped, reopen) = self.take();
            if reopen {
                outputs.truncate(configured);
                reopen_all(&mut outputs, format);
            }
            for line in &lines {
                outputs.iter_mut().for_each(|output| output.write(line));
                if belongs_in_journal(line) && !outputs.iter().any(Output::is_stream) {
                    Output::stderr().write(line);
                }
            }
            if dropped > 0 {
                let line = drop_notice(dropped, format);
                outputs.iter_mut().for_each(|output| output.write(&line));
            }
            let mut state = self.state.lock();
            state.written += u64::try_from(lines.len()).unwrap_or(u64::MAX);
            self.written.notify_all();
        }
    }
}

/// Whether the last attempt to reopen the log files has failed.
pub fn is_reopen_failing() -> bool {
    IS_REOPEN_FAILING.load(Ordering::Relaxed)
}

/// The reason for an exit and a failure of the audit log are looked for in the journal, wherever the
/// log goes.
fn belongs_in_journal(line: &Line) -> bool {
    let least = if line.package == "audit" { Severity::Error } else { Severity::Panic };
    line.severity >= least && is_journal(io::stderr())
}

/// The old file may be deleted, so standard error stands in for it unless a stream has the log.
fn reopen_all(outputs: &mut Vec<Output>, format: Format) {
    let errors: Vec<_> = outputs.iter_mut().filter_map(|output| output.reopen().err()).collect();
    IS_REOPEN_FAILING.store(!errors.is_empty(), Ordering::Relaxed);
    if !errors.is_empty() && !outputs.iter().any(Output::is_stream) {
        outputs.push(Output::stderr());
    }
    for error in errors {
        let message = "cannot reopen a log file; let etcd's user write the new file (in \
            logrotate, use `create` without an owner), and reload etcd again";
        let line = notice(Severity::Error, message, "error", &error.to_string().into(), format);
        outputs.iter_mut().for_each(|output| output.write(&line));
    }
}

fn drop_notice(dropped: u64, format: Format) -> Line {
    let message = "log lines were dropped because the outputs are too slow";
    notice(Severity::Warn, message, "dropped", &dropped.into(), format)
}

/// A line of the writer thread itself, which no log level hides.
fn notice(severity: Severity, message: &str, field: &str, value: &Value, format: Format) -> Line {
    let content = Content {
        message: message.to_owned(),
        fields: format!(",\"{field}\":{value}"),
        ..Content::default()
    };
    let caller = caller(Some(file!()), Some(line!()));
    let text = render(format, severity, unix_time(), &caller, &content);
    Line { severity, package: String::from("logging"), text }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> Line {
        let text = String::from(text);
        Line { severity: Severity::Info, package: String::new(), text }
    }

    #[test]
    fn a_full_queue_drops_and_counts_instead_of_waiting() {
        let queue = Queue::with_capacity(2);
        for text in ["a", "b", "c", "d"] {
            queue.push(line(text));
        }
        let (lines, dropped, reopen) = queue.take();
        assert_eq!(lines.iter().map(|line| line.text.as_str()).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!((dropped, reopen), (2, false));
        queue.push(line("e"));
        assert_eq!(queue.take().1, 0);
        let notice = drop_notice(2, Format::Json).text;
        assert!(notice.ends_with("too slow\",\"dropped\":2}\n"), "{notice}");
    }

    #[test]
    fn long_lines_fill_the_queue_before_there_are_many() {
        let queue = Queue::with_capacity(CAPACITY);
        let long = "x".repeat(MAX_BYTES / 4);
        for _ in 0..2 {
            for _ in 0..5 {
                queue.push(line(&long));
            }
            let (lines, dropped, _) = queue.take();
            assert_eq!((lines.len(), dropped), (4, 1), "room is given back");
        }
    }
}
