//! Polls for conditions. The timeout only determines how long a broken test takes to fail.

use std::time::{Duration, Instant};

/// The timeout for any condition, generous enough for a loaded machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(5);

/// Polls until `probe` returns a value. Panics after [`LIMIT`], naming `what`.
pub(crate) fn eventually<T>(what: &str, probe: impl FnMut() -> Option<T>) -> T {
    eventually_for(LIMIT, what, probe)
}

/// Like [`eventually`], with another timeout.
#[expect(clippy::disallowed_methods, reason = "polling sleeps between attempts")]
pub(crate) fn eventually_for<T>(
    limit: Duration,
    what: &str,
    mut probe: impl FnMut() -> Option<T>,
) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = probe() {
            return value;
        }
        assert!(start.elapsed() < limit, "waited {limit:?} in vain for: {what}");
        std::thread::sleep(PAUSE);
    }
}

/// Like [`eventually`], for an async `probe`.
pub(crate) async fn comes_true<T>(what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    within(what, async {
        loop {
            if let Some(value) = probe().await {
                return value;
            }
            tokio::time::sleep(PAUSE).await;
        }
    })
    .await
}

/// Awaits a future. Panics after [`LIMIT`], naming `what`.
pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(LIMIT, future).await {
        Ok(value) => value,
        Err(_) => panic!("waited {LIMIT:?} in vain for: {what}"),
    }
}
