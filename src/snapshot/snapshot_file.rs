//! Opens a snapshot file that may be in the age format. Such a file is decrypted chunk by chunk as
//! it is read, so no plaintext reaches a disk.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use age::stream::StreamReader;
use parking_lot::Mutex;

use crate::backup_key::SealedKey;
use crate::contents::Contents;
use crate::encryption::{self, Identities};
use crate::error::SnapshotError;
use etcd_base::files;
use etcd_storage::read_at::ReadAt;

/// Like [`Contents::read`], for a plain or an encrypted file.
pub fn open(
    path: &Path,
    identities: &Identities,
    check_hash: bool,
) -> Result<Contents, SnapshotError> {
    let mut file = files::open_snapshot(path).map_err(SnapshotError::io("open", path))?;
    let mut start = [0; 32];
    // A file that is too short or unreadable is reported by `Contents`.
    if file.fill_at(&mut start, 0).is_err() || !encryption::is_encrypted(&start) {
        return Contents::read(file, path, check_hash);
    }
    let mut identities = identities.clone();
    if let Some(own) = encryption::carried_key(BufReader::new(&file))
        && !identities.unseal(&own)
    {
        // A snapshot from after a change of the master key carries the earlier keys too.
        for sealed in keys_beside(path).iter().filter(|sealed| **sealed != own) {
            identities.unseal(sealed);
        }
    }
    file.rewind().map_err(SnapshotError::io("read", path))?;
    let name = path.display().to_string();
    let reader = identities.decrypt(&name, BufReader::new(file));
    let mut reader = reader.map_err(|error| SnapshotError::Decrypt(error.to_string()))?;
    let damaged =
        |error: io::Error| SnapshotError::File { path: path.to_owned(), why: error.to_string() };
    // Seeking to the end authenticates the last chunk, so a file that was cut off fails here.
    let size = reader.seek(SeekFrom::End(0)).map_err(damaged)?;
    let decrypted = Decrypted { reader: Mutex::new(reader), size };
    // The reader of bbolt would take a damaged first chunk for a file of another kind.
    decrypted.fill_at(&mut start[..size.min(1) as usize], 0).map_err(damaged)?;
    Contents::read(decrypted, path, check_hash)
}

/// The different sealed keys of the encrypted files in the directory of `path`.
fn keys_beside(path: &Path) -> Vec<SealedKey> {
    let entries = fs::read_dir(files::parent(path)).into_iter().flatten().flatten();
    let mut keys = Vec::new();
    for other in entries.map(|entry| entry.path()) {
        let is_encrypted = other.extension().is_some_and(|end| end == "age") && other.is_file();
        if is_encrypted
            && let Ok(file) = files::open_snapshot(&other)
            && let Some(sealed) = encryption::carried_key(BufReader::new(file))
            && !keys.contains(&sealed)
        {
            keys.push(sealed);
        }
    }
    keys
}

struct Decrypted {
    reader: Mutex<StreamReader<BufReader<File>>>,
    size: u64,
}

impl fmt::Debug for Decrypted {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Decrypted").field("size", &self.size).finish_non_exhaustive()
    }
}

impl ReadAt for Decrypted {
    fn size(&self) -> io::Result<u64> {
        Ok(self.size)
    }

    fn fill_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut reader = self.reader.lock();
        let read = reader.seek(SeekFrom::Start(offset)).and_then(|_| reader.read_exact(buffer));
        read.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => {
                io::Error::other(format!("the file was changed after it was encrypted ({error})"))
            }
            _ => error,
        })
    }
}
