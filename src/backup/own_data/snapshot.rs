//! A stopped member becomes a snapshot file. Opening a store writes to it, so the work is done on a copy.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;

use super::{copy_folder, copy_log};
use crate::backup::BackupError;
use crate::backup::export::{Blob, Export, ExportError};
use crate::consensus::{self, ConsensusError};
use crate::state::{self, Machine, Reader};
use crate::storage::StorageError;
use crate::storage::datadir::StoppedMember;
use crate::storage::engine::{self, Engine};
use crate::storage::wal::{Wal, WalOptions};
use crate::telemetry::metrics::Registry;

/// The state of a stopped member with its log applied, in a folder that is removed with this value.
pub struct MemberCopy {
    /// Reads the state.
    pub reader: Reader,
    _machine: Machine,
    folder: WorkFolder,
}

struct WorkFolder(PathBuf);

impl Drop for WorkFolder {
    fn drop(&mut self) {
        // What cannot be removed still carries the name of something unfinished.
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl MemberCopy {
    /// Copies a member to `folder`, which must not exist. With `skip_wal` only what its state database holds is taken.
    ///
    /// # Errors
    /// The member's files are damaged or do not fit together, or the copy cannot be written.
    pub fn new(member: &StoppedMember, folder: &Path, skip_wal: bool) -> Result<Self, BackupError> {
        let wal = if skip_wal { None } else { Some(member.wal()?) };
        DirBuilder::new().mode(0o700).create(folder).map_err(StorageError::io("create", folder))?;
        let folder = WorkFolder(folder.to_path_buf());
        let (state_copy, wal_copy) = (folder.0.join("state"), folder.0.join("wal"));
        copy_folder(&member.state()?, &state_copy)?;
        let engine = Engine::open(&state_copy, &engine::Options::default())?;
        // The quota decides responses, and nothing that is stored.
        let options = state::Options { quota: -1, ..state::Options::default() };
        let (mut machine, reader) = Machine::open(engine, &options, &Registry::new())?;
        if let Some(wal) = wal {
            copy_log(wal, &wal_copy)?;
            let options = WalOptions { must_exist: true, fsync: false, ..WalOptions::default() };
            let (wal, recovered) = Wal::open(&wal_copy, options).map_err(ConsensusError::from)?;
            consensus::replay(&wal, &recovered, &mut machine)?;
        }
        machine.persist()?;
        Ok(Self { reader, _machine: machine, folder })
    }

    /// Writes the snapshot durably, and returns its path in the folder of the copy.
    ///
    /// # Errors
    /// The state is damaged, the file cannot be written, or `stop` was set.
    pub fn export(&self, stop: &AtomicBool) -> Result<PathBuf, BackupError> {
        let path = self.folder.0.join("snapshot");
        let mut file = File::create(&path).map_err(StorageError::io("create", &path))?;
        // Only a compaction at work would make it wait, and nothing drives one here.
        let kept = self.reader.keep().now_or_never().ok_or(BackupError::Interrupted)?;
        let is_wanted = || !stop.load(Ordering::Relaxed);
        let mut written: io::Result<()> = Ok(());
        let hash = Export::measure(kept, is_wanted).and_then(|export| {
            export.write(|Blob { bytes, .. }| {
                written = file.write_all(&bytes);
                if written.is_ok() && is_wanted() { Ok(()) } else { Err(ExportError::Unwanted) }
            })
        });
        written.map_err(StorageError::io("write", &path))?;
        let hash = hash.map_err(|error| match error {
            ExportError::Unwanted => BackupError::Interrupted,
            ExportError::State(error) => error.into(),
            error => BackupError::File { path: path.clone(), why: error.to_string() },
        })?;
        file.write_all(&hash).map_err(StorageError::io("write", &path))?;
        file.sync_all().map_err(StorageError::io("fsync", &path))?;
        Ok(path)
    }
}

/// Saves a stopped member as the snapshot file `target`, which appears as a whole. Returns its revision.
///
/// # Errors
/// As [`MemberCopy::new`] and [`MemberCopy::export`].
pub fn save(
    member: &StoppedMember,
    target: &Path,
    skip_wal: bool,
    stop: &AtomicBool,
) -> Result<i64, BackupError> {
    let mut folder = target.as_os_str().to_owned();
    folder.push(".unfinished");
    let folder = PathBuf::from(folder);
    if folder.exists() {
        return Err(StorageError::Unfinished { path: folder }.into());
    }
    let copy = MemberCopy::new(member, &folder, skip_wal)?;
    fs::rename(copy.export(stop)?, target).map_err(StorageError::io("rename to", target))?;
    let parent = target.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    File::open(parent).and_then(|it| it.sync_all()).map_err(StorageError::io("fsync", parent))?;
    Ok(copy.reader.revision())
}
