//! Backups as files: downloads, encrypts, reads and restores snapshot files, and copies data
//! directories. [`migration`] moves data from and to the Go etcd.
#![cfg_attr(
    not(feature = "tools"),
    expect(
        dead_code,
        reason = "some functions are for the tools; the default build finds unused code"
    )
)]

pub mod appender;
pub mod at_rest;
#[cfg(feature = "tools")]
pub mod cluster;
pub mod contents;
#[cfg(feature = "tools")]
pub mod download;
#[cfg(feature = "tools")]
pub mod encryption;
mod error;
pub mod fill;
pub mod known_schema;
#[cfg(feature = "tools")]
pub mod live_copy;
pub mod migration;
pub mod offline;
#[cfg(feature = "tools")]
pub mod own_data;
#[cfg(feature = "tools")]
pub mod recovery;
#[cfg(feature = "tools")]
pub mod restore;
#[cfg(feature = "tools")]
pub mod snapshot_file;
#[cfg(feature = "tools")]
pub mod spool;
pub mod status;
pub mod usage;

pub use error::BackupError;
pub use etcd_cluster::go_snapshot::attachments::Attachments;
pub use etcd_consensus::{Founding, Member, RestorePoint};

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
