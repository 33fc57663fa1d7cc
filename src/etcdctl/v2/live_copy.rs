//! Copies the data directory of a member that may be running, without its lock or cooperation.
//!
//! The copy equals what a killed process leaves: the state at one moment, and the WAL of a later
//! one. It is accepted only if both open and are consistent; otherwise it is retried.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use etcd_base::files::{self, Reading};
use etcd_snapshot::offline::{self, Purpose};
use etcd_storage::StorageError;
use etcd_storage::datadir::{StoreFiles, as_owner, is_empty, pinned_target, segments};
use etcd_storage::encryption::MasterKeys;
use etcd_storage::new_data_dir::NewDataDir;
use etcd_storage::offline::MemberDirs;
use etcd_storage::wal::{Wal, WalOptions};

/// Max attempts to get a consistent copy of a running member's data directory.
const MAX_ATTEMPTS: usize = 5;
/// Max copy passes over the state database per backup attempt; each copies only what has changed.
const MAX_PASSES: usize = 50;
const CHUNK: u64 = 1 << 20;
const MEMBER: &str = "member";
/// Staging directory for a backup whose target directory holds other files.
const STAGING: &str = ".backup";

#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("cannot copy {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{} is not empty; use a new directory for each backup", .0.display())]
    NotEmpty(PathBuf),
    #[error(
        "could not create a consistent copy in {MAX_ATTEMPTS} attempts: {0}; use `etcdctl \
         snapshot save` of API version 3"
    )]
    Inconsistent(String),
}

/// Copies a data directory durably and atomically.
pub(super) fn copy(
    source: MemberDirs<'_>,
    target: MemberDirs<'_>,
    keys: &MasterKeys,
) -> Result<(), CopyError> {
    let (root, wal) = pinned_target(target.root, target.wal);
    let target = MemberDirs { root, wal };
    let _owner = as_owner(target.root, target.wal, Reading::All)?;
    files::check_listable(&source.root.join(MEMBER))
        .map_err(StorageError::io("list", source.root))?;
    let member = target.root.join(MEMBER);
    if member.exists() || is_empty(target.root)? {
        return copy_to_empty(source, target, keys);
    }
    // Backup scripts keep other files in the target, such as a snapshot, so stage the copy inside
    // it.
    let staging = target.root.join(STAGING);
    let _staging_owner = as_owner(&staging, target.wal, Reading::All)?;
    copy_to_empty(source, MemberDirs { root: &staging, ..target }, keys)?;
    fs::rename(staging.join(MEMBER), &member).map_err(failed(&member))?;
    fs::remove_dir_all(&staging).map_err(failed(&staging))?;
    sync(target.root)
}

fn copy_to_empty(
    MemberDirs { root, wal }: MemberDirs<'_>,
    target: MemberDirs<'_>,
    keys: &MasterKeys,
) -> Result<(), CopyError> {
    let mut why = String::new();
    for _ in 0..MAX_ATTEMPTS {
        let source = StoreFiles::read(root, wal)?;
        let mut new = NewDataDir::begin(target.root, target.wal).map_err(|error| match error {
            StorageError::NotEmpty { dir, .. } => CopyError::NotEmpty(dir),
            other => other.into(),
        })?;
        new.share_key_of(&source, keys)?;
        if !copy_state(&source.state, &new.state())? {
            why = "the member's data kept changing during the copy".to_owned();
            continue;
        }
        copy_log(&source.wal, &new.wal())?;
        new.share_history_of(root)?;
        match verify(&new) {
            Ok(()) => return Ok(new.finish(&source.identity)?),
            Err(error) => why = error.to_string(),
        }
    }
    Err(CopyError::Inconsistent(why))
}

/// Inode, size and mtime of each file by relative path; `None` for a directory.
type Listing = BTreeMap<PathBuf, Option<(u64, u64, i64, i64)>>;

