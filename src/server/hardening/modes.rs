//! Directories of data that other users of the machine can get at. Volumes are mounted so, copies and
//! archives are unpacked so; etcd warns of them. What is ours is closed instead, and
//! `--allow-loose-modes=false` refuses.

use std::ffi::OsStr;
use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;

use crate::config::{Config, LooseDirectories};
use crate::server::error::ServerError;
use crate::storage::datadir::{
    DataDir, OWN, holds_files, is_empty, is_ignored, is_same, is_within,
};

/// What others may not have of a directory, as in etcd.
const OTHERS: u32 = 0o077;
/// The bit of directories in which many users keep their files.
const SHARED: u32 = 0o1000;
/// Folders in our folders, as deep as they go.
const DEPTH: usize = 4;
/// Of many files that are not etcd's the first few are named.
const NAMED: usize = 8;

/// Opens the data directory and that of the log, once it is decided who else may look into them.
///
/// # Errors
/// If one of them is open to others and that is to be refused, or it cannot be opened.
pub(in crate::server) fn open_data_dir(config: &Config) -> Result<DataDir, ServerError> {
    let member = &config.member;
    let directories = [Some(&member.data_dir), member.wal_dir.as_ref()];
    for directory in directories.into_iter().flatten() {
        match config.hardening.loose_directories {
            LooseDirectories::Close => close_all(directory, member.wal_dir.as_deref()),
            LooseDirectories::Leave => {}
            LooseDirectories::Refuse => refuse(directory, member.wal_dir.as_deref())?,
        }
    }
    let foreign = entries(&member.data_dir).filter(|path| !is_own(path, member.wal_dir.as_deref()));
    warn_of_foreign(&member.data_dir, foreign);
    Ok(DataDir::open(&member.data_dir, member.wal_dir.as_deref())?)
}

/// One that was made beforehand and is still empty has nothing to tell: it is closed instead.
fn refuse(directory: &Path, wal_dir: Option<&Path>) -> Result<(), ServerError> {
    let Some(mode) = loose(directory).map(|found| found.mode() & 0o777) else { return Ok(()) };
    // A folder for the log in it is made before this.
    let is_new = entries(directory).all(|path| is_ignored(&path) || is_own(&path, wal_dir))
        && holds_files(directory).is_ok_and(|holds| !holds);
    if is_new && close(directory, mode) {
        return Ok(());
    }
    Err(ServerError::LooseMode { directory: directory.to_owned(), mode })
}

/// Closes a directory and what the member keeps in it, as far as they are ours. What stays open is warned of
/// when it is opened.
fn close_all(directory: &Path, wal_dir: Option<&Path>) {
    let (own, foreign): (Vec<_>, Vec<_>) =
        folders(directory).partition(|folder| is_own(folder, wal_dir));
    // Closing it does no harm if it is this user's and no other user keeps folders in it: a service user's
    // home with its hidden files is such a directory, `/var` and `/tmp` are not.
    let is_ours = |found: &Metadata| {
        let is_private = found.uid() == geteuid().as_raw() && found.mode() & SHARED == 0;
        is_private && foreign.iter().all(|folder| is_hidden(folder))
    };
    if let Some(found) = loose(directory)
        && (is_empty(directory).unwrap_or(false) || is_ours(&found))
    {
        close(directory, found.mode() & 0o777);
    }
    own.iter().for_each(|folder| close_below(folder, DEPTH));
}

fn close_below(folder: &Path, depth: usize) {
    if let Some(found) = loose(folder).filter(|found| found.uid() == geteuid().as_raw()) {
        close(folder, found.mode() & 0o777);
    }
    if depth > 0 {
        folders(folder).for_each(|inner| close_below(&inner, depth - 1));
    }
}

/// Logs files in the data directory that no server made, as etcd does.
fn warn_of_foreign(data_dir: &Path, foreign: impl Iterator<Item = PathBuf>) {
    let name = |path: PathBuf| path.file_name().map(|name| name.to_string_lossy().into_owned());
    let mut names: Vec<_> = foreign.filter_map(name).collect();
    if names.is_empty() {
        return;
    }
    names.sort_unstable();
    let more = names.len().saturating_sub(NAMED);
    names.truncate(NAMED);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    tracing::warn!(
        filename = format!("{}{more}", names.join(", ")),
        "data-dir" = %data_dir.display(),
        "found invalid file under data directory"
    );
}

fn is_own(path: &Path, wal_dir: Option<&Path>) -> bool {
    let is_log_file = is_ignored(path) || path.extension().is_some_and(|kind| kind == "wal");
    let is_of_log = |wal: &Path| {
        is_within(wal, path) || (is_log_file && path.parent().is_some_and(|it| is_same(it, wal)))
    };
    OWN.iter().any(|own| path.ends_with(own)) || wal_dir.is_some_and(is_of_log)
}

fn is_hidden(path: &Path) -> bool {
    path.file_name().and_then(OsStr::to_str).is_some_and(|name| name.starts_with('.'))
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The folders in a directory; links lead elsewhere and are none.
fn folders(directory: &Path) -> impl Iterator<Item = PathBuf> {
    entries(directory).filter(|path| path.is_dir() && !path.is_symlink())
}

/// A directory that others can get at; none if it is closed or still to be made.
fn loose(directory: &Path) -> Option<Metadata> {
    fs::metadata(directory).ok().filter(|found| found.mode() & OTHERS != 0)
}

/// Closes a directory to all but its owner, if that is allowed.
fn close(directory: &Path, mode: u32) -> bool {
    let closed = fs::set_permissions(directory, Permissions::from_mode(0o700)).is_ok();
    if closed {
        tracing::info!(
            dir = %directory.display(),
            permission = format!("{mode:o}"),
            "closed the directory to other users: mode 700"
        );
    }
    closed
}
