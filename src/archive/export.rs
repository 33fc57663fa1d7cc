//! Restores a revision or a time of an archive to a snapshot file, which the Go etcd reads too.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::ArchiveError;
use super::attachments::{Newest, newest};
use super::history::{Point, Source, Target};
use super::job::{Job, Step};
use super::restore::{fill, reopen, temporary_member};
use etcd_base::files::{self, Resolved};
use etcd_snapshot::Attachments;
use etcd_snapshot::stopped_member;
use etcd_storage::StorageError;

/// Writes the new file `path`. Leaves nothing behind on failure.
pub async fn export(
    source: &Source,
    target: Target,
    path: PathBuf,
    stop: Arc<AtomicBool>,
    report: impl Fn(Step) + Send + Sync + 'static,
) -> Result<Point, ArchiveError> {
    Job::run(source, stop, report, move |job| {
        if path.symlink_metadata().is_ok() {
            let text = format!("{} exists: choose another name", path.display());
            return Err(ArchiveError::Unrestorable(text));
        }
        let mut part = path.clone().into_os_string();
        part.push(".part");
        let part = Path::new(&part);
        let parent = files::parent(&path);
        let dir = Resolved::new(files::pinned(parent)).map_err(StorageError::io("create", part))?;
        let entry = dir.entry(part);
        let file = File::create_new(&entry).map_err(StorageError::io("create", part))?;
        let written = write(job, target, file, part).and_then(|point| {
            fs::rename(&entry, dir.entry(&path)).map_err(StorageError::io("rename to", &path))?;
            files::sync_dir(dir.path()).map_err(StorageError::io("fsync", parent))?;
            Ok(point)
        });
        written.inspect_err(|_| drop(fs::remove_file(&entry)))
    })
    .await
}

/// The newest attachments, whatever moment is exported. The data is of use without them, too.
fn attachments(job: &Job) -> Attachments {
    let found = job.wait(newest(&job.source.store, &job.source.identities, None));
    let found = found.unwrap_or_else(|error| Newest {
        attachments: Attachments::default(),
        warning: Some(format!(
            "the exported file will lack the CA certificates and cluster settings: {error}"
        )),
    });
    if let Some(warning) = found.warning {
        job.report(Step::Warning(warning));
    }
    found.attachments
}

fn write(job: &Job, target: Target, mut file: File, part: &Path) -> Result<Point, ArchiveError> {
    let (_owner, dir, member) = temporary_member(job)?;
    let point = fill(job, target, &dir, true, vec![member], 0)?.point;
    let (_machine, reader) = reopen(&dir)?;
    stopped_member::export(&reader, &attachments(job), &mut file, part, job.stop_flag())?;
    file.sync_all().map_err(StorageError::io("fsync", part))?;
    Ok(point)
}
