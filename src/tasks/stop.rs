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

    /// Blocks a thread until a stop is requested or `limit` has passed; true if it was requested.
    pub fn wait(&self, limit: Duration) -> bool {
        let mut flag = self.inner.flag.lock();
        self.inner.changed.wait_while_for(&mut flag, |stop| !*stop, limit);
        *flag
    }
}
