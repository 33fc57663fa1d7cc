//! Operations on the files of a WAL that is not open. Other files in its directory are left alone.

use std::fs;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use super::frame::{HEAD, Head, Kind, is_zero};
use super::header::{BLOCK, Header, Marks};
use super::recover::{SPARE_UNDER_CONSTRUCTION, UNDER_CONSTRUCTION};
use crate::StorageError;
use crate::datadir::list;
use etcd_base::files;

/// The segments in a directory; none if it does not exist.
pub fn segments(folder: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let mut paths = list(folder)?;
    paths.retain(|path| path.extension().is_some_and(|kind| kind == "wal") && path.is_file());
    Ok(paths)
}

/// Whether a vote or an entry was ever written to the log in a directory.
pub(crate) fn is_used(folder: &Path) -> Result<bool, StorageError> {
    for path in segments(folder)? {
        if is_segment_used(&path).map_err(StorageError::io("read", &path))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a WAL segment holds anything but sync marker frames, which closing writes even to an
/// empty WAL. Undecodable data also makes it true.
fn is_segment_used(path: &Path) -> io::Result<bool> {
    let mut file = files::open(path)?;
    let mut read = |offset: u64, bytes: usize| {
        let mut found = Vec::new();
        file.seek(SeekFrom::Start(offset))?;
        (&file).take(bytes as u64).read_to_end(&mut found).map(|_| found)
    };
    if Header::decode(&read(0, BLOCK)?).is_ok_and(|header| header.marks != Marks::default()) {
        return Ok(true);
    }
    let mut offset = BLOCK as u64;
    loop {
        let head = read(offset, HEAD)?;
        match Head::decode(&head) {
            Some(marker) if marker.kind == Kind::Marker => offset += marker.size(),
            _ => return Ok(!is_zero(&head)),
        }
    }
}

/// Removes the log in a directory.
pub(crate) fn remove(folder: &Path) -> Result<(), StorageError> {
    let unfinished = [UNDER_CONSTRUCTION, SPARE_UNDER_CONSTRUCTION].map(|name| folder.join(name));
    for path in segments(folder)?.iter().chain(unfinished.iter().filter(|path| path.exists())) {
        fs::remove_file(path).map_err(StorageError::io("remove", path))?;
    }
    Ok(())
}
