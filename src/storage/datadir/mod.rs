//! The data directory: locking, layout and first start. `docs/internals/format.md` lists its files.

mod damaged;
mod first_start;
mod go_data_dir;
mod headers;
mod inspect;
mod key_change;
mod keys;
mod layout;
mod leftovers;
mod log_owner;
mod owner;
mod read_only;
mod recovery_dir;
mod restored_log;
mod reversion;
mod set_aside;

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf, absolute};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use rustix::io::{Errno, retry_on_intr};
use tracing::warn;

use super::encryption::{Cipher, DataKey, Keyring, MasterKeys};
use super::error::StorageError;
use super::format::{self, Header, Phase};
use super::generations::Generations;
use super::wal;
pub use super::wal::segments;
pub use damaged::{
    damaged_stores_set_aside, differing_stores_set_aside, foreign_stores_set_aside,
    verify_small_files,
};
use etcd_base::failpoint::{self, Point};
use etcd_base::files;
pub(super) use first_start::discard as discard_first_start;
pub use go_data_dir::{DEFAULTS_3_3, GoDataDir, Kept, V2_PENDING, check_is_exchangeable};
pub use inspect::{check_takes_a_store, contents, inspect, inspect_damaged, may_hold_data};
pub use key_change::KeyChangeError;
use keys::{Key, Keys};
pub(super) use layout::{Layout, resolve};
pub use layout::{is_same, is_within};
pub(super) use log_owner::has_log_owner;
use log_owner::{STORE, STORE_UNFINISHED};
pub use owner::{as_owner, pinned, pinned_target};
pub use read_only::{StoppedMember, StoreFiles};
pub use recovery_dir::RecoveryDir;
pub(super) use reversion::PENDING as REVERTING_SEGMENT;
pub use reversion::{Reversion, Reverted, Staging};
pub use set_aside::{
    change_key_of_set_aside, had_defaults_3_3, inherit_defaults_3_3, replace_store, set_aside,
    set_aside_under_other_keys,
};

pub(super) const LOCK: &str = "lock";
pub(super) const FORMAT: &str = "format";
pub(super) const MEMBER: &str = "member";
const REVOCATIONS: &str = "revocations";
pub(super) const PROXY: &str = "proxy";
const SET_ASIDE: &str = "set-aside";
const RECOVERING: &str = "recovering";
/// Where operators keep snapshots, if the data directory is `/var/lib/etcd` itself.
pub const BACKUPS: &str = "backups";
/// The sealed keys of an encrypted member's backups, unless they are beside its member file.
pub const BACKUP_KEYS: &str = "backup-keys";
/// Every name that etcd creates in a data directory, plus `lost+found`.
pub const OWN: [&str; 10] = [
    LOCK,
    FORMAT,
    MEMBER,
    PROXY,
    SET_ASIDE,
    RECOVERING,
    REVOCATIONS,
    BACKUP_KEYS,
    "fixtures",
    "lost+found",
];
/// Names that do not make a directory non-empty: our files without data in use, and `lost+found`.
const IGNORED: [&str; 8] =
    [LOCK, STORE, STORE_UNFINISHED, SET_ASIDE, RECOVERING, BACKUP_KEYS, "format.tmp", "lost+found"];
/// Mode of the data directory: as in etcd, only the owner has access.
const MODE: u32 = 0o700;
/// Interval between attempts to take a lock, as in bbolt.
const LOCK_RETRY: Duration = Duration::from_millis(50);

static LOCK_TIMEOUT: Mutex<Option<Duration>> = Mutex::new(Some(Duration::ZERO));
static LOCK_CANCEL: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// A data directory, locked for this process until dropped.
#[derive(Debug)]
pub struct DataDir {
    layout: Layout,
    generations: Generations,
    header: Header,
    keys: Keys,
    _locks: Vec<Lock>,
}

impl DataDir {
    /// As [`Self::open_with`], without master keys.
    pub fn open(root: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        Self::open_with(root, wal_dir, &MasterKeys::default())
    }

    /// Opens or creates the directory; the WAL is in `wal_dir` if given. Removes the remains of an
    /// interrupted first start, and adds `member/format` to a store of an earlier release.
    ///
    /// A new store is encrypted if there is a current master key. An existing one stays under its
    /// data key until [`Self::change_key`], and is not touched unless one of `masters` unwraps that.
    pub fn open_with(
        root: &Path,
        wal_dir: Option<&Path>,
        masters: &MasterKeys,
    ) -> Result<Self, StorageError> {
        let dir = Self::open_without_log(root, wal_dir, masters)?;
        dir.prepare_log()?;
        Ok(dir)
    }

