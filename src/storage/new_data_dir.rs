//! A data directory that an offline tool fills. It appears atomically, or not at all.
//!
//! The staging directory also marks the target as unfinished: while it exists, no server begins an
//! empty store there. Only a run that completes removes a mark that it has found.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::datadir::{
    self, DataDir, FORMAT, LOCK, Layout, MEMBER, OWN, PROXY, StoreFiles, is_same, is_within, list,
    resolve,
};
use super::encryption::{Cipher, MasterKeys};
use super::error::StorageError;
use super::file_ops::{copy_owner, create_durably, remove, rename};
use super::format;
use super::history_file::HistoryFile;
use super::location_mark;
use super::scratch::ScratchFile;
use etcd_base::files;
use etcd_base::types::identity::Identity;
use etcd_lifecycle::HistoryRecord;
use etcd_lifecycle::origin::Origin;

/// Name of the staging directory: inside the target if that exists, otherwise a suffix of the
/// target's name.
pub(super) const STAGING: &str = ".unfinished";
/// Name of the scratch directory in the staging directory.
const SCRATCH: &str = "scratch.d";
/// Marker file in an external WAL directory while it is filled. After a crash it shows that the WAL
/// belongs to no member.
const MARK: &str = "unfinished.tmp";

/// A data directory that is being filled. Dropped before [`Self::finish`], it leaves no data
/// behind.
pub struct NewDataDir {
    /// The staging directory, locked while it is filled.
    dir: Option<DataDir>,
    target: PathBuf,
    staging: PathBuf,
    /// The external WAL directory, and whether it existed before.
    wal: Option<(PathBuf, bool)>,
    /// The lock on a preexisting data directory, so that no member starts in it while it is filled.
    held: Option<datadir::Lock>,
    /// Files and directories created on the path to the target, outermost first.
    made: Vec<PathBuf>,
    /// Whether `member/` has been moved from the staging directory into the data directory.
    is_moved: bool,
    is_finished: bool,
    /// Whether the target had a mark before this run.
    was_marked: bool,
    interrupted: Arc<AtomicBool>,
}

impl NewDataDir {
    /// Marks a target that can be filled as unfinished, whatever becomes of this process.
    pub fn mark(target: &Path, wal: Option<&Path>) -> Result<(), StorageError> {
        if !is_vacant(target, wal) {
            return Ok(());
        }
        create_durably(&target.join(STAGING))?;
        format::sync_dir(files::parent(target))
    }

    /// Leaves the target marked as unfinished if this is dropped after `interrupted` was set.
    #[must_use]
    pub fn marked_if(mut self, interrupted: &Arc<AtomicBool>) -> Self {
        self.interrupted = Arc::clone(interrupted);
        self
    }

    /// As [`Self::begin_with`], for a store in plaintext.
    pub fn begin(target: &Path, wal: Option<&Path>) -> Result<Self, StorageError> {
        Self::begin_with(target, wal, &MasterKeys::default())
    }

    /// Starts to fill `target`, with the WAL in `wal` if given. Each must be missing or hold no
    /// member, and may be a mount point. The store is encrypted if there is a current master key.
    pub fn begin_with(
        target: &Path,
        wal: Option<&Path>,
        masters: &MasterKeys,
    ) -> Result<Self, StorageError> {
        Layout::new(target, wal).check_wal_dir()?;
        // A WAL inside `member/` is built in the staging directory and moves with it.
        let in_member = |wal: &Path| {
            Some(resolve(wal).strip_prefix(resolve(&target.join(MEMBER))).ok()?.to_owned())
        };
        let inner_wal = wal.and_then(in_member);
        let wal = wal.filter(|_| inner_wal.is_none());
        let wal_inside = wal.filter(|wal| is_within(wal, target));
        let in_place = target.exists() || wal_inside.is_some();
        let staging = if in_place { target.join(STAGING) } else { beside(target) };
        let marks = marks(target);
        marks.iter().try_for_each(|mark| check_not_preempted(mark))?;
        check_not_preempted(target)?;
        marks.iter().try_for_each(|mark| clear_killed_run(mark, target, wal))?;
        check_is_vacant(target, wal)?;
        let missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let above = wal_inside.unwrap_or(target).ancestors().skip(1).take_while(missing);
        let mut made: Vec<PathBuf> = above.map(Path::to_path_buf).collect();
        made.reverse();
        let wal_existed = wal.map(|wal| (wal.to_path_buf(), wal.exists()));
        // Lock the data directory here unless it is also the WAL directory, which is locked anyway.
        let locks = in_place && !wal.is_some_and(|wal| is_same(wal, target));
        let lock = target.join(LOCK);
        made.extend((locks && !lock.exists()).then_some(lock));
        let held = locks.then(|| datadir::claim(target, "data-dir")).transpose()?;
        let mut new = Self {
            dir: None,
            held,
            target: target.to_path_buf(),
            wal: wal_existed,
            staging,
            made,
            is_moved: false,
            is_finished: false,
            was_marked: !marks.is_empty(),
            interrupted: Arc::default(),
        };
        for dir in
            wal.into_iter().chain([new.staging.as_path()]).filter(|_| files::is_roots_command())
        {
            // Opening the directory reports a failure to create it, with its flag.
            let _ = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            // Nothing is cleaned up in another user's directory either.
            check_not_preempted(dir).inspect_err(|_| new.is_finished = true)?;
        }
        let inner_wal = inner_wal.map(|path| new.staging.join(MEMBER).join(path));
        new.dir = Some(DataDir::open_with(&new.staging, wal.or(inner_wal.as_deref()), masters)?);
        for mark in marks.iter().filter(|mark| **mark != new.staging) {
            fs::remove_dir(mark).map_err(StorageError::io("remove", mark))?;
        }
        if let Some(wal) = wal {
            let mark = wal.join(MARK);
            File::create(&mark).map_err(StorageError::io("create", &mark))?;
            format::sync_dir(wal)?;
        }
        Ok(new)
    }

