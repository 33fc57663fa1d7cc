//! Resolves paths for root in directories of other users, who can put a link there at any moment.
//! Such a link leads root only to what that user could use without root.
//!
//! If `fs.protected_hardlinks` is 1, no other user can forge root's links. Root then also follows
//! its own links to a snapshot, and to its own directory for a store, an archive or a new snapshot.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, PROC_SUPER_MAGIC, fstatfs, openat, readlinkat};
use rustix::io::Errno;

/// The kernel's limit on the links in one path.
pub(super) const MAX_LINKS: usize = 40;
const READ: u32 = 0o4;
const SEARCH: u32 = 0o1;

#[derive(Clone, Copy)]
struct User {
    uid: u32,
    gid: u32,
}

impl User {
    /// The owner of a file, unless that is root.
    fn of(file: &Metadata) -> Option<Self> {
        (file.uid() != 0).then(|| Self { uid: file.uid(), gid: file.gid() })
    }

    fn has(self, permission: u32, file: &Metadata) -> bool {
        let shift = if file.gid() == self.gid && self.gid != 0 { 3 } else { 0 };
        file.uid() == self.uid || (file.mode() >> shift) & permission != 0
    }

    /// Whether root may follow this user's link through the directories `passed` to `target`. Root
    /// only reads files, and writes in directories.
    fn may_link(self, passed: &[Metadata], target: &Metadata) -> bool {
        let is_readable = self.has(READ, target) && passed.iter().all(|dir| self.has(SEARCH, dir));
        // The user could as well give a symbolic link's name to a file beside it. Only a hard link
        // is its target in one step.
        let is_beside = passed.len() > 1
            && passed.first().zip(passed.last()).is_some_and(|(from, to)| {
                to.uid() == self.uid && (from.dev(), from.ino()) == (to.dev(), to.ino())
            });
        target.uid() == self.uid || (target.is_file() && (is_readable || is_beside))
    }
}

/// A symbolic or hard link that `user` has made, or could have renamed.
struct Link {
    path: PathBuf,
    user: User,
    /// The number of directories that were passed before it.
    depth: usize,
}

/// How to treat a link that root has made in another user's directory, where that user can rename it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RootsLinks {
    Checked,
    Followed,
}

/// Whether the kernel keeps users from making hard links to files that they cannot read and write.
pub(super) fn are_hard_links_protected() -> bool {
    fs::read_to_string("/proc/sys/fs/protected_hardlinks").is_ok_and(|value| value.trim() == "1")
}

/// An existing file or directory, with a path to it that no other user can redirect.
pub struct Resolved {
    path: PathBuf,
    _descriptor: Option<File>,
}

impl Resolved {
    /// Resolves a file to read or a directory to change. For a user other than root the kernel's
    /// checks suffice, and the path stays as it is.
    pub fn new(path: &Path) -> io::Result<Self> {
        Self::with(path, RootsLinks::Checked)
    }

    pub(super) fn with(path: &Path, roots: RootsLinks) -> io::Result<Self> {
        let is_root = rustix::process::geteuid().is_root() || super::is_roots_command();
        let descriptor = if is_root { walk(path, roots, &mut Vec::new())? } else { None };
        let fixed = descriptor.as_ref().map(|file| format!("/proc/self/fd/{}", file.as_raw_fd()));
        // A chroot in which an image is built may lack /proc. No service runs there.
        let fixed = fixed.map(PathBuf::from).filter(|fixed| fixed.is_symlink());
        Ok(Self { path: fixed.unwrap_or_else(|| path.to_owned()), _descriptor: descriptor })
    }

    /// Valid until `self` is dropped.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The entry of this directory that has the file name of `path`.
    pub fn entry(&self, path: &Path) -> PathBuf {
        self.path.join(path.file_name().unwrap_or_default())
    }

    pub fn open(path: &Path) -> io::Result<File> {
        File::open(Self::new(path)?.path())
    }

    pub fn remove_file(path: &Path) -> io::Result<()> {
        fs::remove_file(Self::new(super::parent(path))?.entry(path))
    }

    pub fn remove_dir_all(path: &Path) -> io::Result<()> {
        fs::remove_dir_all(Self::new(super::parent(path))?.entry(path))
    }
}

fn locate(dir: impl AsFd, name: &OsStr, flags: OFlags) -> io::Result<File> {
    Ok(openat(dir, name, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into())
}

fn reversed(path: &Path) -> Vec<OsString> {
    path.iter().rev().map(OsStr::to_owned).collect()
}

/// Opens a path one name at a time. `None` if no other user has a say in where it leads. Adds the
/// directories on the way to `passed`.
pub(super) fn walk(
    path: &Path,
    roots: RootsLinks,
    passed: &mut Vec<Metadata>,
) -> io::Result<Option<File>> {
    let mut names = reversed(path);
    let mut current =
        locate(CWD, OsStr::new(if path.has_root() { "/" } else { "." }), OFlags::empty())?;
    let mut walked = PathBuf::new();
    let mut links = Vec::new();
    let mut followed = 0;
    while let Some(name) = names.pop() {
        let dir = current.metadata()?;
        // Only the kernel can follow the links in /proc, as from /dev/stdin to a pipe.
        let is_proc = links.is_empty()
            && walked.starts_with("/proc")
            && fstatfs(&current)?.f_type == PROC_SUPER_MAGIC;
        let next =
            locate(&current, &name, if is_proc { OFlags::empty() } else { OFlags::NOFOLLOW })?;
        let found = next.metadata()?;
        let is_link = found.is_symlink() || (found.is_file() && found.nlink() > 1);
        if is_link && !(roots == RootsLinks::Followed && is_roots_link(&found)) {
            let maker = User::of(&found).filter(|_| found.is_symlink());
            let users = [User::of(&dir), maker].into_iter().flatten();
            links.extend(users.map(|user| Link {
                path: walked.join(&name),
                user,
                depth: passed.len(),
            }));
        }
        passed.push(dir);
        if found.is_symlink() {
            followed += 1;
            if followed > MAX_LINKS {
                return Err(Errno::LOOP.into());
            }
            let target = readlinkat(&next, "", Vec::new())?;
            names.extend(reversed(Path::new(OsStr::from_bytes(target.as_bytes()))));
        } else {
            walked.push(name);
            current = next;
        }
    }
    if links.is_empty() && passed.iter().all(|dir| User::of(dir).is_none()) {
        return Ok(None);
    }
    check(&links, passed, &current.metadata()?).map(|()| Some(current))
}

fn is_roots_link(link: &Metadata) -> bool {
    link.uid() == 0 && (link.is_symlink() || are_hard_links_protected())
}

fn check(links: &[Link], passed: &[Metadata], target: &Metadata) -> io::Result<()> {
    for Link { path, user, depth } in links.iter().rev() {
        if !user.may_link(passed.get(*depth..).unwrap_or_default(), target) {
            return Err(io::Error::other(format!(
                "{} is a link that the user with ID {} controls, and its target does not belong \
                 to that user; remove the link, or specify the target's path directly",
                path.display(),
                user.uid
            )));
        }
    }
    // Opening a named pipe would block for as long as its owner likes.
    if !target.is_file() && !target.is_dir() && User::of(target).is_some() {
        return Err(io::Error::other(
            "the path is neither a regular file nor a directory; remove it",
        ));
    }
    Ok(())
}
