//! Durable creation and replacement of small files, and change detection and permission checks for
//! externally managed ones: certificates, CRLs and keys.

mod account;
mod control;
mod handover;
mod pinned;
mod privileged;
mod resolved;
mod text;

pub use account::Account;
pub use control::{check_not_preempted, is_trusted};
pub use handover::{Handover, Part};
pub use pinned::{pinned, unpinned, unpinned_text};
pub use privileged::{
    AsOwner, OwnerIds, Reading, as_root, check_path, check_roots_tree, distrust_other_users,
    is_roots_command, open, read, read_to_string,
};
pub use privileged::{
    can_read_all, check_listable, check_tree, chown_empty_dir, has_roots_ids, nearest_dir,
    open_snapshot,
};
pub use resolved::Resolved;
pub use text::FileText;
#[cfg(any(test, feature = "testing"))]
pub use text::saved_forms;

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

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
    let metadata = fs::metadata(path).ok()?;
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
    let mode = fs::metadata(path).ok()?.permissions().mode() & 0o777;
    (mode & 0o006 != 0).then_some(mode)
}

/// Writes a new file that only its owner can read. It is durable before anything is encrypted under
/// the key in it.
pub fn create_private(path: &Path, contents: &[u8]) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let dir = Resolved::new(parent(&path))?;
    let path = dir.entry(&path);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    let written = file.write_all(contents).and_then(|()| file.sync_all());
    if written.is_err() {
        let _ = fs::remove_file(&path);
    }
    written?;
    sync_dir(parent(&path))
}

/// The directory that holds `path`; `.` for a bare file name.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Makes created, renamed and removed names in a directory durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    // The name of a pinned directory is older than the command.
    if dir == Path::new(pinned::DESCRIPTORS) {
        return Ok(());
    }
    open(dir)?.sync_all()
}

/// The new contents of a file, for [`replace`].
pub struct Replacement<'a> {
    pub path: &'a Path,
    /// The name under which the file is written, in the same directory.
    pub temporary: PathBuf,
    pub contents: &'a [u8],
    pub access: Access,
}

/// Like [`fchown`]. A sandbox denies that call even to root, which is no error for a file that is to
/// stay root's.
pub fn set_owner(file: &File, uid: u32, gid: u32) -> io::Result<()> {
    match fchown(file, Some(uid), Some(gid)) {
        Err(_) if uid == 0 && file.metadata()?.uid() == 0 => Ok(()),
        changed => changed,
    }
}

/// The mode and owner of a [`Replacement`].
#[derive(Clone, Copy, Debug)]
pub enum Access {
    /// This mode, reduced by the umask.
    Masked(u32),
    /// This mode whatever the umask, and this user and group if there are any.
    Exact { mode: u32, owner: Option<(u32, u32)> },
}

/// How far [`replace`] has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Written,
    Renamed,
}

/// A failure of [`replace`].
#[derive(Debug)]
pub struct ReplaceError {
    /// The file that was to be replaced.
    pub target: PathBuf,
    /// The operation that failed: `create`, `write`, `fsync` or `rename to`.
    pub what: &'static str,
    /// The file or directory of that operation.
    pub path: PathBuf,
    pub source: io::Error,
}

impl Replacement<'_> {
    fn create(&self) -> io::Result<File> {
        let mut options = File::options();
        options.write(true);
        match self.access {
            Access::Masked(mode) => {
                options.create(true).truncate(true).mode(mode).open(&self.temporary)
            }
            Access::Exact { mode, owner } => {
                // A leftover file is not reused: it may be a link, or open in another process.
                match fs::remove_file(&self.temporary) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
                let file = options.create_new(true).mode(0o600).open(&self.temporary)?;
                file.set_permissions(Permissions::from_mode(mode))?;
                if let Some((uid, gid)) = owner {
                    set_owner(&file, uid, gid)?;
                }
                Ok(file)
            }
        }
    }

    fn write(&self) -> Result<(), ReplaceError> {
        let failed = |what, source| self.error(what, &self.temporary, source);
        let mut file = self.create().map_err(|source| failed("create", source))?;
        file.write_all(self.contents).map_err(|source| failed("write", source))?;
        file.sync_all().map_err(|source| failed("fsync", source))
    }

    fn error(&self, what: &'static str, path: &Path, source: io::Error) -> ReplaceError {
        ReplaceError { target: self.path.to_owned(), what, path: path.to_owned(), source }
    }
}

/// Replaces files durably, so that readers and a crash find either the old or the new contents of
/// each. All are written and synced before the first is renamed. `reached` is for fail points.
pub fn replace(files: &[Replacement<'_>], reached: fn(Progress)) -> Result<(), ReplaceError> {
    for (done, file) in files.iter().enumerate() {
        if let Err(error) = file.write() {
            for written in files.iter().take(done + 1) {
                // The disk may be full. A file that cannot be removed is replaced by the next attempt.
                let _ = fs::remove_file(&written.temporary);
            }
            return Err(error);
        }
    }
    reached(Progress::Written);
    for file in files {
        let renamed = fs::rename(&file.temporary, file.path);
        renamed.map_err(|source| file.error("rename to", file.path, source))?;
    }
    reached(Progress::Renamed);
    let mut synced = Vec::new();
    for file in files {
        let dir = parent(file.path);
        if !synced.contains(&dir) {
            sync_dir(dir).map_err(|source| file.error("fsync", dir, source))?;
            synced.push(dir);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_of_a_file_changes_its_stamp() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a");
        let next = dir.path().join("b");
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
    fn a_failed_rename_names_its_target_and_keeps_the_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        let temporary = dir.path().join("a.tmp");
        fs::create_dir(&path).unwrap();
        let access = Access::Masked(0o600);
        let files = [Replacement { path: &path, temporary, contents: b"new", access }];
        let error = replace(&files, |reached| assert_eq!(reached, Progress::Written)).unwrap_err();
        assert_eq!((error.what, &error.path), ("rename to", &path));
        assert_eq!(fs::read(&files[0].temporary).unwrap(), b"new");

        fs::remove_dir(&path).unwrap();
        replace(&files, |_| {}).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!files[0].temporary.exists());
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
