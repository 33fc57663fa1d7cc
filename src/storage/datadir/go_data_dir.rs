//! Exchanges the files of a Go etcd for a store that was built beside them.
//!
//! Neither program may ever find the directory empty. The Go etcd goes by any `.wal` file in its WAL
//! directory, so ours arrive before its own leave; it ignores ours while it has its own, and fails
//! without. `member/format` arrives last and commits the exchange. Until then, a marker file makes
//! the next start undo every step. Only files move, since their directories may be mount points.
//!
//! An atomic `RENAME_EXCHANGE` is unavailable on some file systems, and cannot handle `--wal-dir`.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::layout::{Layout, is_same, resolve};
use super::log_owner::{STORE, STORE_UNFINISHED};
use super::set_aside::{target, unused_number};
use super::{FORMAT, LOCK, Lock, MEMBER, StorageError, claim, headers, holds_files, list};
use crate::encryption::MasterKeys;
use crate::file_ops::{create_durably, remove, remove_durably, rename_durably, same_name_in};
use crate::new_data_dir::NewDataDir;
use crate::{format, go_etcd_data};
use etcd_base::failpoint::{self, Point};
use etcd_base::files;

/// The data directory that is built inside the Go etcd's, and its name while it is incomplete.
const BUILT: [&str; 2] = [".go-conversion", ".go-conversion.unfinished"];
/// The marker in `member/`. It holds the number under which the Go etcd's files are set aside, and
/// on a second line the WAL directory if that is not `member/wal`.
const MARKER: &str = "exchanging";
/// A file in `member/` with the v2 nodes that the cluster may not have yet.
pub const V2_PENDING: &str = "v2-pending";
/// An empty file in `member/`: the member was one of etcd 3.3, whose defaults still apply.
pub const DEFAULTS_3_3: &str = "defaults-3.3";
/// What only some stores have. These move first.
const OPTIONAL_PARTS: [&str; 2] = [V2_PENDING, DEFAULTS_3_3];
/// What our store has in `member/` beside its WAL, in the order in which it moves there.
const STORE_PARTS: [&str; 4] = ["state", "index", "history", FORMAT];

/// A data directory of the Go etcd, locked against other processes of this program.
pub struct GoDataDir {
    layout: Layout,
    _lock: Lock,
}

/// Where the files of the Go etcd are after the exchange.
#[derive(Clone, Debug)]
pub struct Kept {
    /// A data directory on which the Go etcd can start.
    pub data_dir: PathBuf,
    /// Its WAL directory, if that is not `member/wal` in it.
    pub wal_dir: Option<PathBuf>,
}

impl GoDataDir {
    /// Undoes an interrupted exchange, and removes what an interrupted conversion has built.
    pub fn clean_up(root: &Path, wal_dir: Option<&Path>) -> Result<(), StorageError> {
        let layout = Layout::new(root, wal_dir);
        if is_converting(&layout) {
            Self { _lock: claim(root, "data-dir")?, layout }.recover()?;
        }
        Ok(())
    }

    /// Locks the directory if it holds a whole member of the Go etcd, and none of ours.
    pub fn find(root: &Path, wal_dir: Option<&Path>) -> Result<Option<Self>, StorageError> {
        let layout = Layout::new(root, wal_dir);
        if !holds_go_member(&layout)? {
            return Ok(None);
        }
        layout.check_wal_dir()?;
        let dir = Self { _lock: claim(root, "data-dir")?, layout };
        Ok(holds_go_member(&dir.layout)?.then_some(dir))
    }

    pub fn root(&self) -> &Path {
        &self.layout.root
    }

    pub fn wal(&self) -> &Path {
        &self.layout.wal
    }

    /// Begins the store that [`Self::exchange`] moves in once it is finished.
    pub fn begin(&self, masters: &MasterKeys) -> Result<NewDataDir, StorageError> {
        NewDataDir::begin_with(&self.root().join(BUILT[0]), None, masters)
    }

