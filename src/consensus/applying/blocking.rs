//! Runs work that may wait for the disk on tokio's blocking threads.

use std::io;

/// Runs `work` with `spawn_blocking`, or inline in the simulation. Fails if `work` panics.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    #[cfg(test)]
    if crate::consensus::simulation::runs() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}
