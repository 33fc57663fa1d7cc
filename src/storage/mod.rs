//! Bytes on disk: the data directory, the state database and the Raft log.
//!
//! This room knows no protobuf, no Raft and none of etcd's rules: keys, values, log ids and votes
//! are opaque bytes to it. Any error it returns from a write is fatal for the process, because
//! what reached the disk is then unknown. A write that finds no space waits for some; no other failed
//! write is retried, and no fsync. The next start writes the journals again (`journal_repair.rs`).

pub mod bbolt;
mod buffer_release;
pub mod datadir;
pub mod disk_space;
pub mod engine;
mod engine_snapshot;
mod error;
mod filesystem_quota;
mod format;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
pub mod generations;
pub mod go_etcd_data;
pub(crate) mod gradual_removal;
mod journal;
mod journal_repair;
mod keyspace;
pub mod new_data_dir;
mod pending_writes;
pub mod proxy_dir;
mod table_archive;
mod verify;
pub mod wal;
mod write_stall;
mod writeback;

pub use error::StorageError;
