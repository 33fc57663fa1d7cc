//! Runs work that may wait for the disk on tokio's blocking threads.

use std::io;
#[cfg(test)]
use std::sync::atomic::{AtomicBool, Ordering};

/// Set in a process that runs a simulation, in which nothing may wait for another thread.
#[cfg(test)]
pub(crate) static IS_SIMULATED: AtomicBool = AtomicBool::new(false);

/// Runs `work` with `spawn_blocking`, or inline in the simulation. Fails if `work` panics.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    #[cfg(test)]
    if IS_SIMULATED.load(Ordering::Relaxed) {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}