    /// Takes the data key of `source`, or none if that is in plaintext, so that its files can be
    /// copied as they are. Call it before anything is written.
    pub fn share_key_of(
        &mut self,
        source: &StoreFiles,
        masters: &MasterKeys,
    ) -> Result<(), StorageError> {
        self.dir.as_mut().map_or(Ok(()), |dir| dir.share_key_of(source, masters))
    }

    /// Takes the history and the incarnation of the data directory `source`, and records that this is a
    /// copy of it.
    pub fn share_history_of(&self, source: &Path) -> Result<(), StorageError> {
        location_mark::write(&self.staging, source)
            .map_err(StorageError::io("record the location of", source))?;
        let record = HistoryFile::of(source).read()?;
        record.map_or(Ok(()), |record| self.set_history(&record))
    }

    /// Fixes the history and the incarnations, which the first start would otherwise choose.
    pub fn set_history(&self, record: &HistoryRecord) -> Result<(), StorageError> {
        HistoryFile::of(&self.staging).write(record)
    }

    /// What the WAL and the state database must be encrypted with.
    pub fn cipher(&self) -> Option<Cipher> {
        self.dir.as_ref()?.cipher()
    }

    pub fn state(&self) -> PathBuf {
        self.dir.as_ref().map(DataDir::state).unwrap_or_default()
    }

    pub fn wal(&self) -> PathBuf {
        self.dir.as_ref().map(DataDir::wal).unwrap_or_default()
    }

    /// The path of the index checkpoint, which speeds up the first start.
    pub fn checkpoint(&self) -> Option<PathBuf> {
        Some(self.dir.as_ref()?.generations().checkpoint())
    }

    /// Creates an unlinked scratch file on the target's disk; it vanishes when closed.
    pub fn scratch(&self) -> Result<ScratchFile, StorageError> {
        ScratchFile::create(&self.staging)
            .map_err(StorageError::io("create a file in", &self.staging))
    }

    /// An unused path for a scratch directory on the target's disk. Remove it before
    /// [`Self::finish`].
    pub fn scratch_folder(&self) -> PathBuf {
        self.staging.join(SCRATCH)
    }

    /// Like [`Self::finish`], for a store that begins a history with data of this origin.
    pub fn finish_from(self, origin: Origin, identity: Identity) -> Result<(), StorageError> {
        self.set_history(&HistoryRecord::filled(identity, origin))?;
        self.finish(identity.to_text().as_bytes())
    }

    /// Turns the staging directory into the data directory of the member `identity`. Its contents
    /// must be durable and closed.
    pub fn finish(mut self, identity: &[u8]) -> Result<(), StorageError> {
        if let Some(mut dir) = self.dir.take() {
            dir.mark_started(identity)?;
            dir.confirm()?;
            dir.mark_log_movable()?;
        }
        let exists = self.target.exists();
        check_not_preempted(&self.target)?;
        if exists && let Ok(target) = fs::metadata(&self.target) {
            // The data directory's owner could not read files written by root, so chown them.
            chown_tree(&self.staging, &target)?;
            for made in self.made.iter().filter(|made| is_within(made, &self.target)) {
                chown_tree(made, &target)?;
            }
            if let Some((wal, _)) = &self.wal {
                chown_tree(wal, &target)?;
            }
        }
        if exists {
            // Moving `member/` commits the new data directory; old releases also need `format`.
            for name in [MEMBER, FORMAT] {
                rename(&self.staging.join(name), &self.target.join(name))?;
                self.is_moved = true;
                format::sync_dir(&self.target)?;
            }
            self.is_finished = true;
            remove(&self.staging)?;
        } else {
            rename(&self.staging, &self.target)?;
            self.is_finished = true;
            format::sync_dir(files::parent(&self.target))?;
        }
        match &self.wal {
            Some((wal, _)) => {
                let mark = wal.join(MARK);
                fs::remove_file(&mark).map_err(StorageError::io("remove", &mark))
            }
            None => Ok(()),
        }
    }
}

