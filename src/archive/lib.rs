//! Continuous backup: an archive of snapshots and of every change between them, in a directory or an
//! S3 bucket, and restores from it to any revision or time.
//! `docs/internals/archive-format.md` has the format.

pub mod agent;
pub mod attachments;
pub mod catalog;
mod chain;
mod decode;
mod error;
pub mod export;
mod folder;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod history;
pub mod job;
pub mod key_history;
mod merge;
pub mod moment;
pub mod names;
mod replay;
pub mod request;
pub mod restore;
pub mod retention;
mod scratch;
mod seal;
mod sealed_keys;
mod select;
pub mod settings;
pub mod store;
#[cfg(test)]
mod tests;
pub mod verify;

pub use error::ArchiveError;
