//! Ties a WAL to its store by a random store ID. Member and cluster ID do not suffice, because a
//! restore with the same flags repeats them.

use std::io;
use std::path::Path;

use super::StorageError;
use super::layout::{Layout, is_same};
use crate::format::{self, Header, Phase};
use crate::generations::{current_text, read_current};
use crate::wal::segments;
use etcd_base::files;

/// The file beside the WAL segments that holds the random ID of the store they belong to.
pub(super) const STORE: &str = "STORE";
pub(super) const STORE_UNFINISHED: &str = "STORE.tmp";

/// Refuses a WAL that belongs to another store. Returns the store's random ID from the format
/// header or the WAL; earlier releases wrote it to neither.
pub(super) fn check(layout: &Layout, store: Option<u64>) -> Result<Option<u64>, StorageError> {
    super::reversion::refuse_pending(layout)?;
    let default_wal = layout.default_wal();
    let has_second = !is_same(&layout.wal, &default_wal) && !segments(&default_wal)?.is_empty();
    if segments(&layout.wal)?.is_empty() {
        if has_second {
            return Err(StorageError::MisplacedLog { wal: layout.wal.clone(), found: default_wal });
        }
        return Ok(store);
    }
    let owner = read(&layout.wal)?;
    // A second WAL is left by a restore without `--wal-dir`, or by an operator who copied the WAL
    // to move it.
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

/// Writes the `STORE` file of a WAL that [`check`] has accepted, or that is about to be created.
pub(super) fn write(layout: &Layout, header: &Header) -> Result<(), StorageError> {
    let Some(store) = header.store else { return Ok(()) };
    // Write no `STORE` file to a directory without WAL segments: `--wal-dir` may be wrong.
    let is_new = header.phase == Phase::Starting && layout.wal.exists();
    let has_log = is_new || !segments(&layout.wal)?.is_empty();
    if !has_log || read(&layout.wal).is_ok_and(|owner| owner == Some(store)) {
        return Ok(());
    }
    format::write_atomically(&layout.wal.join(STORE), current_text(store).as_bytes())
}

/// Whether a store has had its WAL in this directory.
pub(crate) fn has_log_owner(wal: &Path) -> bool {
    wal.join(STORE).exists()
}

pub(super) fn read(wal: &Path) -> Result<Option<u64>, StorageError> {
    let path = wal.join(STORE);
    match files::read(&path) {
        Ok(bytes) => read_current(&String::from_utf8_lossy(&bytes)).map(Some).ok_or_else(|| {
            let why = "the file does not hold a store ID and its checksum".to_owned();
            StorageError::Damaged { path, why }
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StorageError::io("read", &path)(error)),
    }
}
