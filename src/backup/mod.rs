//! Backups as files: downloads, encrypts, reads and restores snapshot files, and copies data
//! directories. Migration and the archive build on it.

pub mod appender;
pub mod at_rest;
pub mod cluster;
pub mod contents;
pub mod download;
pub mod encryption;
mod error;
pub mod known_schema;
pub mod live_copy;
pub mod own_data;
pub mod restore;
pub mod snapshot_file;
pub mod spool;
pub mod status;
pub mod usage;

pub use error::BackupError;

/// Runs disk-bound work on tokio's blocking pool, so that connections keep being served.
pub async fn blocking<R: Send + 'static>(
    work: impl FnOnce() -> Result<R, BackupError> + Send + 'static,
) -> Result<R, BackupError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        // The task is never cancelled, so the error is a panic; propagate it.
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
