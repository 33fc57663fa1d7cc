//! The `--data-dir` and `--wal-dir` flags of commands that work on an existing data directory.

use std::path::PathBuf;

use crate::encryption::master_keys;
use etcd_base::args::{Flag, Parsed, Spec};
use etcd_base::files::Reading;
use etcd_command::failure::{ExitKind, Failure};
use etcd_storage::StorageError;
use etcd_storage::datadir::{DataDir, as_owner, pinned};

pub const DATA_DIR: Flag<String> = Flag::new("data-dir", "data directory (required)");
pub const WAL_DIR: Flag<String> =
    Flag::new("wal-dir", "WAL directory, if it is not in the data directory");

/// A flag's value as a path; `None` if it is empty.
pub fn path(parsed: &Parsed, flag: &Spec) -> Option<PathBuf> {
    Some(parsed.values.text(flag)).filter(|text| !text.is_empty()).map(PathBuf::from)
}

/// The data directory, and the WAL directory if the command has that flag and it is given.
pub fn directory(parsed: &Parsed) -> (PathBuf, Option<PathBuf>) {
    let wal_dir = if parsed.values.declares(&WAL_DIR) { path(parsed, &WAL_DIR) } else { None };
    (path(parsed, &DATA_DIR).unwrap_or_default(), wal_dir)
}

pub fn failed(error: &StorageError) -> Failure {
    Failure::new(ExitKind::Error, error.to_string())
}

/// Opens and locks the data directory of a stopped member.
pub fn open(parsed: &Parsed) -> Result<DataDir, Failure> {
    let (data_dir, wal_dir) = directory(parsed);
    let keys = master_keys(&parsed.values)?;
    let (root, wal) = pinned(&data_dir, wal_dir.as_deref());
    let _owner = as_owner(root, wal, Reading::Own).map_err(|error| failed(&error))?;
    DataDir::open_existing_with(root, wal, &keys).map_err(|error| failed(&error))
}
