//! Change detection, permission checks and creation of externally managed files: certificates, CRLs
//! and keys.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// A fingerprint of some files' metadata, which changes when one is replaced, rewritten or
/// chmodded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stamp(Vec<Option<FileStamp>>);

/// Inode, size, modification time in seconds and nanoseconds, and mode.
type FileStamp = (u64, u64, i64, i64, u32);

impl Stamp {
    /// Follows symbolic links, because Kubernetes updates a mounted secret by repointing one.
    pub fn take<P: AsRef<Path>>(files: impl IntoIterator<Item = P>) -> Self {
        Self(files.into_iter().map(|file| file_stamp(file.as_ref())).collect())
    }
}

fn file_stamp(path: &Path) -> Option<FileStamp> {
    let metadata = std::fs::metadata(path).ok()?;
    Some((
        metadata.ino(),
        metadata.size(),
        metadata.mtime(),
        metadata.mtime_nsec(),
        metadata.mode(),
    ))
}

/// The file's mode, if it exists and is world-readable or world-writable.
pub fn loose_mode(path: &Path) -> Option<u32> {
    let mode = std::fs::metadata(path).ok()?.permissions().mode() & 0o777;
    (mode & 0o006 != 0).then_some(mode)
}

/// Writes a new file that only its owner can read. It is durable before anything is encrypted under
/// the key in it.
pub fn create_private(path: &Path, contents: &[u8]) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    let written = file.write_all(contents).and_then(|()| file.sync_all());
    if written.is_err() {
        let _ = std::fs::remove_file(&path);
    }
    written?;
    path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};

    use super::*;

    #[test]
    fn every_change_of_a_file_changes_its_stamp() {
        let dir = tempfile::tempdir().unwrap();
        let (file, next) = (dir.path().join("a"), dir.path().join("b"));
        let stamp = || Stamp::take([&file]);
        let mut stamps = vec![stamp()];
        fs::write(&file, "one").unwrap();
        stamps.push(stamp());
        fs::write(&file, "other").unwrap();
        stamps.push(stamp());
        fs::write(&next, "other").unwrap();
        fs::rename(&next, &file).unwrap();
        stamps.push(stamp());
        fs::set_permissions(&file, Permissions::from_mode(0o604)).unwrap();
        stamps.push(stamp());
        for (step, one) in stamps.iter().enumerate() {
            assert!(!stamps[..step].contains(one), "step {step} does not show");
        }
        assert_eq!(stamps.last(), Some(&stamp()), "nothing happened");
    }

    #[test]
    fn a_key_is_private_and_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        create_private(&path, b"first").unwrap();
        assert_eq!(
            create_private(&path, b"second").unwrap_err().kind(),
            io::ErrorKind::AlreadyExists
        );
        assert_eq!(fs::read(&path).unwrap(), b"first");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn only_world_accessible_modes_are_loose() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("key");
        assert_eq!(loose_mode(&file), None);
        fs::write(&file, "").unwrap();
        for (mode, is_loose) in [(0o600, false), (0o660, false), (0o604, true), (0o602, true)] {
            fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            assert_eq!(loose_mode(&file), is_loose.then_some(mode), "{mode:o}");
        }
    }
}
