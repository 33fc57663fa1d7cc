//! Handles data directories that other users can access, as mounted volumes and unpacked archives
//! often are. etcd only warns. This server changes the mode of its own directories to 0700
//! ("closes" them), or refuses to start under `--allow-loose-modes=false`.

use std::ffi::OsStr;
use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;

use crate::server::error::ServerError;
use etcd_config::{Config, LooseDirectories};
use etcd_storage::datadir::{
    BACKUPS, DataDir, OWN, holds_files, is_empty, is_ignored, is_same, is_within,
};
use etcd_storage::encryption::MasterKeys;

const GROUP_AND_OTHERS: u32 = 0o077;
/// The mode bit that marks a directory shared by many users, such as /tmp.
const STICKY_BIT: u32 = 0o1000;
/// The deepest nesting of directories inside a data directory.
const MAX_DEPTH: usize = 4;
/// Maximum file names in the warning about unexpected files in the data directory.
const MAX_NAMES: usize = 8;

/// Applies the `--allow-loose-modes` policy to the data and WAL directories.
pub(in crate::server) fn apply_modes(config: &Config) -> Result<(), ServerError> {
    let member = &config.member;
    let directories = [Some(&member.data_dir), member.wal_dir.as_ref()];
    for directory in directories.into_iter().flatten() {
        match config.hardening.loose_directories {
            LooseDirectories::Close => close_all(directory, member.wal_dir.as_deref()),
            LooseDirectories::Leave => {}
            LooseDirectories::Refuse => refuse(directory, member.wal_dir.as_deref())?,
        }
    }
    Ok(())
}

/// Opens the data and WAL directories, after [`apply_modes`].
pub(in crate::server) fn open_data_dir(
    config: &Config,
    keys: &MasterKeys,
) -> Result<DataDir, ServerError> {
    let member = &config.member;
    apply_modes(config)?;
    let foreign = entries(&member.data_dir).filter(|path| !is_own(path, member.wal_dir.as_deref()));
    warn_of_foreign(&member.data_dir, foreign.filter(|path| !path.ends_with(BACKUPS)));
    Ok(DataDir::open_without_log(&member.data_dir, member.wal_dir.as_deref(), keys)?)
}

/// Refuses a directory open to other users. An empty one has exposed nothing, so it gets mode 0700.
fn refuse(directory: &Path, wal_dir: Option<&Path>) -> Result<(), ServerError> {
    let Some(mode) = loose(directory).map(|metadata| metadata.mode() & 0o777) else {
        return Ok(());
    };
    // The Landlock setup may already have created the WAL directory inside a new data directory.
    let is_new = entries(directory).all(|path| is_ignored(&path) || is_own(&path, wal_dir))
        && holds_files(directory).is_ok_and(|holds| !holds);
    if is_new && close(directory, mode) {
        return Ok(());
    }
    Err(ServerError::LooseMode { directory: directory.to_owned(), mode })
}

/// Sets mode 0700 on a directory and the member's subdirectories, if this user owns them. Any that
/// stay accessible to others get a warning when they are opened.
fn close_all(directory: &Path, wal_dir: Option<&Path>) {
    let (own, foreign): (Vec<_>, Vec<_>) =
        subdirectories(directory).partition(|dir| is_own(dir, wal_dir));
    // Mode 0700 is harmless if this user owns the directory and its other subdirectories are
    // hidden. That holds for a service user's home, but not for `/var` or `/tmp`.
    let is_ours = |metadata: &Metadata| {
        let is_private = metadata.uid() == geteuid().as_raw() && metadata.mode() & STICKY_BIT == 0;
        is_private && foreign.iter().all(|dir| is_hidden(dir))
    };
    if let Some(metadata) = loose(directory)
        && (is_empty(directory).unwrap_or(false) || is_ours(&metadata))
    {
        close(directory, metadata.mode() & 0o777);
    }
    own.iter().for_each(|dir| close_below(dir, MAX_DEPTH));
}

fn close_below(dir: &Path, depth: usize) {
    if let Some(metadata) = loose(dir).filter(|metadata| metadata.uid() == geteuid().as_raw()) {
        close(dir, metadata.mode() & 0o777);
    }
    if depth > 0 {
        subdirectories(dir).for_each(|inner| close_below(&inner, depth - 1));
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
    let more = names.len().saturating_sub(MAX_NAMES);
    names.truncate(MAX_NAMES);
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

fn subdirectories(directory: &Path) -> impl Iterator<Item = PathBuf> {
    entries(directory).filter(|path| path.is_dir() && !path.is_symlink())
}

/// The metadata of a directory that exists and that its group or other users can access.
fn loose(directory: &Path) -> Option<Metadata> {
    fs::metadata(directory).ok().filter(|metadata| metadata.mode() & GROUP_AND_OTHERS != 0)
}

/// Sets mode 0700 and returns whether that succeeded.
fn close(directory: &Path, mode: u32) -> bool {
    let closed = fs::set_permissions(directory, Permissions::from_mode(0o700)).is_ok();
    if closed {
        tracing::info!(
            dir = %directory.display(),
            permission = format!("{mode:o}"),
            "changed the directory to mode 700, so that other users cannot access it"
        );
    }
    closed
}
