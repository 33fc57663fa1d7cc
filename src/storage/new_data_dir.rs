//! A data directory that a tool fills before any member uses it. It appears as a whole or not at all.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};

use super::datadir::{
    self, DataDir, FORMAT, LOCK, Layout, MEMBER, OWN, PROXY, is_same, is_within, list, resolve,
};
use super::error::StorageError;
use super::format;

/// The name under which it is built, inside its directory if there is one already, else beside it.
const BUILT: &str = ".unfinished";
/// The name that a file without one has for a moment.
const SCRATCH: &str = "scratch";
/// A file in a folder for the log outside of the directory, as long as that is filled. After a power cut it tells that
/// the log there belongs to no member.
const MARK: &str = "unfinished.tmp";

/// A data directory that is being filled. Dropped before [`Self::finish`], it leaves nothing behind.
pub struct NewDataDir {
    /// Locked as long as it is filled.
    dir: Option<DataDir>,
    target: PathBuf,
    built: PathBuf,
    /// A folder outside of it for the log, and whether that was there before.
    wal: Option<(PathBuf, bool)>,
    /// The lock of a directory that was there before, so that no member begins in it meanwhile.
    held: Option<datadir::Lock>,
    /// Files and folders made on the way to it, outermost first.
    made: Vec<PathBuf>,
    /// Its `member/` is in the directory.
    is_moved: bool,
    is_finished: bool,
}

impl NewDataDir {
    /// Begins to fill `target`, with the log in `wal` if that is given. Each is missing, or a folder without a member,
    /// which may be a mount point.
    ///
    /// # Errors
    /// One of them holds something, or cannot be written.
    pub fn begin(target: &Path, wal: Option<&Path>) -> Result<Self, StorageError> {
        Layout::new(target, wal).check_wal_dir()?;
        // A log inside `member/` is built and moved with it.
        let in_member = |wal: &Path| {
            Some(resolve(wal).strip_prefix(resolve(&target.join(MEMBER))).ok()?.to_owned())
        };
        let inner_wal = wal.and_then(in_member);
        let wal = wal.filter(|_| inner_wal.is_none());
        let wal_inside = wal.filter(|wal| is_within(wal, target));
        let in_place = target.exists() || wal_inside.is_some();
        let beside = || {
            let mut name = target.file_name().unwrap_or_default().to_owned();
            name.push(BUILT);
            target.with_file_name(name)
        };
        let built = if in_place { target.join(BUILT) } else { beside() };
        if built.exists() {
            clear_rest(&built, target, wal)?;
        }
        check_is_vacant(target, wal)?;
        let missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let above = wal_inside.unwrap_or(target).ancestors().skip(1).take_while(missing);
        let mut made: Vec<PathBuf> = above.map(Path::to_path_buf).collect();
        made.reverse();
        let wal_existed = wal.map(|wal| (wal.to_path_buf(), wal.exists()));
        // A directory that is also the folder of the log is locked as that.
        let locks = in_place && !wal.is_some_and(|wal| is_same(wal, target));
        let lock = target.join(LOCK);
        made.extend((locks && !lock.exists()).then_some(lock));
        let held = locks.then(|| datadir::claim(target, "data-dir")).transpose()?;
        let mut new = Self {
            dir: None,
            held,
            target: target.to_path_buf(),
            wal: wal_existed,
            built,
            made,
            is_moved: false,
            is_finished: false,
        };
        let inner_wal = inner_wal.map(|path| new.built.join(MEMBER).join(path));
        new.dir = Some(DataDir::open(&new.built, wal.or(inner_wal.as_deref()))?);
        if let Some(wal) = wal {
            let mark = wal.join(MARK);
            File::create(&mark).map_err(StorageError::io("create", &mark))?;
            format::sync_dir(wal)?;
        }
        Ok(new)
    }

    /// The folder of the state database.
    pub fn state(&self) -> PathBuf {
        self.dir.as_ref().map(DataDir::state).unwrap_or_default()
    }

    /// The folder of the log.
    pub fn wal(&self) -> PathBuf {
        self.dir.as_ref().map(DataDir::wal).unwrap_or_default()
    }

    /// The file in which the index is found quickly at the next start.
    pub fn checkpoint(&self) -> Option<PathBuf> {
        Some(self.dir.as_ref()?.generations().checkpoint())
    }

    /// A new file on its disk that has no name, and so is gone when it is closed.
    ///
    /// # Errors
    /// The file system refused.
    pub fn scratch(&self) -> Result<File, StorageError> {
        let path = self.built.join(SCRATCH);
        let mut options = File::options();
        let options = options.read(true).write(true).create_new(true).mode(0o600);
        let file = options.open(&path).map_err(StorageError::io("create", &path))?;
        fs::remove_file(&path).map_err(StorageError::io("remove", &path))?;
        Ok(file)
    }

    /// A free name for a folder on its disk, which must be gone before [`Self::finish`].
    pub fn scratch_folder(&self) -> PathBuf {
        self.built.join(SCRATCH).with_extension("d")
    }

