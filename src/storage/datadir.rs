//! The data directory: who may use it, what it is, and where things lie in it.
//!
//! ```text
//! <data-dir>/lock               held while a process uses the directory
//! <data-dir>/format             a copy of member/format, for earlier releases
//! <data-dir>/member/            the whole member; a directory without it is empty
//! <data-dir>/member/format      format version, identity and store ID
//! <data-dir>/member/wal/        Raft log segments, unless a separate folder is given; STORE names their store
//! <data-dir>/member/state/N/    state database; CURRENT names the valid N
//! <data-dir>/member/index/      checkpoints of the key index, checkpoint-N of state N; may be deleted
//!                               at any time
//! <data-dir>/revocations/       revocation lists that other members passed on
//! <data-dir>/proxy/cluster      where the members are that a proxy serves for; there is no member then
//! ```

mod first_start;
mod headers;
mod layout;
mod log_owner;
mod read_only;

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf, absolute};

use rustix::fs::{FlockOperation, flock};
use rustix::io::retry_on_intr;
use tracing::warn;

use super::error::StorageError;
use super::format::{self, Header, Phase};
use super::generations::Generations;
use super::wal;
pub use super::wal::segments;
use crate::failpoint::{self, Point};
pub(super) use first_start::discard as discard_first_start;
pub(super) use headers::find as find_member;
pub(super) use layout::{Layout, resolve};
pub(crate) use layout::{is_same, is_within};
use log_owner::{STORE, STORE_UNFINISHED};
pub use read_only::{StoppedMember, StoreFiles};

pub(super) const LOCK: &str = "lock";
pub(super) const FORMAT: &str = "format";
pub(super) const MEMBER: &str = "member";
pub(super) const PROXY: &str = "proxy";
/// Everything etcd makes in a data directory, and what a file system's own root comes with.
pub const OWN: [&str; 7] = [LOCK, FORMAT, MEMBER, PROXY, "revocations", "fixtures", "lost+found"];
/// What an empty folder may hold: files of ours that hold no data, and what a file system's own root comes with.
const IGNORED: [&str; 5] = [LOCK, STORE, STORE_UNFINISHED, "format.tmp", "lost+found"];
/// As in etcd, only the owner has access.
const MODE: u32 = 0o700;

/// A data directory, locked for this process until dropped.
#[derive(Debug)]
pub struct DataDir {
    layout: Layout,
    generations: Generations,
    header: Header,
    _locks: Vec<Lock>,
}

impl DataDir {
    /// Opens or creates the directory; the log lies in `wal_dir` if given. What an interrupted
    /// first start left behind is removed, and a store of an earlier release gets its header in `member/`.
    pub fn open(root: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        let layout = Layout::new(root, wal_dir);
        let (found, locks) = lock_and_find(&layout, wal_dir)?;
        let Some(mut header) = found else { return Self::begin(layout, locks) };
        header.store = Some(header.store.map_or_else(|| new_store_id(root), Ok)?);
        match headers::write(&layout, &header) {
            // The start waits for space later, and `confirm` makes up for this.
            Err(error) if error.is_no_space() => {}
            written => written?,
        }
        Self::with_folders(layout, header, locks)
    }

    /// Opens the directory of a member that has been started, and makes none. It writes no header: a tool may run as
    /// root, whose files the member could not read.
    ///
    /// # Errors
    /// There is none, or it is in use.
    pub fn open_existing(root: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        let layout = Layout::new(root, wal_dir);
        // Locking creates the directory.
        headers::find(&layout)?.ok_or_else(|| no_member(&layout))?;
        let (found, locks) = lock_and_find(&layout, wal_dir)?;
        let header = found.ok_or_else(|| no_member(&layout))?;
        Self::with_folders(layout, header, locks)
    }

    fn begin(layout: Layout, locks: Vec<Lock>) -> Result<Self, StorageError> {
        first_start::clear(&layout)?;
        create_private(&layout.member)?;
        create_private(&layout.wal)?;
        let (root, wal) = (resolve(&layout.root), resolve(&layout.wal));
        for folder in wal.ancestors().skip(1).take_while(|folder| folder.starts_with(&root)) {
            format::sync_dir(folder)?;
        }
        let header = Header { store: Some(new_store_id(&root)?), ..Phase::Starting.into() };
        headers::write(&layout, &header)?;
        failpoint::hit(Point::StartClaimed);
        let dir = Self::with_folders(layout, header, locks)?;
        failpoint::hit(Point::StartFolders);
        Ok(dir)
    }

    fn with_folders(
        layout: Layout,
        header: Header,
        locks: Vec<Lock>,
    ) -> Result<Self, StorageError> {
        let (states, indexes) = (layout.states(), layout.indexes());
        for folder in [&layout.member, &layout.wal, &states, &indexes] {
            create_private(folder)?;
        }
        let generations = Generations::open(&states, &indexes, header.identity().is_some())?;
        for folder in [&states, &layout.member, &layout.root] {
            format::sync_dir(folder)?;
        }
        Ok(Self { layout, generations, header, _locks: locks })
    }

    /// The directory itself.
    pub fn root(&self) -> &Path {
        &self.layout.root
    }

    /// The folder of the Raft log.
    pub fn wal(&self) -> PathBuf {
        self.layout.wal.clone()
    }

    /// The folder of the valid state database.
    pub fn state(&self) -> PathBuf {
        self.generations.state()
    }

    /// The folders of the state database, of which one is valid.
    pub fn generations(&self) -> Generations {
        self.generations.clone()
    }

    /// The folder for checkpoints of the key index.
    pub fn checkpoint(&self) -> PathBuf {
        self.layout.indexes()
    }

