//! `snapshot save`.

use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

use futures::TryStreamExt;
use rustix::fs::{FlockOperation, OFlags, flock};
use rustix::io::{Errno, retry_on_intr};
use tokio::fs::File;
use tonic::Status;

use crate::commands::command;
use crate::global_flags::level;
use crate::print::endpoints::size;
use crate::progress::Progress;
use crate::session::client_log::log;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::Parsed;
use etcd_base::files::{self, Resolved};
use etcd_base::tasks::Signals;
use etcd_base::types::go_formats::io_error;
use etcd_base::types::version::Level;
use etcd_command::Command;
use etcd_command::failure::as_go_prints;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcd_proto::etcdserverpb::SnapshotRequest;
use etcd_snapshot::at_rest::is_encrypted_at_rest;
use etcd_snapshot::download::{DownloadError, download};
use etcd_snapshot::encryption::Recipients;
use etcdutl::encryption::{ENCRYPT_TO, recipients};

const PLAINTEXT: &str = "the member encrypts its data at rest, but this snapshot is in plaintext: \
                         pass --encrypt-to, or use `etcdctl snapshot backup DIRECTORY`";

pub(crate) static COMMAND: Command = Command {
    flags: &[ENCRYPT_TO.spec],
    run: Some(|_, parsed, environment| block_on(snapshot_save(parsed, environment))),
    description: "Saves all data of one member in a file that only its owner can read. Until the file is\n\
                  complete and its checksum is right, its name ends in .part.",
    example: "snapshot save backup.db",
    ..command("snapshot save", "<filename> [flags]", "Stores a snapshot of a member in a file")
};

async fn snapshot_save(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [name] = parsed.arguments.as_slice() else {
        return Err(Failure::bad_args(match level(&parsed.values) {
            Level::V3_5 => "snapshot save expects one argument",
            Level::V3_7 => "snapshot save expects one argument <filename>",
        }));
    };
    let path = PathBuf::from(name);
    let recipients = recipients(&parsed.values)?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let endpoints = session.endpoints();
    if endpoints.len() != 1 {
        let all = endpoints.join(" ");
        return Err(interrupted(format!(
            "snapshot must be requested to one selected node, not multiple [{all}]"
        )));
    }
    let version = save_until_signal(&session, &path, &recipients, &mut |_| Ok(())).await?;
    if recipients.is_empty() && is_encrypted_at_rest(&session.client).await {
        log("warn", &[("msg", PLAINTEXT), ("path", &path.display().to_string())]);
    }
    show(format!("Snapshot saved at {}\n", path.display()).as_bytes())?;
    if session.output.level == Level::V3_7 && !version.is_empty() {
        show(format!("Server version {version}\n").as_bytes())?;
    }
    Ok(())
}

/// Is called before each chunk is written, with the bytes that are still to be written. An error ends
/// the download.
pub(super) type Admit<'a> = &'a mut dyn FnMut(u64) -> Result<(), String>;

/// As [`save`], but a signal ends it.
pub(super) async fn save_until_signal(
    session: &Session,
    path: &Path,
    recipients: &Recipients,
    admit: Admit<'_>,
) -> Result<String, Failure> {
    let mut signals = Signals::listen_to_stops()
        .map_err(|error| interrupted(format!("cannot listen for signals: {error}")))?;
    // On a signal the snapshot download's future is dropped, which removes the `.part` file.
    let saving = save(session, path, recipients, admit);
    tokio::select! {
        ended = saving => ended,
        signal = signals.next() => {
            let name = signal.name();
            let text = format!("{name}: nothing was saved, the unfinished file was removed");
            Err(interrupted(text))
        }
    }
}

/// Removes the `.part` file of a run that was killed. That of a live one stays.
pub(super) fn remove_abandoned(part: PathBuf) {
    drop(PartFile::begin(part));
}

fn interrupted(message: impl Into<String>) -> Failure {
    Failure::new(ExitKind::Interrupted, message)
}

/// The `.part` file of a download. It is removed on drop unless it has been renamed.
pub(super) struct PartFile {
    dir: Resolved,
    path: PathBuf,
    /// The open `.part` file; holds an flock, so that no other `snapshot save` writes to it.
    file: std::fs::File,
    is_renamed: bool,
}

