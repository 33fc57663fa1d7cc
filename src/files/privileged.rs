//! Keeps root's commands from doing more in another user's directory than that user could.
//!
//! Files are read through [`Resolved`]. A store has too many writers for that, some of them in other
//! crates, so root writes it [`AsOwner`] and the kernel checks each call.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::marker::PhantomData;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;
use rustix::process::{Gid, Uid, getegid, geteuid, getgroups};
use rustix::thread::{
    CapabilitySet, capabilities, set_capabilities, set_thread_groups, set_thread_res_gid,
    set_thread_res_uid,
};

use super::Resolved;

static IS_ROOTS_COMMAND: AtomicBool = AtomicBool::new(false);

/// Turns this module on if root runs the process. Servers do not call it: all that a server's
/// settings name is its own, whichever user runs it.
pub fn distrust_other_users() {
    IS_ROOTS_COMMAND.store(geteuid().is_root(), Ordering::Relaxed);
}

/// Also true while it works [`AsOwner`].
pub(crate) fn is_roots_command() -> bool {
    IS_ROOTS_COMMAND.load(Ordering::Relaxed)
}

/// Like [`File::open`], for a file that may be in another user's directory.
pub fn open(path: impl AsRef<Path>) -> io::Result<File> {
    if is_roots_command() { Resolved::open(path.as_ref()) } else { File::open(path) }
}

/// Like [`fs::read`], by [`open`].
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(path)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Like [`fs::read_to_string`], by [`open`].
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(open(path)?)
}

/// Fails if [`Resolved`] refuses the part of `path` that exists now.
pub fn check_path(path: &Path) -> io::Result<()> {
    if is_roots_command() { nearest_dir(path).map(drop) } else { Ok(()) }
}

/// Fails if [`Resolved`] refuses anything that is now at or below `path`, or another user's link
/// there leads nowhere.
pub(crate) fn check_tree(path: &Path) -> io::Result<()> {
    let mut pending = vec![path.to_owned()];
    let mut seen = BTreeSet::new();
    while let Some(path) = pending.pop() {
        let Ok(entry) = path.symlink_metadata() else { continue };
        let is_foreign_link = entry.is_symlink() && entry.uid() != 0;
        match metadata(&path) {
            Ok(found) if found.is_dir() && seen.insert((found.dev(), found.ino())) => {
                pending
                    .extend(fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path()));
            }
            Err(error) if error.kind() == ErrorKind::NotFound && !is_foreign_link => {}
            Err(error) if !entry.file_type().is_socket() => {
                return Err(io::Error::other(format!("{}: {error}", path.display())));
            }
            _ => {}
        }
    }
    Ok(())
}

fn metadata(path: &Path) -> io::Result<Metadata> {
    fs::metadata(Resolved::new(path)?.path())
}

/// The directory at `path`, or else the nearest one above it.
fn nearest_dir(path: &Path) -> io::Result<Metadata> {
    for above in Path::new(".").join(path).ancestors() {
        match metadata(above) {
            Ok(found) if !found.is_dir() => {}
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            found => return found,
        }
    }
    Err(ErrorKind::NotFound.into())
}

/// What root can read while it works [`AsOwner`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// What the owner can, unless the owner cannot even reach the directory, as with a container's
    /// volume.
    Own,
    /// Everything, for a command whose input is elsewhere. It must use [`open`].
    All,
}

/// While this exists, the thread has the IDs of a directory's owner. Threads that it starts keep
/// them.
#[must_use]
pub struct AsOwner {
    group: Gid,
    groups: Vec<Gid>,
    _same_thread: PhantomData<*const ()>,
}

impl AsOwner {
    /// `None` unless root runs a command, and all of `dirs` belong to one other user whose IDs it may
    /// take. A missing directory counts as the one above it.
    pub fn of(dirs: &[PathBuf], reading: Reading) -> io::Result<Option<Self>> {
        if !is_roots_command() || !geteuid().is_root() {
            return Ok(None);
        }
        let found = dirs.iter().map(|dir| nearest_dir(dir)).collect::<io::Result<Vec<_>>>()?;
        let owns_all = |one: &&Metadata| found.iter().all(|other| other.uid() == one.uid());
        let Some(owner) = found.first().filter(owns_all).filter(|owner| owner.uid() != 0) else {
            return Ok(None);
        };
        let reads_all = reading == Reading::All || dirs.iter().any(|dir| is_hidden(dir, owner));
        let mut sets = capabilities(None)?;
        sets.effective =
            if reads_all { CapabilitySet::DAC_READ_SEARCH } else { CapabilitySet::empty() };
        if !sets.permitted.contains(sets.effective) {
            return Ok(None);
        }
        let guard = Self { group: getegid(), groups: getgroups()?, _same_thread: PhantomData };
        let taken = set_thread_groups(&[])
            .and_then(|()| set_thread_res_gid(None, Gid::from_raw(owner.gid()), None))
            .and_then(|()| set_thread_res_uid(None, Uid::from_raw(owner.uid()), None));
        // A container may lack the capabilities, or a mapping for these IDs.
        if matches!(taken, Err(Errno::PERM | Errno::INVAL)) {
            return Ok(None);
        }
        taken.and_then(|()| set_capabilities(None, sets))?;
        Ok(Some(guard))
    }
}

impl Drop for AsOwner {
    fn drop(&mut self) {
        // After a failure the thread has fewer rights, which its next call reports.
        let _ = set_thread_res_uid(None, Uid::ROOT, None);
        let _ = set_thread_res_gid(None, self.group, None);
        let _ = set_thread_groups(&self.groups);
    }
}

/// Whether a third party's directory on the way to `dir` keeps its owner out.
fn is_hidden(dir: &Path, owner: &Metadata) -> bool {
    let paths = [std::path::absolute(dir), fs::canonicalize(dir)];
    let above = paths.iter().flatten().flat_map(|path| path.ancestors().skip(1));
    above.flat_map(fs::symlink_metadata).any(|it| it.uid() != owner.uid() && it.mode() & 0o001 == 0)
}

/// Suspends [`AsOwner`], for work outside the owner's directories.
pub(crate) fn as_root<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let owner = geteuid();
    if !is_roots_command() || owner.is_root() {
        return work();
    }
    let sets = capabilities(None)?;
    set_thread_res_uid(None, Uid::ROOT, None)?;
    let result = work();
    set_thread_res_uid(None, owner, None)?;
    set_capabilities(None, sets)?;
    result
}
