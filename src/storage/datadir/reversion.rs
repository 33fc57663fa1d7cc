//! Replaces a member's store with files of the Go etcd, so that a crash lets at most one program
//! start, and neither of them as a new member.
//!
//! The Go etcd's files are staged beside the store. Then its WAL segment is renamed to [`PENDING`].
//! While that name exists this program refuses to start, and the Go etcd finds a log that it cannot
//! open. All other files move meanwhile, and the segment gets its real name last.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::layout::{Layout, is_same, is_within, resolve};
use super::log_owner::STORE;
use super::set_aside::{lock_if_used, target, unused_number};
use super::{GoDataDir, LOCK, Lock, MEMBER, SET_ASIDE, StorageError, create_private, list};
use crate::file_ops::{copy_owner, remove, rename_durably, same_name_in};
use crate::{format, go_etcd_data, wal};
use etcd_base::failpoint::{self, Point};
use etcd_base::files;

/// The names of the Go etcd's WAL segment while it is written, while the files move, and at the end.
const STAGED: &str = "reverting.tmp";
pub(crate) const PENDING: &str = "reverting.wal";
const SEGMENT: &str = "0000000000000000-0000000000000000.wal";
/// The directory in `member` that holds all other staged files.
const STAGING: &str = "reverting";
const SNAP: &str = "snap";
/// Staged files with the store's number in `set-aside`, and with the text for the operator.
const NUMBER: &str = "number";
const REPORT: &str = "report";
/// Marks a store in `set-aside` whose data the Go etcd has got.
pub(super) const REVERTED: &str = "reverted";

/// Fails while the files of a member are being replaced.
pub(super) fn refuse_pending(layout: &Layout) -> Result<(), StorageError> {
    let segment = layout.wal.join(PENDING);
    if segment.exists() { Err(StorageError::Reverting { segment }) } else { Ok(()) }
}

/// A data directory that is locked in order to give it to the Go etcd.
#[derive(Debug)]
pub struct Reversion {
    layout: Layout,
    _lock: Option<Lock>,
}

/// The result of a completed [`Reversion`].
#[derive(Clone, Debug)]
pub struct Reverted {
    /// The text that was given to [`Staging::commit`].
    pub report: String,
    /// The data directory that now holds the store.
    pub store: PathBuf,
    /// The store's WAL directory, unless it is the default one.
    pub log: Option<PathBuf>,
}

impl Reversion {
    /// Undoes an interrupted conversion first. Fails while a process holds the data directory.
    pub fn lock(root: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        GoDataDir::clean_up(root, wal_dir)?;
        let lock = lock_if_used(root)?;
        Ok(Self { layout: Layout::new(root, wal_dir), _lock: lock })
    }

    /// Whether the Go etcd's files are complete, so that only [`Self::finish`] is left.
    pub fn is_committed(&self) -> Result<bool, StorageError> {
        let layout = &self.layout;
        let is_in_place = !layout.header().exists()
            && !layout.states().exists()
            && layout.member.join(SNAP).join("db").is_file()
            && !go_etcd_data::segments(&layout.wal)?.is_empty();
        Ok(is_in_place || layout.wal.join(PENDING).exists())
    }

