//! Finds and names the damaged file of a state database.
//!
//! fjall verifies every block it reads, but its error names no file. It also reads a manifest
//! without verifying the checksum stored in `current`, and trusts a table's section list
//! (`table_archive.rs`).

use std::fs::{self, File};
use std::io::{self, Read};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use fjall::{AbstractTree, Keyspace};
use rustix::fs::{Advice, fadvise};
use xxhash_rust::xxh3::Xxh3;

use super::foreign::is_number;
use super::table_archive;
use crate::datadir::list;
use crate::error::StorageError;

const KEYSPACES: &str = "keyspaces";
const TABLES: &str = "tables";
/// fjall's pointer file: manifest number u64 | XXH3 of the manifest u128 | checksum type u8.
const CURRENT: &str = "current";
const CURRENT_BYTES: usize = 25;
/// The size of one read, and a multiple of the largest folio in the page cache.
const CHUNK_BYTES: usize = 2 << 20;

/// Verifies the manifest of every keyspace in `dir`, and the section lists of its tables.
pub(crate) fn manifests(dir: &Path) -> Result<(), StorageError> {
    for keyspace in keyspaces(dir)? {
        let current = keyspace.join(CURRENT);
        match fs::read(&current) {
            Ok(bytes) => manifest(&keyspace, current, &bytes)?,
            // Without its `current` file, fjall would start an empty keyspace and drop the tables.
            Err(e) if e.kind() == io::ErrorKind::NotFound && has_versions(&keyspace)? => {
                let why = "this file, which names the current manifest, is missing".to_owned();
                return Err(StorageError::Damaged { path: current, why });
            }
            // The first start was interrupted while this keyspace was being created.
            Err(e)
                if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
            Err(e) => return Err(StorageError::io("read", &current)(e)),
        }
    }
    Ok(())
}

fn keyspaces(dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let mut paths = list(&dir.join(KEYSPACES))?;
    paths.retain(|path| path.file_name().and_then(|name| name.to_str()).is_some_and(is_number));
    Ok(paths)
}

/// Whether a keyspace directory holds a manifest, that is, has been used.
fn has_versions(keyspace: &Path) -> Result<bool, StorageError> {
    Ok(list(keyspace)?.iter().any(|path| manifest_number(path).is_some()))
}

fn manifest_number(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix('v')?.parse().ok()
}

/// Whether a keyspace in `dir` has an intact `current` file that is older than its manifests. A
/// crash leaves it no more than one behind.
pub(crate) fn is_put_back(dir: &Path) -> bool {
    let is_behind = |keyspace: &PathBuf| {
        let current = keyspace.join(CURRENT);
        let bytes = fs::read(&current).ok()?;
        let named = u64::from_le_bytes(*bytes.first_chunk()?);
        let newest = list(keyspace).ok()?.iter().filter_map(|path| manifest_number(path)).max()?;
        Some(newest.saturating_sub(named) > 1 && manifest(keyspace, current, &bytes).is_ok())
    };
    keyspaces(dir).unwrap_or_default().iter().any(|it| is_behind(it) == Some(true))
}

pub(crate) fn manifest(
    keyspace: &Path,
    current: PathBuf,
    bytes: &[u8],
) -> Result<(), StorageError> {
    let parts = bytes.split_first_chunk::<8>().filter(|_| bytes.len() == CURRENT_BYTES);
    let Some((number, Some((expected, _)))) =
        parts.map(|(number, rest)| (number, rest.split_first_chunk::<16>()))
    else {
        let why = format!("{} bytes long, expected {CURRENT_BYTES}", bytes.len());
        return Err(StorageError::Damaged { path: current, why });
    };
    let path = keyspace.join(format!("v{}", u64::from_le_bytes(*number)));
    let found = match checksum(&path) {
        Ok(found) => found,
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            let why = format!("the file refers to {}, which is missing", path.display());
            return Err(StorageError::Damaged { path: current, why });
        }
        Err(e) => return Err(StorageError::io("read", &path)(e)),
    };
    if found != u128::from_le_bytes(*expected) {
        let why = format!("the file's checksum does not match the one in {}", current.display());
        return Err(StorageError::Damaged { path, why });
    }
    // A manifest in an unknown format is left for fjall to refuse.
    let tables = table_archive::tables(&path).unwrap_or_default();
    let folder = keyspace.join(TABLES);
    tables.iter().try_for_each(|table| table_archive::check_table(&folder.join(table.to_string())))
}

