//! Limits log lines that remote parties can trigger, or that report a lasting condition.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The lines per second that a [`RateLimitedLog`] lets through by default.
const LINES: u32 = 10;
const WINDOW: Duration = Duration::from_secs(1);

/// Lets a few log lines per second through, and counts the suppressed ones.
#[derive(Debug)]
pub struct RateLimitedLog {
    lines: u32,
    window: Duration,
    state: Mutex<Option<State>>,
}

impl Default for RateLimitedLog {
    fn default() -> Self {
        Self::new(LINES, WINDOW)
    }
}

#[derive(Debug)]
struct State {
    since: Instant,
    logged: u32,
    hidden: u64,
    text: String,
}

impl RateLimitedLog {
    /// Lets one line through in each `window`, for a condition that may last for days.
    pub fn once_in(window: Duration) -> Self {
        Self::new(1, window)
    }

    /// Lets so many lines through in each `window`.
    pub fn new(lines: u32, window: Duration) -> Self {
        Self { lines, window, state: Mutex::default() }
    }

    /// Calls `message` with the number of lines suppressed since the last one, unless this line is
    /// suppressed too.
    pub fn log(&self, message: impl FnOnce(u64)) {
        self.log_text("", message);
    }

    /// Like [`Self::log`], but a `text` that differs from the last one begins a new window. That
    /// lifts the limit, so it is not for lines that remote parties can trigger.
    pub fn log_text(&self, text: &str, message: impl FnOnce(u64)) {
        if let Some(hidden) = self.admit(text, Instant::now()) {
            message(hidden);
        }
    }

    /// Lets the next line through, because the condition has ended.
    pub fn reset(&self) {
        *self.state.lock() = None;
    }

    fn admit(&self, text: &str, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        let first = State { since: now, logged: 0, hidden: 0, text: String::new() };
        let state = state.get_or_insert(first);
        if now.duration_since(state.since) >= self.window || state.text != text {
            text.clone_into(&mut state.text);
            state.since = now;
            state.logged = 0;
        }
        if state.logged == self.lines {
            state.hidden += 1;
            return None;
        }
        state.logged += 1;
        Some(std::mem::take(&mut state.hidden))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_not_written() {
        let limited = RateLimitedLog::default();
        let start = Instant::now();
        let written = (0..100).filter(|_| limited.admit("", start).is_some()).count();
        assert_eq!(written, 10);
        assert_eq!(limited.admit("", start + WINDOW), Some(90));
        assert_eq!(limited.admit("", start + WINDOW), Some(0));
    }

    #[test]
    fn a_changed_text_or_a_new_condition_is_written_at_once() {
        let limited = RateLimitedLog::once_in(WINDOW);
        let start = Instant::now();
        let admitted = ["a", "a", "b", "b"].map(|text| limited.admit(text, start));
        assert_eq!(admitted, [Some(0), None, Some(1), None]);
        assert_eq!(limited.admit("b", start + WINDOW), Some(1));
        limited.reset();
        assert_eq!(limited.admit("b", start + WINDOW), Some(0));
    }
}
