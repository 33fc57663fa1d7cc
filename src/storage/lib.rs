//! Bytes on disk: the data directory, the state database, the WAL, their [`encryption`], and the Go
//! etcd's [`bbolt`] files. `docs/internals/format.md` has the layouts.
//!
//! This layer knows nothing of protobuf, Raft or etcd's rules: keys, values, log IDs and votes are
//! opaque bytes. An error from a write is fatal for the process, because what reached the disk is
//! then unknown. A write on a full disk waits for space; no other failed write, and no fsync, is
//! retried.

pub mod applied_mark;
pub mod bbolt;
pub mod bulk_load;
pub mod contact_mark;
pub mod damage;
pub mod datadir;
pub mod disk_space;
pub mod encryption;
pub mod engine;
mod error;
mod file_ops;
mod filesystem_quota;
mod fjall_workarounds;
mod format;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod generations;
pub mod go_etcd_data;
pub mod gradual_removal;
pub mod history_file;
mod keyspace;
pub mod location_mark;
pub mod new_data_dir;
pub mod offline;
pub mod proxy_dir;
pub mod read_at;
pub mod scratch;
pub mod store_size;
pub mod wal;

pub use error::REPAIR;
pub use error::StorageError;