    /// Adds [`V2_PENDING`] or [`DEFAULTS_3_3`] to the finished store.
    pub fn add(&self, name: &str, contents: &[u8]) -> Result<(), StorageError> {
        format::write_atomically(&self.root().join(BUILT[0]).join(MEMBER).join(name), contents)
    }

    /// Sets the Go etcd's files aside unchanged, and moves the new store in. Undone on failure.
    pub fn exchange(self) -> Result<Kept, StorageError> {
        let number = unused_number(&self.layout);
        let moved = self.move_files(number);
        let recovered = self.recover();
        moved.and(recovered).map(|()| self.kept(number))
    }

    fn move_files(&self, number: u64) -> Result<(), StorageError> {
        let Layout { member, wal, .. } = &self.layout;
        let kept = self.kept(number);
        let built = Layout::new(&self.root().join(BUILT[0]), None);
        failpoint::hit(Point::Exchange);
        format::write_atomically(&member.join(MARKER), self.marker(number).as_bytes())?;
        self.remove_store()?;
        for file in own_log_files(&built.wal)? {
            let target = same_name_in(wal, &file);
            match fs::rename(&file, &target) {
                Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                    let bytes = files::read(&file).map_err(StorageError::io("read", &file))?;
                    format::write_atomically(&target, &bytes)?;
                }
                renamed => renamed.map_err(StorageError::io("rename to", &target))?,
            }
            format::sync_dir(wal)?;
            failpoint::hit(Point::Exchange);
        }
        // The oldest segment leaves first: the Go etcd would start on a log that lacks its end.
        move_all(go_log_files(wal)?, &kept.wal())?;
        move_all(go_snap_files(&member.join("snap"))?, &kept.snap())?;
        move_all(files(&built.member, |name| OPTIONAL_PARTS.contains(&name))?, member)?;
        move_all(STORE_PARTS.map(|name| built.member.join(name)), member)
    }

    /// Completes the exchange if it is committed, and otherwise undoes it.
    fn recover(&self) -> Result<(), StorageError> {
        let marker = self.layout.member.join(MARKER);
        if marker.exists() {
            let header = format::read(&self.layout.header())?;
            if header.is_none_or(|header| header.identity().is_none()) {
                let text =
                    files::read_to_string(&marker).map_err(StorageError::io("read", &marker))?;
                let number = text.lines().next().and_then(|line| line.parse().ok());
                let number = number.filter(|number| self.marker(*number) == text);
                let refusal = || StorageError::InterruptedExchange { marker: marker.clone() };
                self.undo(&self.kept(number.ok_or_else(refusal)?))?;
            }
            remove_durably(&marker)?;
            failpoint::hit(Point::Exchange);
        }
        self.remove_built()
    }

    fn marker(&self, number: u64) -> String {
        match &self.layout.wal {
            wal if is_same(wal, &self.layout.default_wal()) => format!("{number}\n"),
            wal => format!("{number}\n{}\n", resolve(wal).display()),
        }
    }

    fn undo(&self, kept: &Kept) -> Result<(), StorageError> {
        let Layout { member, wal, .. } = &self.layout;
        self.remove_store()?;
        move_all(go_snap_files(&kept.snap())?, &member.join("snap"))?;
        move_all(go_log_files(&kept.wal())?.into_iter().rev(), wal)?;
        own_log_files(wal)?.iter().try_for_each(|file| remove(file))?;
        for folder in [kept.snap(), kept.wal()] {
            // This fails, as it should, on a directory that holds anything else.
            let made = folder.ancestors().take_while(|it| *it != self.root() && it != wal);
            made.for_each(|folder| drop(fs::remove_dir(folder)));
        }
        format::sync_dir(wal)
    }

    /// Removes our store from `member/`, where a failed first start may have left one too.
    fn remove_store(&self) -> Result<(), StorageError> {
        let mut parts = OPTIONAL_PARTS.iter().chain(&STORE_PARTS);
        parts.try_for_each(|name| remove(&self.layout.member.join(name)))?;
        format::sync_dir(&self.layout.member)
    }

    fn remove_built(&self) -> Result<(), StorageError> {
        BUILT.iter().try_for_each(|name| remove(&self.root().join(name)))
    }

    fn kept(&self, number: u64) -> Kept {
        let Layout { root, wal, .. } = &self.layout;
        let is_inside = is_same(wal, &self.layout.default_wal()) && is_plain_part(wal, root);
        Kept { data_dir: target(root, number), wal_dir: (!is_inside).then(|| target(wal, number)) }
    }
}

