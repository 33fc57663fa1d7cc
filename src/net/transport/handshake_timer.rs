//! Decides when a handshake has taken too long.
//!
//! When thousands of clients connect at once, every handshake is slow, and closing them would only
//! make the clients start again. Half-open connections never complete. So the timeout restarts
//! whenever another slow handshake of the same socket completes.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// A handshake that takes longer than this shows that the clients or the server are overloaded.
const SLOW: Duration = Duration::from_secs(1);

pub(super) struct HandshakeTimer {
    max_extension: Duration,
    last_slow_completion: Mutex<Instant>,
}

impl HandshakeTimer {
    pub(super) fn new(max_extension: Duration) -> Self {
        Self { max_extension, last_slow_completion: Mutex::new(Instant::now()) }
    }

    /// Runs a step of a handshake. Returns `None` if it times out.
    pub(super) async fn run<T, E>(
        &self,
        timeout: Duration,
        step: impl Future<Output = Result<T, E>>,
    ) -> Option<Result<T, E>> {
        let began = Instant::now();
        let result = tokio::select! {
            biased;
            result = step => result,
            () = self.until_overdue(began, timeout) => return None,
        };
        if result.is_ok() && began.elapsed() > SLOW {
            *self.last_slow_completion.lock() = Instant::now();
        }
        Some(result)
    }

    pub(super) async fn until_overdue(&self, began: Instant, timeout: Duration) {
        let mut start = began;
        loop {
            sleep_until(start + timeout).await;
            let restart = (*self.last_slow_completion.lock()).min(began + self.max_extension);
            if restart <= start {
                return;
            }
            start = restart;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test]
    async fn a_handshake_that_fails_extends_no_timeout() {
        let timer = HandshakeTimer::new(Duration::ZERO);
        let before = *timer.last_slow_completion.lock();
        let fails = async {
            tokio::time::sleep(SLOW + Duration::from_millis(1)).await;
            Err::<(), ()>(())
        };
        assert_eq!(timer.run(1000 * SLOW, fails).await, Some(Err(())));
        assert_eq!(*timer.last_slow_completion.lock(), before);
    }

    #[tokio::test]
    async fn the_extension_is_limited() {
        let timeout = Duration::from_millis(10);
        let extension = Duration::from_millis(50);
        let timer = HandshakeTimer::new(extension);
        let began = Instant::now();
        *timer.last_slow_completion.lock() = began + 1000 * SLOW;
        let half_open = timer.run(timeout, pending::<Result<(), ()>>());
        assert_eq!(tokio::time::timeout(60 * SLOW, half_open).await, Ok(None));
        assert!(began.elapsed() >= timeout + extension);
    }
}
