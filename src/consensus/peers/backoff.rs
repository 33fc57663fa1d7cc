//! Exponential backoff for connecting to a peer. Calls during a pause fail at once, so that the
//! caller can try another member.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use etcd_base::tasks;

const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Backoff {
    longest: Duration,
    /// The current or last pause between attempts to connect; `None` while the peer is reachable.
    last: Mutex<Option<Pause>>,
}

struct Pause {
    length: Duration,
    end: Instant,
    reason: String,
    following: tasks::Backoff,
}

impl Backoff {
    /// Pauses are capped at a tenth of the election timeout, so that a follower that becomes
    /// reachable hears from its leader before it campaigns.
    pub(super) fn new(election: Duration) -> Self {
        Self { longest: (election / 10).clamp(MIN_PAUSE, MAX_PAUSE), last: Mutex::default() }
    }

    /// Fails with the last connection error while the backoff for this peer lasts.
    pub(super) fn check(&self) -> io::Result<()> {
        match &*self.last.lock() {
            Some(Pause { length, end, reason, .. }) if Instant::now() < *end => {
                Err(io::Error::other(format!("{reason}; not tried again for {length:?}")))
            }
            _ => Ok(()),
        }
    }

    /// Starts the next pause after a failed connection attempt. Returns whether the reason is new.
    pub(super) fn begin(&self, reason: &str) -> bool {
        let mut last = self.last.lock();
        let is_known = last.as_ref().is_some_and(|last| last.reason == reason);
        let first = tasks::Backoff::new(MIN_PAUSE, self.longest);
        let mut following = last.take().map_or(first, |last| last.following);
        let length = following.next_pause();
        let end = Instant::now() + length;
        *last = Some(Pause { length, end, reason: reason.to_owned(), following });
        !is_known
    }

    /// Whether the last connection attempt failed.
    pub(super) fn has_failed(&self) -> bool {
        self.last.lock().is_some()
    }

    /// Resets the backoff, because the peer is reachable.
    pub(super) fn end(&self) {
        *self.last.lock() = None;
    }
}