/// Copies the database until its manifests and set of journals are unchanged across a pass. That
/// suffices, since tables are immutable and journals only grow. Returns false if no pass was
/// stable.
fn copy_state(from: &Path, to: &Path) -> Result<bool, CopyError> {
    let mut copied = Listing::new();
    for _ in 0..MAX_PASSES {
        let before = outline(list(from)?);
        let files = list(from)?;
        for gone in
            copied.keys().rev().filter(|path| !files.contains_key(*path)).map(|path| to.join(path))
        {
            let removed =
                if gone.is_dir() { fs::remove_dir(&gone) } else { fs::remove_file(&gone) };
            unless_gone(removed, &gone)?;
        }
        for (path, stamp) in &files {
            if stamp.is_none() {
                fs::create_dir_all(to.join(path)).map_err(failed(&from.join(path)))?;
            } else if !is_table(path) || copied.get(path) != Some(stamp) {
                copy_file(&from.join(path), &to.join(path))?;
            }
        }
        copied = files;
        if outline(list(from)?) == before {
            let folders =
                copied.iter().filter(|(_, stamp)| stamp.is_none()).map(|(path, _)| to.join(path));
            folders.chain([to.to_path_buf()]).try_for_each(|folder| sync(&folder))?;
            return Ok(!before.is_empty());
        }
    }
    Ok(false)
}

/// Reduces the state database's file list to what must not change while it is copied: no LSM
/// tables, and only the names of journals.
fn outline(mut files: Listing) -> Listing {
    files.retain(|path, _| !is_table(path));
    let journals =
        files.iter_mut().filter(|(path, _)| path.extension().is_some_and(|it| it == "jnl"));
    journals.for_each(|(_, stamp)| *stamp = None);
    files
}

fn is_table(path: &Path) -> bool {
    path.parent().is_some_and(|folder| folder.ends_with("tables"))
}

/// Copies the WAL's segments newest first, so that each older segment is complete when it is
/// copied.
fn copy_log(from: &Path, to: &Path) -> Result<(), CopyError> {
    let mut segments = segments(from)?;
    segments.sort();
    for segment in segments.iter().rev() {
        copy_file(segment, &to.join(segment.file_name().unwrap_or_default()))?;
    }
    sync(to)
}

fn list(root: &Path) -> Result<Listing, CopyError> {
    let mut listing = Listing::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        let whole = root.join(&folder);
        for entry in unless_gone(fs::read_dir(&whole), &whole)?.into_iter().flatten() {
            let entry = entry.map_err(failed(&whole))?;
            let Some(found) = unless_gone(entry.metadata(), &entry.path())? else { continue };
            let path = folder.join(entry.file_name());
            folders.extend(found.is_dir().then(|| path.clone()));
            let stamp = (found.ino(), found.len(), found.mtime(), found.mtime_nsec());
            listing.insert(path, (!found.is_dir()).then_some(stamp));
        }
    }
    Ok(listing)
}

/// Copies a file, unless it has been deleted. Journals and segments grow from the front, so reading
/// back to front yields a prefix without holes.
fn copy_file(from: &Path, to: &Path) -> Result<(), CopyError> {
    let Some(source) = unless_gone(files::open(from), from)? else { return Ok(()) };
    let copy = || {
        let length = source.metadata()?.len();
        let target = File::create(to)?;
        target.set_len(length)?;
        let zeros = vec![0; CHUNK.min(length) as usize];
        let mut buffer = zeros.clone();
        for offset in (0..length.div_ceil(CHUNK)).rev().map(|number| number * CHUNK) {
            let read = source.read_at(&mut buffer, offset)?;
            let chunk = buffer.get(..read).unwrap_or_default();
            if !zeros.starts_with(chunk) {
                target.write_all_at(chunk, offset)?;
            }
        }
        target.sync_all()
    };
    copy().map_err(failed(from))
}

/// Verifies a copied data directory by opening it, which reads all records and the whole WAL.
fn verify(new: &NewDataDir) -> Result<(), Box<dyn std::error::Error>> {
    let (machine, reader) = offline::open(&new.state(), new.cipher(), Purpose::Scan)?;
    let applied = reader.applied_index();
    drop(reader);
    machine.close()?;
    let options = WalOptions { must_exist: true, cipher: new.cipher(), ..WalOptions::default() };
    let (_wal, log) = Wal::open(&new.wal(), options)?;
    // WAL indexes start at zero; the state's applied index starts at one.
    if log.purged.is_some_and(|purged| purged.index >= applied) {
        return Err(
            "the member purged WAL entries during the copy, so the copy is incomplete".into()
        );
    }
    Ok(())
}

fn sync(folder: &Path) -> Result<(), CopyError> {
    files::sync_dir(folder).map_err(failed(folder))
}

/// Maps "not found" to `None`, because a running member deletes files at any time.
fn unless_gone<T>(result: io::Result<T>, path: &Path) -> Result<Option<T>, CopyError> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(failed(path)),
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> CopyError + use<> {
    let path = path.to_path_buf();
    |source| CopyError::Io { path, source }
}
