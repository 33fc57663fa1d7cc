//! The numbered directories of the state database. One is current; a replacement is built beside
//! it.
//!
//! The file `CURRENT` names the current one and is replaced atomically, so a crash leaves either
//! the old or the new database. Index checkpoints carry the same number, so that a checkpoint is
//! never used with another database.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tracing::warn;

use super::datadir::{create_private, list};
use super::disk_space;
use super::error::StorageError;
use super::fjall_workarounds::foreign::{self, is_number};
use super::format;
use etcd_base::files;

pub(super) const CURRENT: &str = "CURRENT";
/// Exists while a database beside the current one may be encrypted with another key, or in
/// plaintext.
const CHANGING_KEY: &str = "changing-key";
const CHECKPOINT: &str = "checkpoint";
/// Marks a data directory that a tool has made and no server has opened. It is named like a stale
/// checkpoint so that a start of an earlier release removes it too.
pub(super) const UNSTARTED: &str = "checkpoint-unstarted";

/// The numbered state database directories in a locked data directory. Clones share them.
#[derive(Clone, Debug)]
pub struct Generations {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    states: PathBuf,
    indexes: PathBuf,
    numbers: Mutex<Numbers>,
}

#[derive(Debug)]
struct Numbers {
    valid: u64,
    /// The highest state directory number handed out. Numbers are never reused, so concurrent
    /// replacements of the database cannot collide.
    newest: u64,
}