    /// Makes room for the Go etcd's files, in place of those of an interrupted run.
    pub fn stage(&self) -> Result<Staging<'_>, StorageError> {
        let layout = &self.layout;
        let reserved = [layout.states(), layout.indexes(), self.staging()];
        if let Some(reserved) = reserved.into_iter().find(|path| is_within(&layout.wal, path)) {
            return Err(StorageError::ReservedName { wal: layout.wal.clone(), reserved });
        }
        remove(&self.staging())?;
        let staging = Staging { reversion: self };
        self.create(&staging.snap())?;
        Ok(staging)
    }

    /// Sets the store aside and moves the Go etcd's files into its place. Completes an interrupted
    /// call, and returns `None` if there was nothing left to do.
    pub fn finish(&self) -> Result<Option<Reverted>, StorageError> {
        let layout = &self.layout;
        let staging = self.staging();
        let pending = layout.wal.join(PENDING);
        let read = |name| {
            let path = staging.join(name);
            files::read_to_string(&path).map_err(StorageError::io("read", &path))
        };
        let (number, report) = match (read(NUMBER), read(REPORT)) {
            (Ok(number), Ok(report)) => (number, report),
            (Err(error), _) | (_, Err(error)) if pending.exists() => return Err(error),
            _ => return remove(&staging).map(|()| None),
        };
        let Ok(number) = number.parse::<u64>() else {
            return Err(StorageError::Damaged {
                path: staging.join(NUMBER),
                why: "not a number".to_owned(),
            });
        };
        let (store, log) = self.destinations(number)?;
        if pending.exists() {
            let mut segments = wal::segments(&layout.wal)?;
            segments.retain(|path| *path != pending);
            segments.push(layout.wal.join(STORE));
            self.move_all(vec![layout.outer_header()], &target(&layout.root, number))?;
            self.move_all(segments, &log)?;
            self.move_all(self.store_files()?, &store.join(MEMBER))?;
            format::write_atomically(&store.join(REVERTED), b"")?;
            self.move_all(list(&staging.join(SNAP))?, &layout.member.join(SNAP))?;
            rename(&pending, &layout.wal.join(SEGMENT))?;
        }
        remove(&staging)?;
        let log = Some(log).filter(|log| *log != store.join(MEMBER).join("wal"));
        Ok(Some(Reverted {
            report,
            store: files::unpinned(&store),
            log: log.as_deref().map(files::unpinned),
        }))
    }

    fn staging(&self) -> PathBuf {
        self.layout.member.join(STAGING)
    }

    /// The data directory and the WAL directory of the store once it is set aside. Each is on the
    /// disk that its files are on now.
    fn destinations(&self, number: u64) -> Result<(PathBuf, PathBuf), StorageError> {
        let Layout { root, member, wal } = &self.layout;
        let disk = |path: &Path| inspect(path).map(|found| found.dev());
        let store = target(if disk(root)? == disk(member)? { root } else { member }, number);
        let log = match resolve(wal).strip_prefix(resolve(member)) {
            Ok(inside) if disk(wal)? == disk(member)? => store.join(MEMBER).join(inside),
            _ => target(wal, number),
        };
        Ok((store, log))
    }

    /// Everything in `member`, except for what the Go etcd needs and what must stay to the end.
    fn store_files(&self) -> Result<Vec<PathBuf>, StorageError> {
        let mut paths = list(&self.layout.member)?;
        let stays = [SNAP, STAGING, PENDING, SET_ASIDE, LOCK, "lost+found"];
        paths.retain(|path| !stays.iter().any(|name| path.ends_with(name)));
        paths.retain(|path| !is_within(&self.layout.wal, path));
        Ok(paths)
    }

    /// Moves those of `paths` that exist into the directory `target`.
    fn move_all(&self, paths: Vec<PathBuf>, target: &Path) -> Result<(), StorageError> {
        for path in paths.into_iter().filter(|path| path.symlink_metadata().is_ok()) {
            self.create(target)?;
            rename(&path, &same_name_in(target, &path))?;
        }
        Ok(())
    }

    /// Creates a directory and its parents durably, for the member's user.
    fn create(&self, folder: &Path) -> Result<(), StorageError> {
        let parent = files::parent(folder);
        if !folder.exists() {
            self.create(parent)?;
            create_private(folder)?;
        }
        // One that exists may have been left by an interrupted run, unless the operator named it.
        let Layout { root, member, wal } = &self.layout;
        if [root, member, wal].iter().any(|given| is_same(given, folder)) {
            return Ok(());
        }
        self.give(folder)?;
        format::sync_dir(parent)
    }

    /// Gives a file the owner of `member`.
    fn give(&self, path: &Path) -> Result<(), StorageError> {
        let owner = inspect(&self.layout.member)?;
        copy_owner(path, &owner).map(drop).map_err(StorageError::io("change the owner of", path))
    }
}

/// The paths at which the Go etcd's files are written. Unless it is committed, dropping it removes
/// them.
#[derive(Debug)]
pub struct Staging<'a> {
    reversion: &'a Reversion,
}

impl Staging<'_> {
    /// The directory for what belongs in the Go etcd's `member/snap`.
    pub fn snap(&self) -> PathBuf {
        self.reversion.staging().join(SNAP)
    }

    /// The path of the Go etcd's only WAL segment.
    pub fn segment(&self) -> PathBuf {
        self.reversion.layout.wal.join(STAGED)
    }

    /// A path for temporary files, on the disk of the store.
    pub fn scratch(&self) -> PathBuf {
        self.reversion.staging().join("scratch")
    }

    /// Makes the staged files durable, and takes the store out of use.
    pub fn commit(self, report: &str) -> Result<(), StorageError> {
        let Reversion { layout, .. } = self.reversion;
        let staging = self.reversion.staging();
        remove(&self.scratch())?;
        let number = unused_number(layout);
        let mut staged = list(&self.snap())?;
        for (name, text) in [(NUMBER, number.to_string().as_str()), (REPORT, report)] {
            let path = staging.join(name);
            fs::write(&path, text).map_err(StorageError::io("write", &path))?;
            staged.push(path);
        }
        for path in staged.into_iter().chain([self.segment(), self.snap(), staging]) {
            self.reversion.give(&path)?;
            let synced = files::open(&path).and_then(|file| file.sync_all());
            synced.map_err(StorageError::io("fsync", &path))?;
        }
        failpoint::hit(Point::Exchange);
        rename(&self.segment(), &layout.wal.join(PENDING))
    }
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        if !self.reversion.layout.wal.join(PENDING).exists() {
            // What cannot be removed now is replaced by the next run.
            let _ = fs::remove_file(self.segment());
            let _ = fs::remove_dir_all(self.reversion.staging());
        }
    }
}

fn inspect(path: &Path) -> Result<fs::Metadata, StorageError> {
    fs::metadata(path).map_err(StorageError::io("inspect", path))
}

/// One durable step of the exchange.
fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    rename_durably(from, to)?;
    failpoint::hit(Point::Exchange);
    Ok(())
}
