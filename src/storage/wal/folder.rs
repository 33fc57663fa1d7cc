//! The files of a log that is not open. Its folder may hold others, which are left alone.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use super::frame::{HEAD, is_zero};
use super::header::BLOCK;
use super::recover::{SPARE_UNDER_CONSTRUCTION, UNDER_CONSTRUCTION};
use crate::storage::StorageError;
use crate::storage::datadir::list;

/// The segments in a folder; none if it does not exist.
///
/// # Errors
/// The folder cannot be read.
pub fn segments(folder: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let mut paths = list(folder)?;
    paths.retain(|path| path.extension().is_some_and(|kind| kind == "wal") && path.is_file());
    Ok(paths)
}

/// Whether a vote or an entry was ever written to the log in a folder.
pub(in crate::storage) fn is_used(folder: &Path) -> Result<bool, StorageError> {
    for path in segments(folder)? {
        if !is_zero(&first_frame_head(&path).map_err(StorageError::io("read", &path))?) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn first_frame_head(segment: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(segment)?;
    file.seek(SeekFrom::Start(BLOCK as u64))?;
    let mut head = Vec::new();
    file.take(HEAD as u64).read_to_end(&mut head)?;
    Ok(head)
}

/// Removes the log in a folder.
pub(in crate::storage) fn remove(folder: &Path) -> Result<(), StorageError> {
    let unfinished = [UNDER_CONSTRUCTION, SPARE_UNDER_CONSTRUCTION].map(|name| folder.join(name));
    for path in segments(folder)?.iter().chain(unfinished.iter().filter(|path| path.exists())) {
        fs::remove_file(path).map_err(StorageError::io("remove", path))?;
    }
    Ok(())
}
