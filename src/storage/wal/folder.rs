//! Operations on the files of a WAL that is not open. Other files in its directory are left alone.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

use super::frame::{HEAD, Head, Kind, is_zero};
use super::header::{BLOCK, Header, Marks};
use super::recover::{SPARE_UNDER_CONSTRUCTION, UNDER_CONSTRUCTION};
use crate::StorageError;
use crate::datadir::{REVERTING_SEGMENT, list};
use etcd_base::files;

/// One in this many of a segment's unused bytes stays allocated, for the entries of a start.
const KEPT_SHARE: u64 = 16;

/// The segments in a directory; none if it does not exist.
pub fn segments(folder: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let mut paths = list(folder)?;
    paths.retain(|path| is_log_file(path) && path.is_file());
    Ok(paths)
}

/// Whether `path` is named like a segment of this etcd, of the Go etcd or of `etcdutl revert`, and
/// not like somebody's copy of one.
pub(super) fn is_log_file(path: &Path) -> bool {
    let stem = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".wal"));
    let is_numbered = |stem: &str| stem.chars().all(|it| it.is_ascii_hexdigit() || it == '-');
    stem.is_some_and(is_numbered) || path.ends_with(REVERTING_SEGMENT)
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
pub(super) fn is_segment_used(path: &Path) -> io::Result<bool> {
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

/// Returns most of the space that the segments have allocated ahead to the file system. Their sizes
/// and contents stay the same, and a write that later finds no space waits for it.
pub fn release_unused(folder: &Path) -> Result<(), StorageError> {
    segments(folder)?.iter().try_for_each(|path| {
        release_zeros(path).map_err(StorageError::io("release the unused space of", path))
    })
}

fn release_zeros(path: &Path) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let size = file.metadata()?.len();
    let mut block = [0; BLOCK];
    let mut used = size;
    while let Some(offset) = used.checked_sub(BLOCK as u64) {
        file.read_exact_at(&mut block, offset)?;
        if !is_zero(&block) {
            break;
        }
        used = offset;
    }
    let kept = (used + (size - used) / KEPT_SHARE).next_multiple_of(BLOCK as u64);
    if kept < size {
        fallocate(
            &file,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            kept,
            size - kept,
        )?;
    }
    Ok(())
}

/// Removes the log in a directory.
pub(crate) fn remove(folder: &Path) -> Result<(), StorageError> {
    let unfinished = [UNDER_CONSTRUCTION, SPARE_UNDER_CONSTRUCTION].map(|name| folder.join(name));
    for path in segments(folder)?.iter().chain(unfinished.iter().filter(|path| path.exists())) {
        fs::remove_file(path).map_err(StorageError::io("remove", path))?;
    }
    Ok(())
}
