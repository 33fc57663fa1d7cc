//! Verifies the files of a state database that is in use.

use std::path::PathBuf;

use fjall::AbstractTree;

use super::{Database, Engine, Space};
use crate::damage::{DamageRecord, is_unreadable};
use crate::error::StorageError;
use crate::fjall_workarounds::verify::{self, is_damage};

/// A table that the database has had. It keeps neither the file nor the database open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    path: PathBuf,
    checksum: u128,
}

impl Table {
    /// Reads the table from the disk, not from the page cache. `goes_on` is called with the size of
    /// each chunk. An error counts only if the database still has the table afterwards.
    pub fn verify(&self, goes_on: &mut dyn FnMut(u64) -> bool) -> Result<(), StorageError> {
        self.judge(verify::checksum_on_disk(&self.path, goes_on))
    }

    fn judge(&self, found: std::io::Result<u128>) -> Result<(), StorageError> {
        let why = match found {
            Ok(found) if found == self.checksum => return Ok(()),
            Ok(_) => "the file's checksum does not match the manifest".to_owned(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound || is_unreadable(&error) => {
                error.to_string()
            }
            Err(error) => return Err(StorageError::io("read", &self.path)(error)),
        };
        Err(StorageError::Damaged { path: self.path.clone(), why })
    }
}

impl Engine {
    pub fn damage(&self) -> &DamageRecord {
        &self.inner.options.damage
    }

    pub fn tables(&self) -> Result<Vec<Table>, StorageError> {
        let database = self.database()?;
        let tables = verify::tables(&database.spaces).into_iter();
        Ok(tables.map(|(path, checksum)| Table { path, checksum }).collect())
    }

    /// Whether a [merge](Self::merge) would speed up reads, because records are in the layout of an
    /// earlier release.
    pub fn has_outdated_tables(&self) -> bool {
        let Ok(database) = self.database() else { return false };
        let version = database.space(Space::Records).tree.current_version();
        version.iter_tables().any(|table| *table.metadata.created_at < self.inner.layout_since)
    }

    /// May also fail because a manifest is replaced meanwhile, and then with another error next time.
    pub fn verify_manifests(&self) -> Result<(), StorageError> {
        verify::manifests(&self.inner.dir)
    }

    /// Converts fjall's error from a read, and names the table if one is damaged.
    pub(crate) fn read_error(
        &self,
        database: &Database,
        what: &'static str,
        error: fjall::Error,
    ) -> StorageError {
        let named = is_damage(&error).then(|| self.find_damage(database, &error)).flatten();
        named.unwrap_or_else(|| StorageError::engine(what, &self.inner.dir)(error))
    }

    /// Reads all tables after `cause`, and reports the first one that is damaged.
    pub(super) fn find_damage(
        &self,
        database: &Database,
        cause: &fjall::Error,
    ) -> Option<StorageError> {
        let is_damaged = |path: &std::path::Path, checksum| {
            let table = Table { path: path.to_path_buf(), checksum };
            table.judge(verify::checksum(path)).is_err_and(|error| error.is_damage())
        };
        let path = verify::find_table(&database.spaces, is_damaged)?;
        let error = StorageError::Damaged { path, why: cause.to_string() };
        if !self.is_expendable() {
            self.damage().report(&error);
        }
        Some(error)
    }
}
