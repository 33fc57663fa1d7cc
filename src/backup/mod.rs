//! Backup and migration: reads and writes etcd snapshot files, and builds our data directories from
//! them, from data directories of the Go etcd, and from running clusters.

mod appender;
pub mod archive;
pub mod carried;
mod cluster;
pub mod contents;
pub mod download;
mod error;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
pub mod go;
pub mod import;
pub mod live_copy;
pub mod live_migration;
pub mod own_data;
pub mod restore;
pub mod seal;
pub mod snapshot_file;
mod spool;
pub mod status;
pub mod undo;
pub mod usage;

pub use error::BackupError;
