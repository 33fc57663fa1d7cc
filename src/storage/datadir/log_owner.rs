//! Ties a log to its store. Member and cluster ID cannot: a restore with the same flags repeats them.

use std::fs;
use std::io;
use std::path::Path;

use super::StorageError;
use super::layout::{Layout, is_same};
use crate::storage::format::{self, Header, Phase};
use crate::storage::generations::{current_text, read_current};
use crate::storage::wal::segments;

/// The file beside the segments that holds the store ID.
pub(super) const STORE: &str = "STORE";
pub(super) const STORE_UNFINISHED: &str = "STORE.tmp";

/// Refuses a log that is not that of `store`, and returns the store ID if header or log have one. Earlier releases
/// wrote it into neither.
pub(super) fn check(layout: &Layout, store: Option<u64>) -> Result<Option<u64>, StorageError> {
    let default_wal = layout.default_wal();
    let has_second = !is_same(&layout.wal, &default_wal) && !segments(&default_wal)?.is_empty();
    if segments(&layout.wal)?.is_empty() {
        if has_second {
            return Err(StorageError::MisplacedLog { wal: layout.wal.clone(), found: default_wal });
        }
        return Ok(store);
    }
    let owner = read(&layout.wal)?;
    // A restore without --wal-dir leaves a second log, and so does an operator who copies the log to move it.
    let second_owner = if has_second { read(&default_wal)? } else { None };
    let is_foreign = match (owner, store) {
        (Some(owner), Some(store)) => owner != store,
        (Some(_), None) => has_second && second_owner != owner,
        (None, _) => second_owner.is_some(),
    };
    if is_foreign {
        let own = has_second.then_some(default_wal);
        return Err(StorageError::ForeignLog { wal: layout.wal.clone(), own });
    }
    Ok(store.or(owner))
}

/// Names the owner of a log that [`check`] has accepted, or that is about to begin.
pub(super) fn write(layout: &Layout, header: &Header) -> Result<(), StorageError> {
    let Some(store) = header.store else { return Ok(()) };
    // A wrong --wal-dir leads to a folder without segments, which is not claimed.
    let has_log = header.phase == Phase::Starting || !segments(&layout.wal)?.is_empty();
    if !has_log || read(&layout.wal).is_ok_and(|owner| owner == Some(store)) {
        return Ok(());
    }
    format::write_atomically(&layout.wal.join(STORE), current_text(store).as_bytes())
}

fn read(wal: &Path) -> Result<Option<u64>, StorageError> {
    let path = wal.join(STORE);
    match fs::read(&path) {
        Ok(bytes) => read_current(&String::from_utf8_lossy(&bytes)).map(Some).ok_or_else(|| {
            let why = "it does not hold a store ID and its checksum".to_owned();
            StorageError::Damaged { path, why }
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StorageError::io("read", &path)(error)),
    }
}
