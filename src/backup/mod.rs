//! etcd's own files: what a snapshot holds, how a member's data becomes one, and how such files and whole data
//! directories of the Go etcd, and clusters that run, become data directories of ours.

pub mod contents;
pub mod download;
mod error;
pub mod export;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod go_log;
mod go_members;
mod go_snapshot;
pub mod go_v2;
pub mod import;
pub mod live_migration;
pub mod own_data;
pub mod restore;
mod schema;
pub mod status;

pub use error::BackupError;
