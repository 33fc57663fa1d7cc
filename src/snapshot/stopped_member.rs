//! Saves a stopped member as a snapshot file. Opening a store writes to it, so the work is done on
//! a copy.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;

use crate::contents::Contents;
use crate::encryption::Recipients;
use crate::export::{Blob, Export, ExportError};
use crate::offline::{self, Purpose};
use crate::{Attachments, SnapshotError};
use etcd_base::files::{self, AsOwner, Reading, Resolved};
use etcd_consensus::{self as consensus, ConsensusError};
use etcd_lifecycle::history::HistoryId;
use etcd_state::{Machine, Reader};
use etcd_storage::StorageError;
use etcd_storage::datadir::StoppedMember;
use etcd_storage::encryption::MasterKeys;
use etcd_storage::offline::{copy_folder, copy_log};
use etcd_storage::scratch::ScratchFile;
use etcd_storage::wal::{Wal, WalOptions};

/// A temporary copy of a stopped member's state with its WAL applied; deleted on drop.
pub struct MemberCopy {
    pub reader: Reader,
    _machine: Machine,
    folder: WorkFolder,
}

struct WorkFolder {
    name: PathBuf,
    resolved: Resolved,
    /// For a directory that the owner of the one above has put in the place of root's.
    _owner: Option<AsOwner>,
}

impl WorkFolder {
    fn create(name: &Path) -> io::Result<Self> {
        DirBuilder::new().mode(0o700).create(Resolved::new(files::parent(name))?.entry(name))?;
        let resolved = Resolved::new(name)?;
        let _owner = AsOwner::of(&[resolved.path().to_owned()], Reading::All)?;
        Ok(Self { name: name.to_owned(), resolved, _owner })
    }

    fn join(&self, name: &str) -> PathBuf {
        self.resolved.path().join(name)
    }
}

impl Drop for WorkFolder {
    fn drop(&mut self) {
        // If the temporary copy cannot be removed, its name still marks it as unfinished.
        let _ = Resolved::remove_dir_all(&self.name);
    }
}

impl MemberCopy {
    /// Copies a member's data to the new directory `folder`; applies its WAL unless `skip_wal`.
    pub fn new(
        member: &StoppedMember,
        keys: &MasterKeys,
        folder: &Path,
        skip_wal: bool,
    ) -> Result<Self, SnapshotError> {
        let cipher = if skip_wal { member.state_cipher(keys)? } else { member.cipher(keys)? };
        let wal = if skip_wal { None } else { Some(member.wal()?) };
        let folder = WorkFolder::create(folder).map_err(StorageError::io("create", folder))?;
        let state_copy = folder.join("state");
        let wal_copy = folder.join("wal");
        copy_folder(&member.state()?, &state_copy)?;
        let purpose = Purpose::Replay { checkpoint: None };
        let (mut machine, reader) = offline::open(&state_copy, cipher.clone(), purpose)?;
        if let Some(wal) = wal {
            copy_log(wal, &wal_copy)?;
            let options =
                WalOptions { must_exist: true, fsync: false, cipher, ..WalOptions::default() };
            let (wal, recovered) = Wal::open(&wal_copy, options).map_err(ConsensusError::from)?;
            consensus::replay(&wal, &recovered, &mut machine)?;
        }
        machine.persist()?;
        Ok(Self { reader, _machine: machine, folder })
    }

    /// Writes the snapshot to `file`; `path` is used in error messages.
    pub fn export(
        &self,
        file: &mut impl Write,
        path: &Path,
        stop: &AtomicBool,
    ) -> Result<(), SnapshotError> {
        export(&self.reader, &Attachments::default(), file, path, stop)
    }
}

/// Reads a stopped member as a snapshot, and the history that it has committed. It needs the unused
/// name `folder`, and room beside it.
pub fn read(
    member: &StoppedMember,
    keys: &MasterKeys,
    folder: &Path,
    stop: &AtomicBool,
) -> Result<(Contents, Option<HistoryId>), SnapshotError> {
    let dir = files::parent(folder);
    let mut file = ScratchFile::create(dir).map_err(StorageError::io("create a file in", dir))?;
    let copy = MemberCopy::new(member, keys, folder, false)?;
    copy.export(&mut file, folder, stop)?;
    let history = copy.reader.members().history();
    drop(copy);
    Ok((Contents::read(file, folder, true)?, history))
}

/// Writes a snapshot of a state that nothing changes meanwhile; `path` is used in error messages.
pub fn export(
    reader: &Reader,
    attachments: &Attachments,
    file: &mut impl Write,
    path: &Path,
    stop: &AtomicBool,
) -> Result<(), SnapshotError> {
    // Pinning the state for export waits only for a running compaction, and none runs here.
    let guard = reader.keep().now_or_never().ok_or(SnapshotError::Interrupted)?;
    let is_wanted = || !stop.load(Ordering::Relaxed);
    let mut written: io::Result<()> = Ok(());
    let hash = Export::measure(guard, is_wanted).and_then(|mut export| {
        export.attach(attachments);
        export.write(|Blob { bytes, .. }| {
            written = file.write_all(&bytes);
            if written.is_ok() && is_wanted() { Ok(()) } else { Err(ExportError::Unwanted) }
        })
    });
    written.map_err(StorageError::io("write", path))?;
    let hash = hash.map_err(|error| match error {
        ExportError::Unwanted => SnapshotError::Interrupted,
        ExportError::State(error) => error.into(),
        error => SnapshotError::File { path: path.to_owned(), why: error.to_string() },
    })?;
    Ok(file.write_all(&hash).map_err(StorageError::io("write", path))?)
}

/// Saves a stopped member atomically as the snapshot file `target`. Returns its revision.
pub fn save(
    member: &StoppedMember,
    keys: &MasterKeys,
    target: &Path,
    recipients: &Recipients,
    skip_wal: bool,
    stop: &AtomicBool,
) -> Result<i64, SnapshotError> {
    let mut folder = target.as_os_str().to_owned();
    folder.push(".unfinished");
    let folder = PathBuf::from(folder);
    if folder.exists() {
        return Err(StorageError::Unfinished { path: folder }.into());
    }
    let copy = MemberCopy::new(member, keys, &folder, skip_wal)?;
    let path = folder.join("snapshot");
    let written = copy.folder.join("snapshot");
    let file = File::create_new(&written).and_then(|file| recipients.encrypt(file));
    let mut file = file.map_err(StorageError::io("create", &path))?;
    copy.export(&mut file, &path, stop)?;
    let file = file.finish().map_err(StorageError::io("write", &path))?;
    file.sync_all().map_err(StorageError::io("fsync", &path))?;
    let parent = files::parent(target);
    let renamed = Resolved::new(parent).and_then(|dir| fs::rename(&written, dir.entry(target)));
    renamed.map_err(StorageError::io("rename to", target))?;
    files::sync_dir(parent).map_err(StorageError::io("fsync", parent))?;
    Ok(copy.reader.revision())
}
