//! `recovering/` in a data directory, where `etcd recover` builds the store that replaces the present one.
//!
//! The present store decides which of the two counts: it does until its history file names the new one
//! as its successor. From then on it does not start, and the next run completes the exchange.

use std::fs;
use std::path::{Path, PathBuf};

use super::layout::Layout;
use super::owner::{PresentStore, as_owner_of, pinned, pinned_target};
use super::restored_log::awaits_move;
use super::set_aside::{copy_defaults_3_3, lock_if_used, move_store, set_aside_as, unused_number};
use super::{Lock, MEMBER, RECOVERING, StorageError, claim, create_private, inspect};
use crate::file_ops::{create_durably, remove, rename};
use crate::format;
use crate::history_file::HistoryFile;
use crate::new_data_dir::STAGING;
use etcd_base::failpoint::{self, Point};
use etcd_base::files::{self, AsOwner, Reading};
use etcd_lifecycle::HistoryRecord;
use etcd_lifecycle::history::{History, HistoryId};

/// Empty until a store is built, and then its history and its source.
const REQUEST: &str = "request";

/// Locked for one run. Unless an exchange is unfinished, it is removed when dropped.
pub struct RecoveryDir {
    root: PathBuf,
    wal_dir: Option<PathBuf>,
    /// The directories that this run has created, innermost first.
    made: Vec<PathBuf>,
    is_dry_run: bool,
    _lock: Lock,
}

impl RecoveryDir {
    pub fn claim(root: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        Self::open(pinned_target(root, None).0, wal_dir, false)
    }

    /// Like [`Self::claim`], but changes no owner, and keeps what an interrupted run has recorded.
    pub fn for_dry_run(root: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        Self::open(root, wal_dir, true)
    }

    fn open(root: &Path, wal_dir: Option<&Path>, is_dry_run: bool) -> Result<Self, StorageError> {
        let (root, wal_dir) = pinned(root, wal_dir);
        let _owner = as_owner(root, wal_dir, !is_dry_run && Self::is_unfinished(root))?;
        let dir = Self {
            root: root.to_owned(),
            wal_dir: wal_dir.map(Path::to_owned),
            made: root.ancestors().take_while(|dir| !dir.exists()).map(Path::to_owned).collect(),
            is_dry_run,
            _lock: claim(&root.join(RECOVERING), "data-dir")?,
        };
        dir.clear()?;
        create_private(&dir.scratch())?;
        Ok(dir)
    }

    /// What must be held while anything is written here.
    pub fn as_owner(&self) -> Result<Option<AsOwner>, StorageError> {
        let moves_store = !self.is_dry_run && Self::is_unfinished(&self.root);
        as_owner(&self.root, self.wal_dir.as_deref(), moves_store)
    }

    /// A directory whose contents no later run needs.
    pub fn scratch(&self) -> PathBuf {
        self.root.join(RECOVERING).join("scratch")
    }

    fn staged(&self) -> PathBuf {
        self.root.join(RECOVERING).join("store")
    }

    fn request(&self) -> PathBuf {
        self.root.join(RECOVERING).join(REQUEST)
    }

    /// Whether the new store counts, and has not been moved yet.
    fn is_exchanging(&self) -> bool {
        history_in(&self.staged()).is_some_and(|new| {
            let present = HistoryFile::of(&self.root).verified().ok().flatten();
            !self.root.join(MEMBER).exists()
                || present.is_some_and(|it| it.replaced_by == Some(new))
        })
    }

    /// The data directory and the WAL directory of the store that counts.
    pub fn store(&self) -> (PathBuf, Option<&Path>) {
        if self.is_exchanging() {
            return (self.staged(), None);
        }
        // The first start moves the WAL of a new store to `--wal-dir`.
        let wal_dir = self.wal_dir.as_deref();
        (self.root.clone(), wal_dir.filter(|wal| !awaits_move(&Layout::new(&self.root, Some(wal)))))
    }

    /// Whether an interrupted run has made the store that counts from the same `source`.
    pub fn is_repeated(&self, source: &str) -> bool {
        let wanted = history_in(&self.store().0).map(|history| format!("{history} {source}"));
        wanted.is_some() && files::read_to_string(self.request()).ok() == wanted
    }

    /// Whether a confirmed recovery of the data directory `root` has not ended.
    pub fn is_unfinished(root: &Path) -> bool {
        root.join(RECOVERING).join(REQUEST).exists()
    }

