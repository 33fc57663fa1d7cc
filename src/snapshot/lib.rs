//! Snapshot files, which have the Go etcd's format: a bbolt database and its SHA-256.
//!
//! | job | modules |
//! |---|---|
//! | write a file | [`export`], [`schema`], [`attachment_source`], `stopped_member` |
//! | fetch one from a running cluster, with the changes that follow it | `download`, `cluster`, `spool`, [`at_rest`] |
//! | encrypt and decrypt one | `encryption`, `backup_key`, `snapshot_file` |
//! | read one | [`contents`], [`known_schema`], [`status`], [`usage`] |
//! | build a store from one | [`fill`], [`offline`], [`appender`], `restore`, `recovery` |
//!
//! The modules without a link need the feature `tools`, which spares the server the age library.
//! The snapshots that Raft sends between members have another format, and belong to `state`.

pub mod appender;
pub mod at_rest;
pub mod attachment_source;
mod attachments;
#[cfg(feature = "tools")]
pub mod backup_key;
#[cfg(feature = "tools")]
pub mod cluster;
pub mod contents;
#[cfg(feature = "tools")]
pub mod download;
#[cfg(feature = "tools")]
pub mod encryption;
mod error;
pub mod export;
pub mod fill;
pub mod known_schema;
pub mod offline;
#[cfg(feature = "tools")]
pub mod recovery;
#[cfg(feature = "tools")]
pub mod restore;
pub mod schema;
#[cfg(feature = "tools")]
pub mod snapshot_file;
#[cfg(feature = "tools")]
pub mod spool;
pub mod status;
#[cfg(feature = "tools")]
pub mod stopped_member;
pub mod usage;

pub use attachments::Attachments;
pub use error::SnapshotError;

/// Runs disk-bound work on tokio's blocking pool, so that connections keep being served.
pub async fn blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> R {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        // The task is never cancelled, so the error is a panic; propagate it.
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