impl Generations {
    /// Finds the current state directory in `states`, and removes all others and their checkpoints
    /// in `indexes`. If `CURRENT` is missing, creates directory number 1 unless `must_exist`.
    pub(super) fn open(
        states: &Path,
        indexes: &Path,
        must_exist: bool,
    ) -> Result<Self, StorageError> {
        let valid = valid(&states.join(CURRENT), must_exist)?;
        for other in others(states, valid)? {
            foreign::rescue(&other)?;
            fs::remove_dir_all(&other).map_err(StorageError::io("remove", &other))?;
        }
        let marker = states.join(CHANGING_KEY);
        if marker.exists() {
            // The removal of the other databases must be durable first.
            format::sync_dir(states)?;
            fs::remove_file(&marker).map_err(StorageError::io("remove", &marker))?;
        }
        let kept = checkpoint(valid);
        for entry in list(indexes)? {
            let name = entry.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let increment = name.strip_prefix(&kept).and_then(|rest| rest.strip_prefix('.'));
            let is_kept = name == kept || increment.is_some_and(|n| n.parse::<u64>().is_ok());
            if is_checkpoint(name) && !is_kept && !entry.is_dir() {
                fs::remove_file(&entry).map_err(StorageError::io("remove", &entry))?;
            }
        }
        create_private(&states.join(valid.to_string()))?;
        let inner = Inner {
            states: states.to_path_buf(),
            indexes: indexes.to_path_buf(),
            numbers: Mutex::new(Numbers { valid, newest: valid }),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The directory of the current state database.
    pub fn state(&self) -> PathBuf {
        self.folder(self.inner.numbers.lock().valid)
    }

    /// The path of the current state database's index checkpoint.
    pub fn checkpoint(&self) -> PathBuf {
        self.inner.indexes.join(checkpoint(self.inner.numbers.lock().valid))
    }

    /// Creates an empty directory in which to build a replacement database.
    pub fn begin(&self) -> Result<Fresh, StorageError> {
        let mut numbers = self.inner.numbers.lock();
        numbers.newest += 1;
        let number = numbers.newest;
        drop(numbers);
        let folder = Folder { generations: self.clone(), number, kept: AtomicBool::new(false) };
        let fresh = Fresh { folder: Arc::new(folder) };
        create_private(&fresh.path())?;
        Ok(fresh)
    }

    /// Like [`Self::begin`], for a database encrypted with another key; see
    /// [`has_copy_under_other_key`].
    pub(super) fn begin_key_change(&self) -> Result<Fresh, StorageError> {
        let marker = self.inner.states.join(CHANGING_KEY);
        files::create_private(&marker, b"").map_err(StorageError::io("create", &marker))?;
        self.begin()
    }

    fn folder(&self, number: u64) -> PathBuf {
        self.inner.states.join(number.to_string())
    }

    fn make_valid(&self, number: u64) -> Result<(), StorageError> {
        let mut numbers = self.inner.numbers.lock();
        // The new directory's name must be durable before `CURRENT` refers to it.
        format::sync_dir(&self.inner.states)?;
        let current = self.inner.states.join(CURRENT);
        // Raft has already accepted this snapshot, so wait out a full disk instead of failing.
        while let Err(error) = format::write_atomically(&current, current_text(number).as_bytes()) {
            if !error.is_no_space() {
                return Err(error);
            }
            std::thread::park_timeout(disk_space::STEP);
        }
        numbers.valid = number;
        Ok(())
    }
}

/// The directory of a replacement database. Unless it is made current, it is removed when the last
/// clone is dropped, or at the next start after a crash.
#[derive(Clone, Debug)]
pub struct Fresh {
    folder: Arc<Folder>,
}

#[derive(Debug)]
struct Folder {
    generations: Generations,
    number: u64,
    kept: AtomicBool,
}

impl Fresh {
    pub fn path(&self) -> PathBuf {
        self.folder.path()
    }

    /// The path that the key index checkpoint of this replacement state database will have.
    pub fn checkpoint(&self) -> PathBuf {
        let Folder { generations, number, .. } = &*self.folder;
        generations.inner.indexes.join(checkpoint(*number))
    }

    /// Atomically and durably makes this database the current one; its contents must be durable
    /// already. The previous one may still be in use, and is removed at the next start at the
    /// latest.
    ///
    /// After an error it is unknown which database is current, and the process must stop.
    pub fn make_valid(self) -> Result<(), StorageError> {
        // Even if the write fails, `CURRENT` may now name this directory, so it must not be
        // removed.
        self.folder.kept.store(true, Ordering::Release);
        self.folder.generations.make_valid(self.folder.number)
    }
}

impl Folder {
    fn path(&self) -> PathBuf {
        self.generations.folder(self.number)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.kept.load(Ordering::Acquire) {
            return;
        }
        let path = self.path();
        if let Err(error) = fs::remove_dir_all(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(dir = %path.display(), %error, "cannot remove an unfinished state database");
        }
    }
}

fn checkpoint(number: u64) -> String {
    format!("{CHECKPOINT}-{number}")
}

/// Whether `name` is that of an index checkpoint or an increment of any database, finished or not.
fn is_checkpoint(name: &str) -> bool {
    let numbers = name.strip_suffix(".tmp").unwrap_or(name).strip_prefix(CHECKPOINT);
    numbers.is_some_and(|numbers| {
        numbers.is_empty()
            || numbers.strip_prefix('-').is_some_and(|it| it.split('.').all(is_number))
    })
}

/// The state directories in `states` other than that with the number `valid`.
fn others(states: &Path, valid: u64) -> Result<Vec<PathBuf>, StorageError> {
    let is_other = |name: &str| is_number(name) && name != valid.to_string();
    let mut entries = list(states)?;
    entries.retain(|entry| {
        entry.file_name().and_then(|name| name.to_str()).is_some_and(is_other) && entry.is_dir()
    });
    Ok(entries)
}

/// Whether a change of key has begun a second database in `states`, which the header may not name.
pub(super) fn has_copy_under_other_key(states: &Path) -> Result<bool, StorageError> {
    Ok(states.join(CHANGING_KEY).exists() && !others(states, valid_number(states)?)?.is_empty())
}

/// The directory of the current state database in `states`, found without changing anything.
pub(super) fn valid_state(states: &Path) -> Result<PathBuf, StorageError> {
    Ok(states.join(valid_number(states)?.to_string()))
}

/// The number of the current state database in `states`, found without changing anything.
pub(super) fn valid_number(states: &Path) -> Result<u64, StorageError> {
    valid(&states.join(CURRENT), true)
}

fn valid(current: &Path, must_exist: bool) -> Result<u64, StorageError> {
    match files::read(current) {
        // A flipped bit can make the contents invalid UTF-8.
        Ok(bytes) => {
            read_current(&String::from_utf8_lossy(&bytes)).ok_or_else(|| StorageError::Damaged {
                path: current.to_path_buf(),
                why: "the file should contain the number of the current state database and a \
                     checksum, but its contents are invalid"
                    .to_owned(),
            })
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound && !must_exist => {
            format::write_atomically(current, current_text(1).as_bytes())?;
            Ok(1)
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            let why = "this file, which names the current state database, is missing".to_owned();
            Err(StorageError::Damaged { path: current.to_path_buf(), why })
        }
        Err(e) => Err(StorageError::io("read", current)(e)),
    }
}

/// The text of `CURRENT`: a state directory's number, with a checksum as all others get deleted.
pub(super) fn current_text(number: u64) -> String {
    let number = number.to_string();
    format!("{number} {:08x}\n", crc32c::crc32c(number.as_bytes()))
}

pub(super) fn read_current(text: &str) -> Option<u64> {
    let number = text.split_once(' ')?.0.parse().ok()?;
    (text == current_text(number)).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::datadir::DataDir;

    fn started(root: &Path) -> DataDir {
        let mut dir = DataDir::open(root, None).unwrap();
        dir.mark_started(b"me").unwrap();
        dir
    }

    fn contents(dir: &DataDir) -> String {
        fs::read_to_string(dir.state().join("data")).unwrap()
    }

    #[test]
    fn a_replacement_takes_over_as_a_whole() {
        let root = tempfile::tempdir().unwrap();
        let dir = started(root.path());
        fs::write(dir.state().join("data"), "old").unwrap();
        let old = dir.state();
        let fresh = dir.generations().begin().unwrap();
        fs::write(fresh.path().join("data"), "new").unwrap();
        assert_eq!(contents(&dir), "old");
        let checkpoint = fresh.checkpoint();
        fresh.make_valid().unwrap();
        assert_eq!((contents(&dir).as_str(), dir.generations().checkpoint()), ("new", checkpoint));
        assert!(old.exists(), "it may still be in use");
        drop(dir);
        let dir = DataDir::open(root.path(), None).unwrap();
        assert_eq!(contents(&dir), "new");
        assert!(!old.exists());
    }

    #[test]
    fn what_was_not_made_valid_is_gone() {
        let root = tempfile::tempdir().unwrap();
        let dir = started(root.path());
        fs::write(dir.state().join("data"), "old").unwrap();
        let generations = dir.generations();
        let one = generations.begin().unwrap();
        let other = generations.begin().unwrap();
        let dropped = one.path();
        let crashed = other.path();
        assert_ne!(dropped, crashed, "two that are built at once");
        fs::write(dropped.join("data"), "new").unwrap();
        drop(one);
        assert!(!dropped.exists());
        // Leave the unfinished state directory behind, as a crash would.
        std::mem::forget(other);
        fs::write(crashed.join("data"), "new").unwrap();
        drop(dir);
        let dir = DataDir::open(root.path(), None).unwrap();
        assert_eq!(contents(&dir), "old");
        assert!(!crashed.exists());
    }

    #[test]
    fn a_pointer_that_is_no_text_any_more_is_named_as_damaged() {
        let root = tempfile::tempdir().unwrap();
        drop(started(root.path()));
        let current = root.path().join("member/state/CURRENT");
        let mut bytes = fs::read(&current).unwrap();
        bytes[0] ^= 0x80;
        fs::write(&current, bytes).unwrap();
        let error = DataDir::open(root.path(), None).unwrap_err();
        assert!(
            matches!(&error, StorageError::Damaged { path, .. } if *path == current),
            "{error}"
        );
    }

    #[test]
    fn checkpoints_of_other_states_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let dir = started(root.path());
        let own = dir.generations().checkpoint();
        let folder = dir.checkpoint();
        assert_eq!(own, folder.join("checkpoint-1"));
        let others = ["", "-2", "-12", "-2.1", "-1.tmp", "-1.1.tmp"];
        let others = others.map(|end| folder.join(format!("checkpoint{end}")));
        let increment = folder.join("checkpoint-1.1");
        for path in others.iter().chain([&own, &increment]) {
            fs::write(path, "x").unwrap();
        }
        drop(dir);
        drop(DataDir::open(root.path(), None).unwrap());
        assert!(own.exists() && increment.exists());
        assert!(others.iter().all(|path| !path.exists()));
    }
}
