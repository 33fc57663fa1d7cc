//! A progress line on standard error, shown only if that is a terminal.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

/// Minimum interval between redraws of the progress line.
const PAUSE: Duration = Duration::from_millis(200);

/// A terminal line that is overwritten with each update, and cleared on drop.
#[derive(Debug)]
pub(crate) struct Progress {
    is_terminal: bool,
    last: Option<Instant>,
    dirty: bool,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { is_terminal: std::io::stderr().is_terminal(), last: None, dirty: false }
    }

    /// Redraws the line, unless it was drawn less than [`PAUSE`] ago.
    pub(crate) fn update(&mut self, text: impl FnOnce() -> String) {
        let now = Instant::now();
        if !self.is_terminal || self.last.is_some_and(|last| now.duration_since(last) < PAUSE) {
            return;
        }
        self.last = Some(now);
        self.dirty = true;
        self.write(&text());
    }

    fn write(&self, text: &str) {
        let mut out = std::io::stderr().lock();
        // Write errors are ignored: progress does not matter if the terminal is gone.
        let _ = write!(out, "\r\x1b[K{text}").and_then(|()| out.flush());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.dirty {
            self.write("");
        }
    }
}