    /// As [`Self::open_with`], but a new member has no `member/wal` until [`Self::prepare_log`].
    pub fn open_without_log(
        root: &Path,
        wal_dir: Option<&Path>,
        masters: &MasterKeys,
    ) -> Result<Self, StorageError> {
        let layout = Layout::new(root, wal_dir);
        let (found, locks) = lock_and_find(&layout, wal_dir)?;
        let Some(mut header) = found else {
            super::new_data_dir::refuse_unfinished(root)?;
            return Self::begin(layout, locks, masters);
        };
        restored_log::move_to_wal_dir(&layout, &header)?;
        header.store = log_owner::check(&layout, header.store)?;
        let stored = header.keyring.clone();
        let mut keys = Keys::for_start(&layout, &mut header.keyring, masters)?;
        header.store = Some(header.store.map_or_else(|| new_store_id(root), Ok)?);
        match headers::write(&layout, &header) {
            // Ignore a full disk: startup waits for space and writes the format header again later.
            Err(error) if error.is_no_space() => keys.is_unsaved = header.keyring != stored,
            written => written?,
        }
        restored_log::unmark(&layout)?;
        create_snap(&layout)?;
        Self::with_folders(layout, header, keys, locks)
    }

    /// Creates the WAL directory of a new member. Start scripts take `member/wal` to mean that the
    /// member belongs to a cluster, so a server calls this only once it has found its own.
    pub fn prepare_log(&self) -> Result<(), StorageError> {
        if self.identity().is_some() {
            return Ok(());
        }
        create_private(&self.layout.wal)?;
        format::sync_dir(&self.layout.member)?;
        log_owner::write(&self.layout, &self.header)
    }

    /// Opens the data directory of a member that has been started before. Writes no format header,
    /// because a tool may run as root and the member could not read root's files.
    pub fn open_existing_with(
        root: &Path,
        wal_dir: Option<&Path>,
        masters: &MasterKeys,
    ) -> Result<Self, StorageError> {
        let layout = Layout::new(root, wal_dir);
        // Check that a member exists before locking, because locking would create the directory.
        headers::find(&layout)?.ok_or_else(|| no_member(&layout))?;
        let (found, locks) = lock_and_find(&layout, wal_dir)?;
        let mut header = found.ok_or_else(|| no_member(&layout))?;
        header.store = log_owner::check(&layout, header.store)?;
        let current = Keys::for_tool(&layout, &header.keyring, masters)?;
        Self::with_folders(layout, header, Keys { current, ..Keys::default() }, locks)
    }

    fn begin(layout: Layout, locks: Vec<Lock>, masters: &MasterKeys) -> Result<Self, StorageError> {
        let current = Keys::generate(masters)?;
        first_start::clear(&layout)?;
        create_private(&layout.member)?;
        let root = resolve(&layout.root);
        let wal = resolve(&layout.wal);
        for folder in wal.ancestors().skip(1).take_while(|folder| folder.starts_with(&root)) {
            format::sync_dir(folder)?;
        }
        let store = Some(new_store_id(&root)?);
        let keyring = keyring_of(&current);
        let header = Header { store, keyring, ..Phase::Starting.into() };
        headers::write(&layout, &header)?;
        failpoint::hit(Point::StartClaimed);
        let dir = Self::with_folders(layout, header, Keys { current, ..Keys::default() }, locks)?;
        failpoint::hit(Point::StartFolders);
        Ok(dir)
    }

    fn with_folders(
        layout: Layout,
        header: Header,
        keys: Keys,
        locks: Vec<Lock>,
    ) -> Result<Self, StorageError> {
        let states = layout.states();
        let indexes = layout.indexes();
        let wal = layout.wal.exists().then_some(&layout.wal);
        for folder in [&layout.member, &states, &indexes].into_iter().chain(wal) {
            create_private(folder)?;
        }
        let generations = Generations::open(&states, &indexes, header.identity().is_some())?;
        for folder in [&states, &layout.member, &layout.root] {
            format::sync_dir(folder)?;
        }
        Ok(Self { layout, generations, header, keys, _locks: locks })
    }

    /// Refuses a copy that was unpacked over newer files. Call it before the WAL is opened, which
    /// would delete the copy's segments as purged ones.
    pub fn check_for_leftovers(&self) -> Result<(), StorageError> {
        leftovers::check(&self.layout)
    }

    /// What the WAL and the state database are encrypted with.
    pub fn cipher(&self) -> Option<Cipher> {
        keys::cipher(&self.keys.current).cloned()
    }