impl Drop for GoDataDir {
    fn drop(&mut self) {
        // The next start removes what is left.
        let _ = self.remove_built();
    }
}

impl Kept {
    fn snap(&self) -> PathBuf {
        self.data_dir.join(MEMBER).join("snap")
    }

    fn wal(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.data_dir.join(MEMBER).join("wal"))
    }
}

/// Fails if the Go etcd's database is on another file system than the top of its data directory.
pub fn check_is_exchangeable(root: &Path) -> Result<(), StorageError> {
    let member = root.join(MEMBER);
    let is_elsewhere = |folder: &PathBuf| device(folder) != device(root);
    match [member.clone(), member.join("snap")].into_iter().find(is_elsewhere) {
        Some(folder) => Err(StorageError::OtherFileSystem { folder }),
        None => Ok(()),
    }
}

fn device(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|found| found.dev())
}

/// Whether `folder` is neither a link nor on another file system than `root`.
fn is_plain_part(folder: &Path, root: &Path) -> bool {
    !folder.is_symlink() && device(folder) == device(root)
}

/// Whether a conversion runs, or was interrupted.
pub(super) fn is_converting(layout: &Layout) -> bool {
    layout.member.join(MARKER).exists() || BUILT.iter().any(|name| layout.root.join(name).exists())
}

/// Whether the directory has the database and the log of a Go etcd, and no data of ours.
pub(super) fn holds_go_member(layout: &Layout) -> Result<bool, StorageError> {
    if !layout.member.join("snap/db").is_file()
        || !matches!(headers::find(layout), Err(StorageError::Foreign { .. }))
    {
        return Ok(false);
    }
    // A header beside the Go etcd's files is that of a first start which did not get far.
    let has_state = !layout.header().exists() && holds_files(&layout.states())?;
    let has_log = own_log_files(&layout.wal)?.iter().any(|file| !file.ends_with(STORE));
    Ok(!has_state && !has_log && !go_etcd_data::segments(&layout.wal)?.is_empty())
}

/// The files of our WAL in a directory that it may share with the Go etcd's.
fn own_log_files(folder: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let is_own = |name: &str| {
        let stem = name.strip_suffix(".wal").or_else(|| name.strip_suffix(".tmp"));
        let is_segment = |stem: &str| stem.len() == 16 && u64::from_str_radix(stem, 16).is_ok();
        stem.is_some_and(is_segment) || [STORE, STORE_UNFINISHED].contains(&name)
    };
    files(folder, is_own)
}

/// The Go etcd's segments, oldest first, and the next one if it is preallocated.
fn go_log_files(folder: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let mut segments = go_etcd_data::segments(folder)?;
    segments.sort();
    segments.extend(files(folder, |name| ["0.tmp", "1.tmp"].contains(&name))?);
    Ok(segments)
}

/// The files in the Go etcd's `snap`, which `--wal-dir` may name too.
fn go_snap_files(folder: &Path) -> Result<Vec<PathBuf>, StorageError> {
    files(folder, |name| !name.ends_with(".wal") && ![STORE, LOCK].contains(&name))
}

fn files(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>, StorageError> {
    let mut paths = list(folder)?;
    paths.retain(|path| {
        path.is_file() && path.file_name().and_then(|name| name.to_str()).is_some_and(&is_wanted)
    });
    paths.sort();
    Ok(paths)
}

/// Moves each path into `target`, and makes that durable before the next one moves.
fn move_all(paths: impl IntoIterator<Item = PathBuf>, target: &Path) -> Result<(), StorageError> {
    for path in paths {
        if !target.exists() {
            create_durably(target)?;
        }
        rename_durably(&path, &same_name_in(target, &path))?;
        failpoint::hit(Point::Exchange);
    }
    Ok(())
}
