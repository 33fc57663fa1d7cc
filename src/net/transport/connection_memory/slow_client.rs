//! Detects a client that does not read its responses, or finish its requests, while other calls wait
//! for their memory.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Account;
use super::reservation::{Allowance, Purpose};

/// The period over which a connection's progress is measured.
const PERIOD: Duration = Duration::from_secs(10);
/// The bytes that a client must read or send in a period: 64 KiB/s, as for a snapshot.
const MIN_PROGRESS: usize = 640 << 10;
/// The time that blocked streams get to end, before their whole connection is closed.
const EVICTION: Duration = Duration::from_secs(1);

/// The limit, as the log states it.
pub(in crate::transport) const SLOW_READER: &str = "the client read less than 64 KiB/s for 10 s \
    while other calls waited for the memory held by this client's unread responses";

impl Allowance {
    pub(super) fn release_sent(&self, bytes: usize) {
        // A client that has read everything is never slow, however little that was.
        let is_all = self.sending.fetch_sub(bytes, Relaxed) == bytes;
        self.progress.fetch_add(if is_all { MIN_PROGRESS } else { bytes }, Relaxed);
    }
}

impl Account {
    /// Resolves when the connection has to be closed to free the memory of its responses. Its
    /// blocked streams are [evicted](Self::until_evicted) first, which spares the other calls on a
    /// connection that a proxy shares between clients.
    pub(in crate::transport) async fn until_stalled(&self) {
        loop {
            let before = Purpose::ALL.map(|purpose| {
                let allowance = self.allowance(purpose);
                let is_sending = allowance.sending.load(Relaxed) > 0;
                is_sending.then(|| (purpose, allowance.progress.load(Relaxed)))
            });
            if before.iter().all(Option::is_none) {
                self.inner.began_sending.notified().await;
                continue;
            }
            let all_before = self.progress();
            sleep(PERIOD).await;
            let is_stalled = || {
                before.iter().flatten().any(|&(purpose, progress)| self.blocks(purpose, progress))
            };
            if is_stalled() {
                self.inner.eviction.notify_waiters();
                sleep(EVICTION).await;
                // A client that keeps reading other responses is slow at worst.
                if is_stalled() && self.progress().wrapping_sub(all_before) < MIN_PROGRESS {
                    return;
                }
            }
        }
    }

    fn progress(&self) -> usize {
        let each = self.inner.allowances.iter().map(|allowance| allowance.progress.load(Relaxed));
        each.fold(0, usize::wrapping_add)
    }

    fn blocks(&self, purpose: Purpose, progress_before: usize) -> bool {
        let allowance = self.allowance(purpose);
        // A client may leave its own streams unread for any time: watchers catch up from history.
        let own = if purpose == Purpose::Stream { 0 } else { allowance.waiting.load(Relaxed) };
        allowance.progress.load(Relaxed).wrapping_sub(progress_before) < MIN_PROGRESS
            && (own > 0 || self.inner.pool.state.lock().is_wanted(purpose))
    }

    /// Records that `bytes` of a request have arrived.
    pub fn count_received(&self, bytes: usize) {
        self.allowance(Purpose::Request).progress.fetch_add(bytes, Relaxed);
    }

    /// Resolves when a request that is arriving has to end, to free its memory for one that waits.
    pub async fn until_sending_too_slowly(self) {
        let allowance = self.allowance(Purpose::Request);
        loop {
            let before = allowance.progress.load(Relaxed);
            sleep(PERIOD).await;
            if allowance.progress.load(Relaxed).wrapping_sub(before) < MIN_PROGRESS
                && self.has_admitted_requests()
                && self.inner.pool.state.lock().is_wanted(Purpose::Request)
            {
                return;
            }
        }
    }

    /// Resolves when a stream that is blocked from now on has to be reset.
    pub(in crate::transport) async fn until_evicted(&self) {
        let since = Instant::now();
        loop {
            self.inner.eviction.notified().await;
            if since.elapsed() >= PERIOD / 2 {
                return;
            }
        }
    }
}