impl Drop for NewDataDir {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        self.dir = None;
        // Cleanup is best effort: the error that caused this drop is already being reported.
        let _ = clear(&self.staging);
        if !self.was_marked && !self.interrupted.load(Ordering::Relaxed) {
            let _ = fs::remove_dir(&self.staging);
        }
        if self.is_moved {
            let _ = fs::remove_dir_all(self.target.join(MEMBER));
            let _ = fs::remove_file(self.target.join(FORMAT));
        }
        if let Some((wal, existed)) = &self.wal {
            if *existed {
                let _ = datadir::clear_log(wal);
                let _ = fs::remove_file(wal.join(MARK));
                let _ = fs::remove_file(wal.join(LOCK));
            } else {
                let _ = fs::remove_dir_all(wal);
            }
        }
        self.held = None;
        for made in self.made.iter().rev() {
            let _ = fs::remove_dir(made).or_else(|_| fs::remove_file(made));
        }
    }
}

fn check_not_preempted(dir: &Path) -> Result<(), StorageError> {
    files::check_not_preempted(dir).map_err(StorageError::io("use", dir))
}

/// The staging directory of a target that does not exist.
fn beside(target: &Path) -> PathBuf {
    let mut name = target.file_name().unwrap_or_default().to_owned();
    name.push(STAGING);
    target.with_file_name(name)
}

pub(super) fn staging_dirs(target: &Path) -> Vec<PathBuf> {
    vec![target.join(STAGING), beside(target)]
}

/// The staging directories of `target` that exist.
fn marks(target: &Path) -> Vec<PathBuf> {
    let mut marks = staging_dirs(target);
    marks.dedup();
    marks.retain(|mark| mark.is_dir());
    marks
}

/// Refuses a data directory without a member if a tool has begun to fill it.
pub(super) fn refuse_unfinished(dir: &Path) -> Result<(), StorageError> {
    marks(dir).pop().map_or(Ok(()), |mark| Err(StorageError::Unfilled { dir: dir.into(), mark }))
}

/// Whether a target is empty. etcd's own files beside `member/`, and the path to the WAL directory,
/// are allowed.
fn is_vacant(target: &Path, wal: Option<&Path>) -> bool {
    let is_harmless = |path: &PathBuf| {
        if path.ends_with(FORMAT) {
            return format::read(path).is_ok();
        }
        let is_own =
            OWN.iter().chain(&[STAGING, datadir::BACKUPS]).any(|name| path.ends_with(name));
        let leads_to_wal = wal.is_some_and(|wal| is_within(wal, path));
        let holds_data = path.ends_with(MEMBER) || path.ends_with(PROXY);
        !holds_data && (is_own || leads_to_wal || datadir::is_ignored(path))
    };
    list(target).is_ok_and(|paths| paths.iter().all(is_harmless))
}

/// Refuses a target or WAL directory that is not empty.
fn check_is_vacant(target: &Path, wal: Option<&Path>) -> Result<(), StorageError> {
    if !is_vacant(target, wal) {
        return Err(StorageError::NotEmpty { flag: "data-dir", dir: target.to_path_buf() });
    }
    match wal {
        Some(wal) if !is_same(wal, target) && !datadir::is_empty(wal).unwrap_or(false) => {
            Err(StorageError::NotEmpty { flag: "wal-dir", dir: wal.to_path_buf() })
        }
        _ => Ok(()),
    }
}