    /// Notes that the recovery is confirmed, in case that it is killed.
    pub fn begin(&self) -> Result<(), StorageError> {
        let _owner = as_owner(&self.root, self.wal_dir.as_deref(), true)?;
        if self.request().exists() {
            Ok(())
        } else {
            format::write_atomically(&self.request(), b"")
        }
    }

    /// Fails while a member runs on the data directory.
    pub fn check_is_stopped(&self) -> Result<(), StorageError> {
        lock_if_used(&self.root).map(drop)
    }

    /// Keeps a server from beginning an empty store, until [`Self::exchange`] ends.
    pub fn forbid_empty_start(&self) -> Result<(), StorageError> {
        let _owner = self.as_owner()?;
        create_durably(&self.root.join(STAGING))
    }

    /// Replaces the present store by the data directory `new`, which begins `history` with the data of
    /// `source`. Returns where the present one is kept.
    pub fn install(
        &self,
        new: &Path,
        history: HistoryId,
        source: &str,
    ) -> Result<Option<PathBuf>, StorageError> {
        let _owner = self.as_owner()?;
        self.exchange()?;
        let lock = lock_if_used(&self.root)?;
        copy_defaults_3_3(&self.root, new)?;
        rename(new, &self.staged())?;
        format::write_atomically(&self.request(), format!("{history} {source}").as_bytes())?;
        format::sync_dir(&self.root)?;
        failpoint::hit(Point::Exchange);
        if let Ok(Some(identity)) =
            inspect(&self.root, self.wal_dir.as_deref()).map(|it| Some(it.store()?.identity))
        {
            let file = HistoryFile::of(&self.root);
            let mut record =
                file.read()?.unwrap_or_else(|| HistoryRecord::new(identity, History::Unnamed));
            record.give_way_to(history);
            file.write(&record)?;
        }
        drop(lock);
        self.move_stores()
    }

    /// Completes the exchange of an interrupted run, if there is one.
    pub fn exchange(&self) -> Result<Option<PathBuf>, StorageError> {
        let _owner = self.as_owner()?;
        if self.is_exchanging() { self.move_stores() } else { Ok(None) }
    }

    fn move_stores(&self) -> Result<Option<PathBuf>, StorageError> {
        failpoint::hit(Point::Exchange);
        self.forbid_empty_start()?;
        let layout = Layout::new(&self.root, self.wal_dir.as_deref());
        let file = self.staged().join("set-aside-as");
        let number = files::read_to_string(&file).ok().and_then(|text| text.parse().ok());
        let number = number.unwrap_or_else(|| unused_number(&layout));
        format::write_atomically(&file, number.to_string().as_bytes())?;
        let kept = set_aside_as(&layout, number)?;
        failpoint::hit(Point::Exchange);
        move_store(&self.staged(), &self.root)?;
        failpoint::hit(Point::Exchange);
        remove(&self.root.join(STAGING))?;
        Ok(kept.as_deref().map(files::unpinned))
    }

    /// Ends a recovery, so that the next run is a new one.
    pub fn finish(&self) -> Result<(), StorageError> {
        let _owner = as_owner(&self.root, self.wal_dir.as_deref(), false)?;
        remove(&self.root.join(STAGING))?;
        remove(&self.root.join(RECOVERING))
    }

    fn clear(&self) -> Result<(), StorageError> {
        if !self.is_dry_run && !self.is_exchanging() {
            remove(&self.staged())?;
        }
        remove(&self.scratch())
    }
}

impl Drop for RecoveryDir {
    fn drop(&mut self) {
        // The next run removes what stays.
        let Ok(_owner) = self.as_owner() else { return };
        let _ = self.clear();
        let keeps_request =
            files::read(self.request()).is_ok_and(|request| self.is_dry_run || !request.is_empty());
        if !keeps_request && !self.is_exchanging() {
            let _ = remove(&self.root.join(RECOVERING));
        }
        for dir in &self.made {
            let _ = fs::remove_dir(dir);
        }
    }
}

/// Only a run that moves the store changes its owner.
fn as_owner(
    root: &Path,
    wal_dir: Option<&Path>,
    moves_store: bool,
) -> Result<Option<AsOwner>, StorageError> {
    let present = if moves_store { PresentStore::Changed } else { PresentStore::Untouched };
    as_owner_of(root, wal_dir, Reading::All, present)
}

fn history_in(data_dir: &Path) -> Option<HistoryId> {
    HistoryFile::of(data_dir).verified().ok()??.lineage.history.id()
}
