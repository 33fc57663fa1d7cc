//! Runs work that may wait for the disk on tokio's blocking threads.

use std::io;
#[cfg(any(test, feature = "testing"))]
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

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

/// Runs `work` on this thread, after another one has taken over the other tasks of this worker.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
    if has_workers { block_in_place(work) } else { work() }
}
