//! Gives root's files in a store to the user who owns its directory, so that root can work there as
//! that user. Unlike `chown -R`, it gives away only what has the names of a store.
//!
//! That is safe, because the user could already replace those files. Root keeps a directory that
//! holds anything else, such as a CA or another member's WAL, and one with the sticky bit. It also
//! keeps a file that may be a hard link or a renamed secret, and the data that a repair set aside.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use rustix::fs::{Dir, Mode, OFlags, openat};
use rustix::io::Errno;

use super::resolved::are_hard_links_protected;
use super::{Account, FileText, Resolved};

/// Deeper than any store.
const MAX_DEPTH: usize = 12;
/// Longer than a key with its certificate chain.
const KEY_BYTES: u64 = 64 * 1024;
const MIN_SECRET_BYTES: usize = 24;

/// What a name in a directory is to a store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Own,
    /// It may be there, and keeps its owner.
    Kept,
    /// It keeps its owner, and so does root's directory that holds it.
    Foreign,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Check,
    Give,
}

pub struct Handover {
    owner: Account,
    classify: fn(&str, &str) -> Part,
    has_given: bool,
}

impl Handover {
    /// `classify` takes the name of a directory, and a name in it.
    pub fn to(owner: Account, classify: fn(&str, &str) -> Part) -> Self {
        Self { owner, classify, has_given: false }
    }

    pub fn has_given(&self) -> bool {
        self.has_given
    }

    /// Gives away a directory and the store's files in it. A directory of root's goes whole or not
    /// at all.
    pub fn give_dir(&mut self, path: &Path) -> io::Result<()> {
        let dir = Resolved::open(path)?;
        self.dir(&dir, "", Pass::Give, MAX_DEPTH)
    }

    /// Gives away an entry of a directory that the user has already, if it exists and is no link.
    pub fn give_entry(&mut self, dir: &Path, name: &str) -> io::Result<()> {
        let dir = Resolved::open(dir)?;
        if dir.metadata()?.uid() != self.owner.uid {
            return Err(ErrorKind::PermissionDenied.into());
        }
        self.entry(&dir, name, Pass::Give, MAX_DEPTH)
    }

    fn entry(&mut self, dir: &File, name: &str, pass: Pass, depth: usize) -> io::Result<()> {
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = match openat(dir, name, flags, Mode::empty()) {
            // Root without capabilities can still open all that is its own.
            Err(Errno::NOENT | Errno::LOOP | Errno::ACCESS) => return Ok(()),
            opened => File::from(opened?),
        };
        let found = file.metadata()?;
        if found.is_dir() {
            return self.dir(&file, name, pass, depth.checked_sub(1).ok_or_else(|| foreign(name))?);
        }
        if found.uid() != 0 {
            return Ok(());
        }
        // The count of links proves nothing if the user can make one, and remove it once it is open.
        let above = dir.metadata()?;
        let is_closed = above.uid() == 0 && above.mode() & 0o022 == 0;
        let is_linkable = !are_hard_links_protected() || found.mode() & 0o022 != 0;
        if found.nlink() > 1 || (is_linkable && !is_closed) {
            return Err(io::Error::other(format!(
                "{name:?} may be a link to another file, so its owner cannot be changed safely"
            )));
        }
        if !found.is_file() || (!is_closed && may_be_secret(&file)?) {
            return Err(foreign(name));
        }
        self.give(&file, pass)
    }

    fn dir(&mut self, dir: &File, name: &str, pass: Pass, depth: usize) -> io::Result<()> {
        let found = dir.metadata()?;
        let is_roots = found.uid() == 0;
        if !is_roots && found.uid() != self.owner.uid {
            return Ok(());
        }
        if is_roots && Mode::from_raw_mode(found.mode()).contains(Mode::SVTX) {
            return Err(io::Error::other("all users share the directory"));
        }
        if is_roots && pass == Pass::Give {
            self.dir(dir, name, Pass::Check, depth)?;
        }
        for entry in Dir::read_from(dir)? {
            let inner = entry?.file_name().to_string_lossy().into_owned();
            if matches!(inner.as_str(), "." | ".." | "lost+found") {
                continue;
            }
            match (self.classify)(name, &inner) {
                Part::Own => self.entry(dir, &inner, pass, depth)?,
                Part::Foreign if is_roots => return Err(foreign(&inner)),
                Part::Foreign | Part::Kept => {}
            }
        }
        // The directory goes last: until then the user cannot rename what is in it.
        if is_roots { self.give(dir, pass) } else { Ok(()) }
    }

    fn give(&mut self, file: &File, pass: Pass) -> io::Result<()> {
        if pass == Pass::Give {
            fchown(file, Some(self.owner.uid), Some(self.owner.gid))?;
            self.has_given = true;
        }
        Ok(())
    }
}

fn foreign(name: &str) -> io::Error {
    io::Error::other(format!("{name:?} is not part of an etcd data directory"))
}

/// The user can give any name to a key or a token that root keeps in that user's directory. Each has
/// a line that is one long word. A store's files are binary, or have spaces in their long lines.
fn may_be_secret(file: &File) -> io::Result<bool> {
    let text = FileText::read(file.take(KEY_BYTES))?.lossy();
    let is_encoded =
        |line: &str| line.len() >= MIN_SECRET_BYTES && line.bytes().all(|it| it.is_ascii_graphic());
    let is_public = text.starts_with("-----BEGIN X509 CRL-----");
    let has_secret =
        text.contains("PRIVATE KEY-----") || (!is_public && text.lines().any(is_encoded));
    Ok(has_secret && !text.contains('\0'))
}