    /// What [`Self::mark_started`] was given, if the first start was ever completed.
    pub fn identity(&self) -> Option<&[u8]> {
        self.header.identity()
    }

    /// Records that the member exists from now on, as `identity`: from here on nothing in the
    /// directory is removed at open, and log and state must be there. At most 16 KiB.
    pub fn mark_started(&mut self, identity: &[u8]) -> Result<(), StorageError> {
        failpoint::hit(Point::StartUnmarked);
        self.header.phase = Phase::Started(identity.to_vec());
        self.header.confirmed = false;
        headers::write(&self.layout, &self.header)?;
        failpoint::hit(Point::StartMarked);
        Ok(())
    }

    /// Records that the identity is known to be right, so that no header beside `member/` overrules it.
    ///
    /// # Errors
    /// The file system refused.
    pub fn confirm(&mut self) -> Result<(), StorageError> {
        self.header.confirmed = true;
        headers::write(&self.layout, &self.header)
    }
}

/// Locks the directory and its log, and returns the header of its member, if it has one.
fn lock_and_find(
    layout: &Layout,
    wal_dir: Option<&Path>,
) -> Result<(Option<Header>, Vec<Lock>), StorageError> {
    layout.check_wal_dir()?;
    let mut locks = vec![claim(&layout.root, "data-dir")?];
    // Before the folder of the log gets a lock file: it may be the Go etcd's.
    let mut found = headers::find(layout)?;
    locks.extend(claim_wal(&layout.root, wal_dir)?);
    if let Some(header) = &mut found {
        header.store = log_owner::check(layout, header.store)?;
    }
    Ok((found, locks))
}

/// Locks the folder that `--wal-dir` names, unless that is the data directory, which is locked already.
fn claim_wal(root: &Path, wal_dir: Option<&Path>) -> Result<Option<Lock>, StorageError> {
    wal_dir.filter(|wal| !is_same(wal, root)).map(|wal| claim(wal, "wal-dir")).transpose()
}

fn new_store_id(root: &Path) -> Result<u64, StorageError> {
    let failed = StorageError::io("make a store ID for", root);
    getrandom::u64().map_err(|error| failed(io::Error::other(error.to_string())))
}

fn no_member(layout: &Layout) -> StorageError {
    StorageError::NoMember { dir: layout.root.clone(), header: layout.header() }
}

/// Makes a directory that a flag names, if it is missing, and locks it. If it cannot be written, the error
/// has its full path and the flag that names another.
pub(super) fn claim(directory: &Path, flag: &'static str) -> Result<Lock, StorageError> {
    let claimed = create_private(directory).and_then(|()| lock(&directory.join(LOCK)));
    claimed.map_err(|error| match error {
        StorageError::Io { what, path, source } => {
            let path = absolute(&path).unwrap_or(path);
            StorageError::Unwritable { what, path, flag, source }
        }
        other => other,
    })
}

/// A lock that ends with this value, not with the last copy of its file: a program that is being started
/// holds copies of all files for a moment.
#[derive(Debug)]
pub(super) struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // If it fails, closing the file ends the lock.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

fn lock(path: &Path) -> Result<Lock, StorageError> {
    let mut options = OpenOptions::new();
    let options = options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let file = options.open(path).map_err(StorageError::io("create", path))?;
    lock_file(file, path)
}

fn lock_file(file: File, path: &Path) -> Result<Lock, StorageError> {
    match retry_on_intr(|| flock(&file, FlockOperation::NonBlockingLockExclusive)) {
        Ok(()) => Ok(Lock(file)),
        Err(e) if e == rustix::io::Errno::WOULDBLOCK => {
            Err(StorageError::Locked { path: path.to_path_buf() })
        }
        Err(e) => Err(StorageError::io("lock", path)(e.into())),
    }
}

/// Creates a folder for the owner alone; warns about an existing one that is open to others.
pub(super) fn create_private(path: &Path) -> Result<(), StorageError> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(MODE);
    builder.create(path).map_err(StorageError::io("create", path))?;
    let mode = fs::metadata(path).map_err(StorageError::io("inspect", path))?.mode() & 0o777;
    if mode & !MODE != 0 {
        warn!(
            dir = %path.display(),
            permission = format!("{mode:o}"),
            recommended = format!("{MODE:o}"),
            "directory is accessible to other users"
        );
    }
    Ok(())
}

/// Whether a folder holds nothing worth keeping.
///
/// # Errors
/// If it cannot be read.
pub fn is_empty(folder: &Path) -> Result<bool, StorageError> {
    Ok(list(folder)?.iter().all(|path| is_ignored(path)))
}

/// Whether a file worth keeping is in a folder, at any depth.
pub(crate) fn holds_files(folder: &Path) -> Result<bool, StorageError> {
    for path in list(folder)?.iter().filter(|path| !is_ignored(path)) {
        if !path.is_dir() || holds_files(path)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a file is one that an empty folder may hold.
pub(crate) fn is_ignored(path: &Path) -> bool {
    IGNORED.iter().any(|name| path.ends_with(name))
}

/// Contents of a folder; empty if it does not exist.
pub(super) fn list(folder: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(e) => return Err(StorageError::io("list", folder)(e)),
    };
    let paths: io::Result<Vec<_>> = entries.map(|entry| Ok(entry?.path())).collect();
    paths.map_err(StorageError::io("list", folder))
}

/// Removes a log and the name of its store. The folder may have been chosen by hand, and by mistake, so that
/// nothing else in it is touched.
pub(super) fn clear_log(folder: &Path) -> Result<(), StorageError> {
    wal::remove(folder)?;
    for path in [STORE, STORE_UNFINISHED].map(|name| folder.join(name)) {
        if path.exists() {
            fs::remove_file(&path).map_err(StorageError::io("remove", &path))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
