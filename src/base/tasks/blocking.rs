//! Runs work that may wait for the disk on tokio's blocking threads.

use std::io;
#[cfg(any(test, feature = "testing"))]
use std::sync::atomic::{AtomicBool, Ordering};

/// Set in a process that runs a simulation, in which nothing may wait for another thread.
#[cfg(any(test, feature = "testing"))]
pub static IS_SIMULATED: AtomicBool = AtomicBool::new(false);

/// Runs `work` with `spawn_blocking`, or inline in the simulation. Fails if `work` panics.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    #[cfg(any(test, feature = "testing"))]
    if IS_SIMULATED.load(Ordering::Relaxed) {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}