/// The IDs of the tables in the current manifest of a keyspace; `None` if it cannot be read.
pub(crate) fn listed_tables(keyspace: &Path) -> Option<Vec<u64>> {
    let number = u64::from_le_bytes(*fs::read(keyspace.join(CURRENT)).ok()?.first_chunk()?);
    table_archive::tables(&keyspace.join(format!("v{number}")))
}

/// The path and the checksum of each table.
pub(crate) fn tables(spaces: &[Keyspace]) -> Vec<(PathBuf, u128)> {
    let mut tables = Vec::new();
    for space in spaces {
        let version = space.tree.current_version();
        let all = version.iter_tables();
        tables.extend(all.map(|table| (table.path.to_path_buf(), table.checksum().into_u128())));
    }
    tables
}

/// The first table whose path and checksum `matches`. No file is deleted while it is being tried.
pub(crate) fn find_table(
    spaces: &[Keyspace],
    matches: impl Fn(&Path, u128) -> bool,
) -> Option<PathBuf> {
    spaces.iter().find_map(|space| {
        let version = space.tree.current_version();
        let found = version.iter_tables().find(|it| matches(&it.path, it.checksum().into_u128()));
        found.map(|table| table.path.to_path_buf())
    })
}

/// Whether a fjall error indicates corrupt or missing data.
pub(crate) fn is_damage(error: &fjall::Error) -> bool {
    use fjall::{Error, LsmError};
    match error {
        Error::Io(error) | Error::Storage(LsmError::Io(error)) => matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof
                | io::ErrorKind::InvalidData
                | io::ErrorKind::NotFound
                // Seeking to the trailer of an empty table gives a negative offset.
                | io::ErrorKind::InvalidInput
                // Without its `version` file fjall tries to create the database anew, and finds
                // existing files.
                | io::ErrorKind::AlreadyExists
        ),
        Error::Storage(_)
        | Error::JournalRecovery(_)
        | Error::InvalidVersion(_)
        | Error::Decompress(_)
        | Error::InvalidTrailer
        | Error::InvalidTag(_)
        | Error::Unrecoverable => true,
        _ => false,
    }
}

pub(crate) fn checksum(path: &Path) -> io::Result<u128> {
    checksum_of(&File::open(path)?, |_| true)
}

/// Evicts each chunk from the page cache before it reads it. Fails once `goes_on` returns false.
pub(crate) fn checksum_on_disk(
    path: &Path,
    goes_on: &mut dyn FnMut(u64) -> bool,
) -> io::Result<u128> {
    let file = File::open(path)?;
    let mut offset = 0;
    checksum_of(&file, |read| {
        offset += read;
        // Without the advice, the cached copy is verified.
        let _ = fadvise(&file, offset, NonZeroU64::new(CHUNK_BYTES as u64), Advice::DontNeed);
        goes_on(read)
    })
}

/// `before_read` gets the size of the previous read, and says whether to continue.
fn checksum_of(mut file: &File, mut before_read: impl FnMut(u64) -> bool) -> io::Result<u128> {
    let mut sum = Xxh3::new();
    let size = usize::try_from(file.metadata()?.len()).unwrap_or(CHUNK_BYTES);
    let mut chunk = vec![0; size.clamp(1, CHUNK_BYTES)];
    let mut read = 0;
    while before_read(read as u64) {
        read = match file.read(&mut chunk) {
            Ok(0) => return Ok(sum.digest128()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            read => read?,
        };
        sum.update(chunk.get(..read).unwrap_or_default());
    }
    Err(io::ErrorKind::Interrupted.into())
}