impl PartFile {
    /// Creates and locks the download's `.part` file. One left by a killed run is replaced: another
    /// user may own it, or have it open.
    pub(super) fn begin(path: PathBuf) -> Result<Self, Failure> {
        let shown = path.display();
        let to_failure = |error: std::io::Error| {
            let why = io_error(&error);
            interrupted(format!("could not open {shown} (open {shown}: {why})"))
        };
        let dir = Resolved::new(files::pinned(files::parent(&path))).map_err(to_failure)?;
        let entry = dir.entry(&path);
        let lock = |file: &std::fs::File| {
            let locked = retry_on_intr(|| flock(file, FlockOperation::NonBlockingLockExclusive));
            let own = file.metadata().map_err(to_failure)?;
            // Another `snapshot save` may have renamed the `.part` file before we got its lock.
            let is_there = std::fs::metadata(&entry).is_ok_and(|there| there.ino() == own.ino());
            if locked == Err(Errno::WOULDBLOCK) || !is_there {
                return Err(interrupted(format!(
                    "{shown} is being written by another `snapshot save`: wait for it to finish, \
                     or save under another name"
                )));
            }
            Ok(())
        };
        let mut options = std::fs::OpenOptions::new();
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
        options.write(true).mode(0o600).custom_flags(flags.bits().cast_signed());
        match options.open(&entry) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            left => {
                let left = left.map_err(to_failure)?;
                lock(&left)?;
                std::fs::remove_file(&entry).map_err(to_failure)?;
            }
        }
        let file = options.create_new(true).open(&entry).map_err(to_failure)?;
        lock(&file)?;
        Ok(Self { dir, path, file, is_renamed: false })
    }

    pub(super) fn file(&self) -> &std::fs::File {
        &self.file
    }

    /// Gives the complete file its final name, in the same directory.
    pub(super) fn rename_to(&mut self, path: &Path) -> std::io::Result<()> {
        std::fs::rename(self.dir.entry(&self.path), self.dir.entry(path))?;
        self.is_renamed = true;
        // Sync the directory so that the rename survives a power cut. Some network file systems
        // refuse this and do not need it.
        let _ = files::sync_dir(files::pinned(files::parent(path)));
        Ok(())
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            // If removal fails, the `.part` suffix still marks the file as incomplete.
            let _ = std::fs::remove_file(self.dir.entry(&self.path));
        }
    }
}

/// Saves a snapshot to `path`. Returns the server's storage version, which etcd sends from 3.6 on.
async fn save(
    session: &Session,
    path: &Path,
    recipients: &Recipients,
    admit: Admit<'_>,
) -> Result<String, Failure> {
    let begun = Instant::now();
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let mut partial = PartFile::begin(PathBuf::from(part))?;
    let shown = partial.path.display().to_string();
    let to_failure =
        |error: std::io::Error| interrupted(format!("could not write {shown} ({error})"));
    let file = File::from_std(partial.file.try_clone().map_err(to_failure)?);
    log("info", &[("msg", "created temporary db file"), ("path", &shown)]);
    let endpoint = session.endpoints().join(",");
    let (bytes, version) =
        session.within(fetch(session, file, recipients, admit, &to_failure)).await??;
    let took = format!("{:.1?}", Instant::now().duration_since(begun));
    let fetched = size(bytes);
    let fields =
        [("msg", "fetched snapshot"), ("endpoint", &endpoint), ("size", &fetched), ("took", &took)];
    log("info", &fields);
    partial.rename_to(path).map_err(|error| {
        interrupted(format!("could not rename {shown} to {} ({error})", path.display()))
    })?;
    log("info", &[("msg", "saved"), ("path", &path.display().to_string())]);
    Ok(version)
}

/// Downloads the snapshot into `file`. Returns its size without the checksum, and its version.
async fn fetch(
    session: &Session,
    file: File,
    recipients: &Recipients,
    admit: Admit<'_>,
    to_failure: &impl Fn(std::io::Error) -> Failure,
) -> Result<(u64, String), Failure> {
    let broken = |status: &Status| interrupted(as_go_prints(status));
    let mut maintenance = session.client.maintenance();
    let stream = maintenance.snapshot(SnapshotRequest {}).await;
    let stream = stream.map_err(|status| broken(&status))?.into_inner();
    log("info", &[("logger", "client"), ("msg", "opened snapshot stream; downloading")]);
    let endpoint = session.endpoints().join(",");
    log("info", &[("msg", "fetching snapshot"), ("endpoint", &endpoint)]);
    let mut progress = Progress::new();
    let on_progress = |bytes: u64, all: u64| {
        progress.update(|| {
            let percent = (bytes * 100).checked_div(all).unwrap_or(100);
            format!("snapshot: {} of {} ({percent} %)", size(bytes), size(all))
        });
    };
    let mut version = String::new();
    let mut refusal = None;
    let stream = stream.and_then(|chunk| {
        if version.is_empty() {
            version.clone_from(&chunk.version);
        }
        refusal = admit(chunk.remaining_bytes.saturating_add(chunk.blob.len() as u64)).err();
        std::future::ready(if refusal.is_some() { Err(Status::cancelled("")) } else { Ok(chunk) })
    });
    let ended = download(stream, file, recipients, on_progress).await;
    drop(progress);
    let bytes = ended.map_err(|error| match error {
        DownloadError::Call(status) => refusal.map_or_else(|| broken(&status), interrupted),
        DownloadError::Write(error) => to_failure(error),
        error => interrupted(error.to_string()),
    })?;
    log("info", &[("logger", "client"), ("msg", "completed snapshot read; closing")]);
    Ok((bytes, version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_file_belongs_to_one_run() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s.db.part");
        std::fs::write(&path, "left by a run that was killed").unwrap();
        let first = PartFile::begin(path.clone()).unwrap();
        assert_eq!(first.file.metadata().unwrap().len(), 0);
        let refused = PartFile::begin(path.clone()).err().and_then(|failure| failure.message);
        assert!(refused.unwrap().contains("is being written by another `snapshot save`"));
        assert!(path.exists());
        drop(first);
        assert!(!path.exists());
    }
}