    /// Makes it the data directory of a member, which `identity` names. What is in it must be durable and closed.
    ///
    /// # Errors
    /// The file system refused.
    pub fn finish(mut self, identity: &[u8]) -> Result<(), StorageError> {
        if let Some(mut dir) = self.dir.take() {
            dir.mark_started(identity)?;
            dir.confirm()?;
        }
        let exists = self.target.exists();
        let owner = fs::metadata(&self.target).ok().map(|there| (there.uid(), there.gid()));
        if let Some(owner) = owner {
            // Its user would not be able to read what root writes for it.
            give(&self.built, owner)?;
            for made in self.made.iter().filter(|made| is_within(made, &self.target)) {
                give(made, owner)?;
            }
            if let Some((wal, _)) = &self.wal {
                give(wal, owner)?;
            }
        }
        if exists {
            // The first step makes the member. Earlier releases need the second, too.
            for name in [MEMBER, FORMAT] {
                rename(&self.built.join(name), &self.target.join(name))?;
                self.is_moved = true;
                format::sync_dir(&self.target)?;
            }
            self.is_finished = true;
            fs::remove_dir_all(&self.built).map_err(StorageError::io("remove", &self.built))?;
        } else {
            rename(&self.built, &self.target)?;
            self.is_finished = true;
            let above = self.target.parent().filter(|above| !above.as_os_str().is_empty());
            format::sync_dir(above.unwrap_or(Path::new(".")))?;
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
        // Nothing more can be done about what cannot be removed: the error on its way says what is wrong.
        let _ = fs::remove_dir_all(&self.built);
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

/// Refuses folders that hold something. What a member keeps beside `member/` is in nobody's way, nor is the folder of the log.
fn check_is_vacant(target: &Path, wal: Option<&Path>) -> Result<(), StorageError> {
    let is_harmless = |path: &PathBuf| {
        if path.ends_with(FORMAT) {
            return format::read(path).is_ok();
        }
        let is_own = OWN.iter().any(|name| path.ends_with(name));
        let leads_to_wal = wal.is_some_and(|wal| is_within(wal, path));
        let holds_data = path.ends_with(MEMBER) || path.ends_with(PROXY);
        !holds_data && (is_own || leads_to_wal || datadir::is_ignored(path))
    };
    if !list(target).is_ok_and(|paths| paths.iter().all(is_harmless)) {
        return Err(StorageError::NotEmpty { flag: "data-dir", dir: target.to_path_buf() });
    }
    match wal {
        Some(wal) if !is_same(wal, target) && !datadir::is_empty(wal).unwrap_or(false) => {
            Err(StorageError::NotEmpty { flag: "wal-dir", dir: wal.to_path_buf() })
        }
        _ => Ok(()),
    }
}

/// Removes what a run has left that was killed. A lock in it says whether it is still at work.
fn clear_rest(built: &Path, target: &Path, wal: Option<&Path>) -> Result<(), StorageError> {
    let _idle = datadir::claim(built, "data-dir")?;
    let (header, moved) = (built.join(FORMAT), target.join(MEMBER));
    let has_member =
        moved.join(FORMAT).exists() || (moved.exists() && target.join(FORMAT).exists());
    if !has_member {
        // An earlier release, killed between moving `member/` and its header.
        let is_complete = format::read(&header)?.is_some_and(|header| header.identity().is_some());
        if is_complete && !built.join(MEMBER).exists() && moved.exists() {
            fs::remove_dir_all(&moved).map_err(StorageError::io("remove", &moved))?;
        }
        if let Some(wal) = wal.filter(|wal| wal.join(MARK).exists()) {
            let _idle = datadir::claim(wal, "wal-dir")?;
            datadir::clear_log(wal)?;
            format::sync_dir(wal)?;
            fs::remove_file(wal.join(MARK)).map_err(StorageError::io("remove", &wal.join(MARK)))?;
        }
    }
    // The header first: what is left of the rest must not look complete.
    let _absent = fs::remove_file(&header);
    fs::remove_dir_all(built).map_err(StorageError::io("remove", built))
}

fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    fs::rename(from, to).map_err(StorageError::io("rename to", to))
}

/// Gives a folder with its contents to whom the directory belongs that it becomes a part of; only root can.
fn give(path: &Path, (user, group): (u32, u32)) -> Result<(), StorageError> {
    let own = fs::symlink_metadata(path).map_err(StorageError::io("inspect", path))?;
    if (own.uid(), own.gid()) != (user, group) {
        match lchown(path, Some(user), Some(group)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(()),
            given => given.map_err(StorageError::io("change the owner of", path))?,
        }
    }
    if own.is_dir() {
        list(path)?.iter().try_for_each(|inner| give(inner, (user, group)))?;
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
    fn it_appears_as_a_whole_where_nothing_was_and_in_an_empty_folder() {
        let parent = tempfile::tempdir().unwrap();
        let (missing, empty) = (parent.path().join("a/b"), parent.path().join("mounted"));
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
    fn what_is_not_finished_leaves_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let (missing, empty) = (parent.path().join("a/b"), parent.path().join("mounted"));
        let (new_log, log) = (parent.path().join("new"), parent.path().join("log"));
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
    fn what_a_killed_run_left_is_in_nobodys_way_and_a_running_one_is() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("d");
        let running = NewDataDir::begin(&target, None).unwrap();
        let second = NewDataDir::begin(&target, None).err().unwrap();
        assert!(matches!(second, StorageError::Locked { .. }), "{second}");
        let left = running.built.clone();
        drop(running);
        fs::create_dir_all(left.join(MEMBER)).unwrap();
        NewDataDir::begin(&target, None).unwrap().finish(b"me").unwrap();
        assert_eq!(names(parent.path()), ["d"]);
    }

    #[test]
    fn folders_that_hold_something_are_refused_and_kept() {
        let parent = tempfile::tempdir().unwrap();
        let (full, free) = (parent.path().join("full"), parent.path().join("free"));
        fs::create_dir_all(full.join("x")).unwrap();
        for (target, wal, flag) in [(&full, None, "data-dir"), (&free, Some(&*full), "wal-dir")] {
            let refused = NewDataDir::begin(target, wal).err().unwrap().to_string();
            let expected = format!("{flag} {full:?} not empty or could not be read");
            assert_eq!(refused, expected);
        }
        assert_eq!(names(parent.path()), ["full"]);
    }
}