/// Removes the remains of a killed run, except for its mark on a target without a member. Fails if
/// the staging directory is still locked by a live run.
fn clear_killed_run(staging: &Path, target: &Path, wal: Option<&Path>) -> Result<(), StorageError> {
    let _idle = datadir::claim(staging, "data-dir")?;
    let header = staging.join(FORMAT);
    let moved = target.join(MEMBER);
    let has_member =
        moved.join(FORMAT).exists() || (moved.exists() && target.join(FORMAT).exists());
    if !has_member {
        // Undo a tool of an older release, killed after moving `member/` but before `format`.
        let is_complete = format::read(&header)?.is_some_and(|header| header.identity().is_some());
        if is_complete && !staging.join(MEMBER).exists() && moved.exists() {
            remove(&moved)?;
        }
        if let Some(wal) = wal.filter(|wal| wal.join(MARK).exists()) {
            let _idle = datadir::claim(wal, "wal-dir")?;
            datadir::clear_log(wal)?;
            format::sync_dir(wal)?;
            fs::remove_file(wal.join(MARK)).map_err(StorageError::io("remove", &wal.join(MARK)))?;
        }
    }
    // Remove the format file first, so that a half-removed staging directory never looks complete.
    let _absent = fs::remove_file(&header);
    clear(staging)?;
    if moved.exists() {
        fs::remove_dir(staging).map_err(StorageError::io("remove", staging))?;
    }
    Ok(())
}

fn clear(staging: &Path) -> Result<(), StorageError> {
    list(staging)?.iter().try_for_each(|path| remove(path))
}

/// Gives a directory tree the user and group of `model`. Does nothing without the privilege to do
/// so.
fn chown_tree(path: &Path, model: &fs::Metadata) -> Result<(), StorageError> {
    let own = fs::symlink_metadata(path).map_err(StorageError::io("inspect", path))?;
    let is_given =
        copy_owner(path, model).map_err(StorageError::io("change the owner of", path))?;
    if is_given && own.is_dir() {
        list(path)?.iter().try_for_each(|inner| chown_tree(inner, model))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let name = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().into_owned();
        let mut names: Vec<String> = list(folder).unwrap().iter().map(name).collect();
        names.sort();
        names
    }

    #[test]
    fn a_new_data_dir_appears_atomically_at_a_new_path_and_in_an_empty_directory() {
        let parent = tempfile::tempdir().unwrap();
        let missing = parent.path().join("a/b");
        let empty = parent.path().join("mounted");
        fs::create_dir_all(empty.join("lost+found")).unwrap();
        for target in [&missing, &empty] {
            let new = NewDataDir::begin(target, None).unwrap();
            fs::write(new.state().join("data"), "x").unwrap();
            assert!(!target.join(FORMAT).exists());
            new.finish(b"me").unwrap();
            let dir = DataDir::open(target, None).unwrap();
            assert_eq!(dir.identity(), Some(&b"me"[..]));
            assert!(dir.state().join("data").exists());
        }
        assert_eq!(names(parent.path()), ["a", "mounted"]);
        assert_eq!(names(&empty), ["format", "lock", "lost+found", "member"]);
    }

    #[test]
    fn an_unfinished_data_dir_leaves_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let missing = parent.path().join("a/b");
        let empty = parent.path().join("mounted");
        let new_log = parent.path().join("new");
        let log = parent.path().join("log");
        for folder in [&empty, &log] {
            fs::create_dir_all(folder).unwrap();
        }
        for (target, wal) in [(&missing, None), (&empty, Some(&log)), (&missing, Some(&new_log))] {
            let new = NewDataDir::begin(target, wal.map(PathBuf::as_path)).unwrap();
            fs::write(new.wal().join("0-0.wal"), "x").unwrap();
            drop(new);
            assert_eq!(names(parent.path()), ["log", "mounted"]);
            assert!(names(&empty).is_empty() && names(&log).is_empty());
        }
    }

    #[test]
    fn a_killed_run_is_cleaned_up_and_a_live_one_is_refused() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("d");
        let running = NewDataDir::begin(&target, None).unwrap();
        let second = NewDataDir::begin(&target, None).err().unwrap();
        assert!(matches!(second, StorageError::Locked { .. }), "{second}");
        let left = running.staging.clone();
        drop(running);
        fs::create_dir_all(left.join(MEMBER)).unwrap();
        NewDataDir::begin(&target, None).unwrap().finish(b"me").unwrap();
        assert_eq!(names(parent.path()), ["d"]);
    }

    #[test]
    fn folders_that_hold_something_are_refused_and_kept() {
        let parent = tempfile::tempdir().unwrap();
        let full = parent.path().join("full");
        let free = parent.path().join("free");
        fs::create_dir_all(full.join("x")).unwrap();
        for (target, wal, flag) in [(&full, None, "data-dir"), (&free, Some(&*full), "wal-dir")] {
            let refused = NewDataDir::begin(target, wal).err().unwrap().to_string();
            let expected = format!("{flag} {full:?} not empty or could not be read");
            assert_eq!(refused, expected);
        }
        assert_eq!(names(parent.path()), ["full"]);
    }
}
