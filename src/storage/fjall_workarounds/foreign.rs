//! Keeps the files of other programs and of people out of fjall's way, and from being deleted.
//!
//! While it opens a database, fjall fails or panics on names that it does not expect in some
//! directories, and deletes every file beside a manifest whose name begins with `v`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use etcd_base::files::parent;
use tracing::warn;

use super::journal::ASIDE;
use super::journal_repair::{CUT, UNSYNCED};
use crate::datadir::{create_private, has_prefix, is_deleted, list};
use crate::error::StorageError;

/// A directory of a state database.
#[derive(Clone, Copy)]
enum Folder {
    Database,
    Keyspaces,
    Keyspace,
    Tables,
}

impl Folder {
    /// The kind of our subdirectory of this name.
    fn below(self, name: &str) -> Option<Self> {
        match (self, name) {
            (Self::Database, "keyspaces") => Some(Self::Keyspaces),
            (Self::Keyspaces, _) if is_number(name) => Some(Self::Keyspace),
            (Self::Keyspace, "tables") => Some(Self::Tables),
            _ => None,
        }
    }

    /// Whether a file of this name is ours.
    fn owns(self, name: &str) -> bool {
        match self {
            Self::Database => {
                name.split_once('.')
                    .is_some_and(|(stem, kind)| is_number(stem) && ["jnl", ASIDE].contains(&kind))
                    || ["version", "lock", UNSYNCED].contains(&name)
                    || name.strip_suffix(".tmp").unwrap_or(name) == CUT
            }
            Self::Keyspaces => false,
            Self::Keyspace => {
                name == "current"
                    || name.strip_prefix('v').is_some_and(is_number)
                    || name.starts_with(".tmp")
            }
            Self::Tables => is_number(name),
        }
    }

    /// Whether fjall would not leave the foreign `path` in this directory alone.
    fn minds(self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default();
        match self {
            Self::Database => {
                name.to_str().is_none()
                    || path.extension().is_some_and(|kind| kind.eq_ignore_ascii_case("jnl"))
            }
            Self::Keyspaces => path.is_symlink() || !path.is_file(),
            Self::Keyspace => has_prefix(path, "v"),
            Self::Tables => name != ".DS_Store" && !has_prefix(path, "._"),
        }
    }

    /// Everything foreign in `dir` and in our directories below it, with the directory that it is in.
    fn foreign(self, dir: &Path) -> Result<Vec<(Self, PathBuf)>, StorageError> {
        let mut found = Vec::new();
        for path in list(dir)? {
            let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
            match self.below(name) {
                Some(folder) if path.is_dir() => found.extend(folder.foreign(&path)?),
                _ if self.owns(name) && !path.is_dir() => {}
                _ => found.push((self, path)),
            }
        }
        Ok(found)
    }
}

/// Whether `name` is a number as fjall and this crate write it: `07` would pass for table 7.
pub(crate) fn is_number(name: &str) -> bool {
    name.parse::<u64>().is_ok_and(|number| number.to_string() == name)
}

/// Whether `name` is that of a journal or a table.
pub(super) fn is_journal_or_table(name: &[u8]) -> bool {
    str::from_utf8(name).is_ok_and(|name| is_number(name.strip_suffix(".jnl").unwrap_or(name)))
}

/// Moves what fjall would mind to a new directory in the database `dir`, which must be closed.
pub(crate) fn clear_way(dir: &Path) -> Result<(), StorageError> {
    let foreign = Folder::Database.foreign(dir)?.into_iter();
    let in_way = foreign.filter(|(folder, path)| folder.minds(path));
    move_into(dir, dir, in_way.map(|(_, path)| path))
}

/// Moves people's files out of the database `dir`, which is about to be removed, to a new directory
/// beside it.
pub(crate) fn rescue(dir: &Path) -> Result<(), StorageError> {
    let foreign = Folder::Database.foreign(dir)?.into_iter().map(|(_, path)| path);
    move_into(parent(dir), dir, foreign.filter(|path| !is_deleted(path)))
}

/// Moves `paths` to a new `foreign-N` in `home`, where they keep their place relative to `dir`. A
/// move that a crash undoes is repeated, so nothing is synced.
fn move_into(
    home: &Path,
    dir: &Path,
    paths: impl Iterator<Item = PathBuf>,
) -> Result<(), StorageError> {
    let mut names = (1..u32::MAX).map(|number| home.join(format!("foreign-{number}")));
    let target = names.find(|path| path.symlink_metadata().is_err()).unwrap_or_default();
    for path in paths {
        let to = target.join(path.strip_prefix(dir).unwrap_or(&path));
        create_private(parent(&to))?;
        match fs::rename(&path, &to) {
            Ok(()) => warn!(
                from = %path.display(),
                to = %to.display(),
                "moved a file that is not part of the state database; etcd does not need it"
            ),
            // The temporary file of a program that has just finished.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(source) => return Err(StorageError::Stray { path, source }),
        }
    }
    Ok(())
}