    /// The ID of the master key that wraps the data key; `None` for plaintext.
    pub fn master_key_id(&self) -> Option<&str> {
        self.keys.current.as_ref().map(|key| key.wrapped.master_id.as_str())
    }

    /// Puts a store that is still empty under the data key of `source`.
    pub(super) fn share_key_of(
        &mut self,
        source: &StoreFiles,
        masters: &MasterKeys,
    ) -> Result<(), StorageError> {
        self.keys.current = source.key(masters)?;
        self.header.keyring = keyring_of(&self.keys.current);
        headers::write(&self.layout, &self.header)
    }

    pub fn root(&self) -> &Path {
        &self.layout.root
    }

    pub fn wal(&self) -> PathBuf {
        self.layout.wal.clone()
    }

    /// The directory of the current state database.
    pub fn state(&self) -> PathBuf {
        self.generations.state()
    }

    /// The numbered state directories, of which one is current.
    pub fn generations(&self) -> Generations {
        self.generations.clone()
    }

    /// The directory for checkpoints of the key index.
    pub fn checkpoint(&self) -> PathBuf {
        self.layout.indexes()
    }

    /// The identity passed to [`Self::mark_started`]; `None` until a first start has completed.
    pub fn identity(&self) -> Option<&[u8]> {
        self.header.identity()
    }

    /// Records that the first start is complete, with the member's identity (at most 16 KiB). From
    /// then on opening never clears the directory, and requires the WAL and the state to exist.
    pub fn mark_started(&mut self, identity: &[u8]) -> Result<(), StorageError> {
        failpoint::hit(Point::StartUnmarked);
        self.header.phase = Phase::Started(identity.to_vec());
        self.header.confirmed = false;
        headers::write(&self.layout, &self.header)?;
        failpoint::hit(Point::StartMarked);
        create_snap(&self.layout)
    }

    /// Marks the member's identity as verified, so that the top-level `format` cannot override it.
    pub fn confirm(&mut self) -> Result<(), StorageError> {
        self.header.confirmed = true;
        headers::write(&self.layout, &self.header)?;
        create_snap(&self.layout)
    }
}

/// Creates the data directory. Fails if it is not writable, or another process holds it.
pub fn check_is_free(root: &Path, wal_dir: Option<&Path>) -> Result<(), StorageError> {
    Layout::new(root, wal_dir).check_wal_dir()?;
    claim(root, "data-dir").map(drop)
}

/// Removes the remains of a first start that has failed, so that a tool can fill the directory.
pub fn abandon(root: &Path, wal_dir: Option<&Path>) -> Result<(), StorageError> {
    let _lock = claim(root, "data-dir")?;
    first_start::discard(root, wal_dir)
}

/// Creates the empty `member/snap`, by which start scripts tell that a member has data. The header
/// must say `started`: until then, earlier releases take this directory for the Go etcd's.
fn create_snap(layout: &Layout) -> Result<(), StorageError> {
    let snap = layout.member.join("snap");
    if snap.symlink_metadata().is_ok() {
        return Ok(());
    }
    match create_private(&snap) {
        // The start waits for space, and tries again when it confirms the member.
        Err(error) if error.is_no_space() => Ok(()),
        created => created.and_then(|()| format::sync_dir(&layout.member)),
    }
}

/// Locks the data directory and the WAL directory, and returns the member's header, if there is
/// one.
fn lock_and_find(
    layout: &Layout,
    wal_dir: Option<&Path>,
) -> Result<(Option<Header>, Vec<Lock>), StorageError> {
    layout.check_wal_dir()?;
    let mut locks = vec![claim(&layout.root, "data-dir")?];
    // Check for a Go etcd's WAL before creating a lock file in the WAL directory.
    let found = headers::find(layout)?;
    locks.extend(claim_wal(&layout.root, wal_dir)?);
    Ok((found, locks))
}

/// Locks the directory that `--wal-dir` names, unless that is the data directory, which is locked
/// already.
fn claim_wal(root: &Path, wal_dir: Option<&Path>) -> Result<Option<Lock>, StorageError> {
    wal_dir.filter(|wal| !is_same(wal, root)).map(|wal| claim(wal, "wal-dir")).transpose()
}

fn keyring_of(key: &Key) -> Keyring {
    Keyring { key: key.as_ref().map(DataKey::stored), previous: None }
}

fn new_store_id(root: &Path) -> Result<u64, StorageError> {
    let failed = StorageError::io("create a store ID for", root);
    getrandom::u64().map_err(|error| failed(io::Error::other(error.to_string())))
}

