//! etcd's own files: what a snapshot holds, how a member's data becomes one, and how such files and whole data
//! directories of the Go etcd, and clusters that run, become data directories of ours.

mod appender;
pub mod carried;
pub mod contents;
pub mod download;
mod error;
pub mod export;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
pub mod go_directory;
mod go_entry;
mod go_log;
mod go_members;
mod go_schema;
mod go_snapshot;
pub mod go_v2;
pub mod import;
pub mod live_copy;
pub mod live_migration;
pub mod own_data;
pub mod restore;
mod schema;
pub mod status;
mod v2_tree;
mod v2_writes;

pub use error::BackupError;
