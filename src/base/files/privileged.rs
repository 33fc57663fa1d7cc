//! Keeps root's commands from doing more in another user's directory than that user could.
//!
//! Files are read through [`Resolved`]. A store has too many writers for that, some of them in other
//! crates, so root writes it [`AsOwner`] and the kernel checks each call.
//!
//! Data in root's directory stays root's, even below another user's directory. The exception is
//! an empty data directory directly inside that user's, which the user gets. A new or empty WAL
//! directory gets the owner of the new data directory.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::marker::PhantomData;
use std::os::unix::fs::{FileTypeExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{Dir, Mode, OFlags, openat};
use rustix::process::{Gid, Uid, getegid, geteuid, getgroups};
use rustix::thread::{
    CapabilitySet, capabilities, set_capabilities, set_thread_groups, set_thread_res_gid,
    set_thread_res_uid,
};

use super::Resolved;
use super::control::{NOBODY, TRUSTED, check_only_roots, is_trusted};
use super::resolved::RootsLinks;

const MIXED_OWNERS: &str = "Make that user the owner of all directories of the store or archive (chown -R), or move the \
     directories to a place where only root can write";
const NO_CAPABILITIES: &str = "Run the command as that user, or with CAP_SETUID, CAP_SETGID and \
                               CAP_DAC_READ_SEARCH";

static IS_ROOTS_COMMAND: AtomicBool = AtomicBool::new(false);

/// Turns this module on if root runs the process. Servers do not call it: all that a server's
/// settings name is its own, whichever user runs it.
pub fn distrust_other_users() {
    IS_ROOTS_COMMAND.store(geteuid().is_root(), Ordering::Relaxed);
}

/// Also true while it works [`AsOwner`].
pub fn is_roots_command() -> bool {
    IS_ROOTS_COMMAND.load(Ordering::Relaxed)
}

/// Whether root runs a command, and does not work [`AsOwner`] now.
pub fn has_roots_ids() -> bool {
    is_roots_command() && geteuid().is_root()
}

/// Like [`File::open`], for a file that may be in another user's directory.
pub fn open(path: impl AsRef<Path>) -> io::Result<File> {
    open_with(path.as_ref(), RootsLinks::Checked)
}

/// Like [`open`], but follows the links that root has made. The caller must neither show nor copy a
/// file that is not a snapshot.
pub fn open_snapshot(path: &Path) -> io::Result<File> {
    open_with(path, RootsLinks::Followed)
}

fn open_with(path: &Path, links: RootsLinks) -> io::Result<File> {
    if !is_roots_command() {
        return File::open(path);
    }
    let open = || File::open(Resolved::with(path, links)?.path());
    match open() {
        Err(error) if error.kind() == ErrorKind::PermissionDenied && !can_read_all() => {
            as_root(open)
        }
        opened => opened,
    }
}

/// Whether root can read every file while it works [`AsOwner`]. By default it cannot in Docker.
pub fn can_read_all() -> bool {
    capabilities(None).is_ok_and(|sets| sets.permitted.contains(CapabilitySet::DAC_READ_SEARCH))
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
pub fn check_tree(path: &Path) -> io::Result<()> {
    visit_dirs(path, true, |_| Ok(()))
}

/// Fails if root works with its own IDs, and another user owns a directory at or below `path`.
pub fn check_roots_tree(path: &Path) -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    visit_dirs(path, false, |dir| check_only_roots(dir, MIXED_OWNERS))
}

fn visit_dirs(
    path: &Path,
    checks_files: bool,
    check: fn(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let mut pending = vec![path.to_owned()];
    let mut seen = BTreeSet::new();
    while let Some(path) = pending.pop() {
        let Ok(entry) = path.symlink_metadata() else { continue };
        if entry.is_file() && !checks_files {
            continue;
        }
        let is_foreign_link = entry.is_symlink() && entry.uid() != 0;
        match metadata(&path) {
            Ok(found) if found.is_dir() && seen.insert((found.dev(), found.ino())) => {
                check(&path)?;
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
pub fn nearest_dir(path: &Path) -> io::Result<Metadata> {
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

/// Gives root's empty directory to the user who owns its parent, and so could replace it anyway.
/// Root needs no such step in the directory of a trusted user.
pub fn chown_empty_dir(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
    let parent = Resolved::open(parent)?;
    let owner = parent.metadata()?;
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let dir = File::from(openat(&parent, name, flags, Mode::empty())?);
    if is_trusted(owner.uid()) || dir.metadata()?.uid() != 0 {
        return Ok(());
    }
    for entry in Dir::read_from(&dir)? {
        if !matches!(entry?.file_name().to_bytes(), b"." | b".." | b"lost+found") {
            return Ok(());
        }
    }
    fchown(&dir, Some(owner.uid()), Some(owner.gid()))
}

/// Fails if root cannot list an input because it works [`AsOwner`] of the output.
pub fn check_listable(dir: &Path) -> io::Result<()> {
    let uid = geteuid().as_raw();
    let is_limited = is_roots_command() && uid != 0 && !can_read_all();
    if is_limited && fs::read_dir(dir).is_err_and(|it| it.kind() == ErrorKind::PermissionDenied) {
        return Err(io::Error::other(format!(
            "the user with ID {uid} cannot read this directory; the command runs as that user \
             instead of root, because that user owns the destination. Run the command with \
             CAP_DAC_READ_SEARCH; or stop that user's processes and set {TRUSTED}={uid}"
        )));
    }
    Ok(())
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
    /// `None` unless root runs a command, and all of `dirs` belong to one other user. A missing
    /// directory counts as the one above it. Fails if another user can redirect one of them, and
    /// root cannot become that user.
    pub fn of(dirs: &[PathBuf], reading: Reading) -> io::Result<Option<Self>> {
        OwnerIds::of(dirs, reading)?.map(OwnerIds::take).transpose()
    }
}

/// What [`AsOwner`] takes, for work that is resumed many times.
#[derive(Clone, Copy)]
pub struct OwnerIds {
    user: Uid,
    group: Gid,
    reads_all: bool,
}

impl OwnerIds {
    /// See [`AsOwner::of`].
    pub fn of(dirs: &[PathBuf], reading: Reading) -> io::Result<Option<Self>> {
        if !has_roots_ids() {
            return Ok(None);
        }
        let stay_root = |obstacle| {
            dirs.iter().try_for_each(|dir| check_only_roots(dir, obstacle)).map(|()| None)
        };
        let found = dirs.iter().map(|dir| nearest_dir(dir)).collect::<io::Result<Vec<_>>>()?;
        let owns_all = |one: &&Metadata| found.iter().all(|other| other.uid() == one.uid());
        let Some(owner) = found.first().filter(owns_all).filter(|owner| owner.uid() != 0) else {
            return stay_root(MIXED_OWNERS);
        };
        // Without the capability, `open` still reaches the input, though nothing lists root's folders.
        let reads_input = reading == Reading::All && (can_read_all() || is_trusted(owner.uid()));
        let ids = Self {
            user: Uid::from_raw(owner.uid()),
            group: Gid::from_raw(group_of(owner)),
            reads_all: reads_input || dirs.iter().any(|dir| is_hidden(dir, owner)),
        };
        // A container may lack the capabilities, or a mapping for these IDs.
        if ids.take().is_ok() { Ok(Some(ids)) } else { stay_root(NO_CAPABILITIES) }
    }

    /// The thread must have root's user ID.
    pub fn take(self) -> io::Result<AsOwner> {
        let mut sets = capabilities(None)?;
        sets.effective =
            if self.reads_all { CapabilitySet::DAC_READ_SEARCH } else { CapabilitySet::empty() };
        let guard = AsOwner { group: getegid(), groups: getgroups()?, _same_thread: PhantomData };
        set_thread_groups(&[])?;
        set_thread_res_gid(None, self.group, None)?;
        set_thread_res_uid(None, self.user, None)?;
        set_capabilities(None, sets)?;
        Ok(guard)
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

/// `chown USER` leaves a directory in root's group, to which its owner may not belong.
fn group_of(dir: &Metadata) -> u32 {
    if dir.gid() == 0 && !is_trusted(dir.uid()) { NOBODY } else { dir.gid() }
}

/// Whether a third party's directory on the way to `dir` keeps its owner out.
fn is_hidden(dir: &Path, owner: &Metadata) -> bool {
    let paths = [std::path::absolute(dir), fs::canonicalize(dir)];
    let above = paths.iter().flatten().flat_map(|path| path.ancestors().skip(1));
    let search = |it: &Metadata| if it.gid() == group_of(owner) { 0o010 } else { 0o001 };
    above
        .flat_map(fs::symlink_metadata)
        .any(|it| it.uid() != owner.uid() && it.mode() & search(&it) == 0)
}

/// Suspends [`AsOwner`], for work outside the owner's directories.
pub fn as_root<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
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
