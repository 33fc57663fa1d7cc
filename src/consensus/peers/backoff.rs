//! Pauses between attempts to connect to a member, which grow as long as it cannot be reached. Calls to it
//! are made many times a second; meanwhile they fail at once, and the caller can turn to another member.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The first pause, and the longest.
const FIRST: Duration = Duration::from_millis(20);
const LONGEST: Duration = Duration::from_secs(1);

/// When a member may be tried again.
pub(super) struct Backoff {
    longest: Duration,
    /// None as long as the member is reached.
    last: Mutex<Option<Pause>>,
}

struct Pause {
    length: Duration,
    end: Instant,
    /// Why the member was not reached.
    why: String,
}

impl Backoff {
    /// None yet, and never one of more than a tenth of an election timeout: a member that can be reached again is to
    /// hear of its leader before it stands for election.
    pub(super) fn new(election: Duration) -> Self {
        Self { longest: (election / 10).clamp(FIRST, LONGEST), last: Mutex::default() }
    }

    /// Whether the member may be tried now.
    ///
    /// # Errors
    /// During a pause.
    pub(super) fn over(&self) -> io::Result<()> {
        match &*self.last.lock() {
            Some(Pause { length, end, why }) if Instant::now() < *end => {
                Err(io::Error::other(format!("{why}; not tried again for {length:?}")))
            }
            _ => Ok(()),
        }
    }

    /// The member could not be reached. Returns whether that is news.
    pub(super) fn begin(&self, why: &str) -> bool {
        let mut last = self.last.lock();
        let length = last.as_ref().map_or(FIRST, |last| (2 * last.length).min(self.longest));
        let is_known = last.as_ref().is_some_and(|last| last.why == why);
        *last = Some(Pause { length, end: Instant::now() + length, why: why.to_owned() });
        !is_known
    }

    /// Whether the last attempt has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.last.lock().is_some()
    }

    /// The member is there.
    pub(super) fn end(&self) {
        *self.last.lock() = None;
    }
}
