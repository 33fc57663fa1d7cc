//! Continuous backup: an archive of snapshots and of every change between them, in a directory or an
//! S3 bucket, and restores from it to any revision or time. `docs/archive.md` has the format.

pub mod agent;
pub mod catalog;
mod chain;
mod error;
pub mod history;
pub mod moment;
pub mod names;
pub mod restore;
pub mod retention;
mod scratch;
pub mod store;
pub mod verify;

pub use error::ArchiveError;
