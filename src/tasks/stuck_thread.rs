//! Keeps tokio's I/O driver running while one worker is blocked.
//!
//! Only one parked worker polls for I/O. When an event arrives, it runs the woken task itself and
//! unparks another worker only if more work is queued. If that task blocks on a slow disk, no
//! worker polls for I/O, and all clients stall although workers are idle. See docs/decisions.md.

use std::io;
use std::time::Duration;

use tokio::runtime::Handle;

use super::{Stage, Supervisor};

/// Checking for a blocked worker takes microseconds, but wakes a CPU that might otherwise sleep.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Starts the thread that monitors `runtime` until the last shutdown stage.
pub(super) fn start(supervisor: &Supervisor, runtime: Handle) -> io::Result<()> {
    supervisor.thread("stall-monitor", Stage::Storage, move |stop| {
        let metrics = runtime.metrics();
        let park_counts =
            || (0..metrics.num_workers()).map(|n| metrics.worker_park_unpark_count(n));
        let mut before: Vec<u64> = park_counts().collect();
        while !stop.wait(CHECK_INTERVAL) {
            let now: Vec<u64> = park_counts().collect();
            if is_one_stuck(&before, &now) {
                // An empty task unparks a worker, which then takes over the I/O driver.
                runtime.spawn(async {});
            }
            before = now;
        }
    })
}

/// Whether one worker has been busy since the last check while another is parked. tokio's
/// park-unpark count of a worker is odd while it is parked.
fn is_one_stuck(before: &[u64], now: &[u64]) -> bool {
    let sleeps = |count: &u64| !count.is_multiple_of(2);
    let works = now.iter().zip(before).any(|(now, before)| now == before && !sleeps(now));
    works && now.iter().any(sleeps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_stays_busy_while_another_is_parked_is_stuck() {
        assert!(is_one_stuck(&[4, 7], &[4, 7]));
        assert!(!is_one_stuck(&[4, 7], &[6, 7]), "it has slept meanwhile");
        assert!(!is_one_stuck(&[4, 8], &[4, 8]), "nobody is free");
        assert!(!is_one_stuck(&[5, 7], &[5, 7]), "nobody works");
    }
}
