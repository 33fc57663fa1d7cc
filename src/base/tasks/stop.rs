//! A cancellation token for both async tasks and threads.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

/// A stop request that tasks await and threads poll; clones share one request.
#[derive(Clone, Debug)]
pub struct Stop {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    // The stop flag is kept twice: async tasks wait on the channel, threads on the condvar.
    requested: watch::Sender<bool>,
    flag: Mutex<bool>,
    changed: Condvar,
}

impl Default for Stop {
    fn default() -> Self {
        Self::new()
    }
}

impl Stop {
    pub fn new() -> Self {
        let inner = Inner {
            requested: watch::Sender::new(false),
            flag: Mutex::new(false),
            changed: Condvar::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Requests the stop. Idempotent.
    pub fn stop(&self) {
        *self.inner.flag.lock() = true;
        self.inner.changed.notify_all();
        self.inner.requested.send_replace(true);
    }

    pub fn is_stopped(&self) -> bool {
        *self.inner.requested.borrow()
    }

    /// Waits until a stop is requested; returns at once if that has happened.
    pub async fn stopped(&self) {
        let mut requested = self.inner.requested.subscribe();
        // The sender lives in `self`, so the channel cannot close while we wait.
        let _ = requested.wait_for(|stop| *stop).await;
    }

    /// Runs `future` until a stop is requested, and then drops it and returns `None`. The stop wins
    /// if both are ready, so nothing begins after it.
    pub async fn until<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.stopped() => None,
            output = future => Some(output),
        }
    }

    /// Waits until a stop is requested or `limit` has passed; true if it was requested.
    pub async fn sleep(&self, limit: Duration) -> bool {
        self.until(tokio::time::sleep(limit)).await.is_none()
    }

    /// Blocks a thread until a stop is requested or `limit` has passed; true if it was requested.
    pub fn wait(&self, limit: Duration) -> bool {
        let mut flag = self.inner.flag.lock();
        self.inner.changed.wait_while_for(&mut flag, |stop| !*stop, limit);
        *flag
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn nothing_begins_after_a_stop() {
        let stop = Stop::new();
        assert_eq!(stop.until(async { 7 }).await, Some(7));
        stop.stop();
        for _ in 0..32 {
            assert_eq!(stop.until(async { 7 }).await, None);
        }
    }

    #[tokio::test]
    async fn a_stop_interrupts_a_sleep() {
        let stop = Stop::new();
        assert!(!stop.sleep(Duration::ZERO).await);
        let mut sleep = Box::pin(stop.sleep(Duration::from_secs(3600)));
        assert_eq!(sleep.as_mut().now_or_never(), None);
        stop.stop();
        assert_eq!(sleep.now_or_never(), Some(true));
    }
}