fn no_member(layout: &Layout) -> StorageError {
    StorageError::NoMember { dir: layout.root.clone(), header: layout.header() }
}

/// Creates the directory named by `flag` if it is missing, and locks it. If it is not writable, the
/// error has the absolute path and the flag.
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

/// An `flock` that is released explicitly on drop. Closing the file is not enough: a child process
/// holds copies of all descriptors between `fork` and `exec`.
#[derive(Debug)]
pub(super) struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // If unlocking fails, closing the file releases the lock.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

/// Sets how long this process waits for a data directory that another process has locked; `None`
/// waits for ever. The default is not to wait.
pub fn set_lock_timeout(timeout: Option<Duration>) {
    *LOCK_TIMEOUT.lock() = timeout;
}

/// Makes this process stop waiting for locks once `flag` is set, as by a signal handler.
pub fn cancel_lock_waits_on(flag: &Arc<AtomicBool>) {
    LOCK_CANCEL.get_or_init(|| Arc::clone(flag));
}

/// Retries a non-blocking `flock` until it succeeds or the [lock timeout](set_lock_timeout) passes.
pub fn flock_with_timeout(file: &File, operation: FlockOperation) -> Result<(), Errno> {
    let start = Instant::now();
    let timeout = *LOCK_TIMEOUT.lock();
    let is_cancelled = || LOCK_CANCEL.get().is_some_and(|flag| flag.load(Ordering::Relaxed));
    let may_wait = || timeout.is_none_or(|timeout| start.elapsed() < timeout) && !is_cancelled();
    loop {
        match retry_on_intr(|| flock(file, operation)) {
            Err(Errno::WOULDBLOCK) if may_wait() => thread::park_timeout(LOCK_RETRY),
            result => return result,
        }
    }
}

fn lock(path: &Path) -> Result<Lock, StorageError> {
    let mut options = OpenOptions::new();
    let options = options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let file = options.open(path).or_else(|error| {
        // Root works as the directory's owner, and the file may be left from a server of root's.
        if files::is_roots_command() { files::open(path).map_err(|_| error) } else { Err(error) }
    });
    lock_file(file.map_err(StorageError::io("create", path))?, path)
}

fn lock_file(file: File, path: &Path) -> Result<Lock, StorageError> {
    match flock_with_timeout(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Lock(file)),
        Err(e) if e == Errno::WOULDBLOCK => Err(StorageError::Locked { path: path.to_path_buf() }),
        Err(e) => Err(StorageError::io("lock", path)(e.into())),
    }
}

/// Creates a directory with mode 0700; warns if an existing one is accessible to others.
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

/// The file for CRLs from other members, for the `side` "client" or "peer".
pub fn passed_crl_file(root: &Path, side: &str) -> PathBuf {
    root.join(REVOCATIONS).join(format!("{side}.crl"))
}

/// Whether a directory holds nothing but `IGNORED` names.
pub fn is_empty(folder: &Path) -> Result<bool, StorageError> {
    Ok(list(folder)?.iter().all(|path| is_ignored(path)))
}

/// Whether a directory holds a file other than the `IGNORED` ones and litter, at any depth.
pub fn holds_files(folder: &Path) -> Result<bool, StorageError> {
    for path in list(folder)?.iter().filter(|path| !is_ignored(path) && !is_litter(path)) {
        if !path.is_dir() || holds_files(path)? {
            return Ok(true);
        }
    }
    Ok(false)
}

pub fn is_ignored(path: &Path) -> bool {
    IGNORED.iter().any(|name| path.ends_with(name))
}

/// Whether a file system or a file manager has created `path` by itself.
fn is_litter(path: &Path) -> bool {
    is_deleted(path) || has_prefix(path, "._") || path.ends_with(".DS_Store")
}

/// Whether `path` is the name that NFS or FUSE gives a file that was deleted while it was open.
pub(super) fn is_deleted(path: &Path) -> bool {
    has_prefix(path, ".nfs") || has_prefix(path, ".fuse_hidden")
}

pub(super) fn has_prefix(path: &Path, prefix: &str) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
}

/// The paths in a directory; empty if it does not exist.
pub fn list(folder: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(e) => return Err(StorageError::io("list", folder)(e)),
    };
    let paths: io::Result<Vec<_>> = entries.map(|entry| Ok(entry?.path())).collect();
    paths.map_err(StorageError::io("list", folder))
}

/// Removes the WAL's segments and `STORE` file. Other files stay, because `--wal-dir` may name the
/// wrong directory.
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
