//! An archive in a directory. object_store writes an object as `NAME#1`, syncs it and renames it;
//! the modes of its files follow the umask.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use rustix::fs::{Advice, fadvise, statvfs};
use rustix::process::geteuid;
use tokio::task::spawn_blocking;

use super::Cause;
use super::owner::Owner;
use crate::names::{FORMAT, HEARTBEAT, MERGED, TimelineId};
use etcd_base::files::{self, Access, Replacement};
use etcd_base::types::byte_size::byte_size;

/// A half-written file counts as abandoned once it has not changed for this long.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(600);
/// What snapshots and segments leave free of the disk, which a member may share. It is more than a
/// member needs to accept writes.
const RESERVED_BYTES: u64 = 1 << 30;
const RESERVED_FILES: u64 = 10_000;
/// On a small disk the reserve is the disk's capacity divided by this.
const RESERVE_DIVISOR: u64 = 5;

#[derive(Clone)]
pub(super) struct Directory {
    root: Arc<Path>,
    pub(super) owner: Option<Arc<Owner>>,
}

impl Directory {
    pub(super) fn open(location: &str) -> Result<Self, String> {
        let root = std::path::absolute(location).map_err(|error| error.to_string())?;
        if fs::metadata(&root).is_ok_and(|found| !found.is_dir()) {
            return Err("it is not a directory".to_owned());
        }
        let describe = |error: io::Error| files::unpinned_text(&error.to_string());
        let root = files::as_root(|| Ok(files::pinned(&root).to_owned())).map_err(describe)?;
        let owner = Owner::of(&root).map_err(describe)?;
        Ok(Self { root: root.into(), owner: owner.map(Arc::new) })
    }

    pub(super) fn locks_out_owner(&self) -> bool {
        self.owner.as_deref().is_some_and(Owner::is_root)
            && fs::metadata(&self.root).is_ok_and(|found| found.uid() != 0)
    }

    pub(super) async fn exists(&self) -> Result<bool, Cause> {
        self.blocking(|root| Ok(root.try_exists()?)).await
    }

    pub(super) async fn create(&self) -> Result<(), Cause> {
        self.blocking(|root| {
            files::check_path(root)?;
            let missing = root.ancestors().take_while(|dir| !dir.exists()).count();
            DirBuilder::new().recursive(true).mode(0o700).create(root)?;
            for parent in root.ancestors().skip(1).take(missing) {
                File::open(parent)?.sync_all()?;
            }
            Ok(())
        })
        .await
    }

    /// Except for `format`, fails unless the archive is still there. object_store would take an
    /// unmounted file system for an empty archive, and write onto the disk below it.
    pub(super) async fn client(&self, name: &str) -> Result<Arc<dyn ObjectStore>, Cause> {
        let name = name.to_owned();
        self.blocking(move |root| {
            // Root can follow a link further than the owner, and so say what is wrong with it.
            files::as_root(|| files::check_path(&root.join(&name)))?;
            files::check_not_preempted(root)?;
            if name != FORMAT && !root.join(FORMAT).try_exists()? {
                return Err(
                    "the file named `format` is gone from the archive directory: is its file \
                     system mounted?"
                        .into(),
                );
            }
            client_of(root)
        })
        .await
    }

    pub(super) async fn put_as_owner(&self, name: &str, bytes: Bytes) -> Result<(), Cause> {
        let name = name.to_owned();
        self.blocking(move |root| {
            let found = fs::metadata(root)?;
            let owner = geteuid().is_root().then(|| (found.uid(), found.gid()));
            let file = Replacement {
                path: &root.join(&name),
                temporary: root.join(format!("{name}#{}", fastrand::u32(..))),
                contents: &bytes,
                access: Access::Exact { mode: 0o600, owner },
            };
            Ok(files::replace(&[file], drop).map_err(|error| error.source)?)
        })
        .await
    }

    pub(super) async fn check_room(&self, name: &str, bytes: u64) -> Result<(), Cause> {
        if !name.contains("/changes/") && !name.contains("/snapshots/") {
            return Ok(());
        }
        let frees_files = name.contains(MERGED);
        self.blocking(move |root| {
            // If the disk does not tell, the write shows whether there is room.
            let Ok(disk) = statvfs(root) else { return Ok(()) };
            let [free, all] =
                [disk.f_bavail, disk.f_blocks].map(|n| n.saturating_mul(disk.f_frsize));
            let reserved_bytes = RESERVED_BYTES.min(all / RESERVE_DIVISOR);
            let reserved_files = RESERVED_FILES.min(disk.f_files / RESERVE_DIVISOR);
            let reserve = if free.saturating_sub(bytes) < reserved_bytes {
                byte_size(reserved_bytes)
            } else if disk.f_favail < reserved_files && !frees_files {
                format!("{reserved_files} inodes")
            } else {
                return Ok(());
            };
            Err(format!(
                "the disk is full except for a reserve of {reserve}: free some space, or shorten \
                 the retention with `etcdctl archive configure --keep-for`"
            )
            .into())
        })
        .await
    }

    /// Syncs what an upload has written so far. A member on the same disk would otherwise wait for
    /// the whole snapshot at its next sync.
    pub(super) async fn sync_upload(&self, name: &str) -> Result<(), Cause> {
        let staged = format!("{name}#1");
        self.blocking(move |root| {
            let Some(file) = unless_missing(File::open(root.join(staged)))? else { return Ok(()) };
            file.sync_data()?;
            // Keep the backup from pushing the member's tables out of the page cache. A failure is
            // harmless.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
            Ok(())
        })
        .await
    }

    pub(super) async fn remove_leftovers(&self) -> Result<(), Cause> {
        // The directory may hold other people's files too.
        let is_ours = |name: &str| match staged_object(name) {
            Some(object) => [FORMAT, HEARTBEAT].contains(&object),
            None => TimelineId::parse(name).is_some(),
        };
        self.blocking(move |root| Ok(sweep(root, is_ours)?)).await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, Cause> + Send + 'static,
    ) -> Result<T, Cause> {
        let root = Arc::clone(&self.root);
        spawn_blocking(move || work(&root)).await?
    }
}

fn client_of(root: &Path) -> Result<Arc<dyn ObjectStore>, Cause> {
    let durable = |client: LocalFileSystem| client.with_fsync(true).with_automatic_cleanup(true);
    if files::unpinned(root) == root {
        return Ok(Arc::new(durable(LocalFileSystem::new_with_prefix(root)?)));
    }
    // `new_with_prefix` would resolve a pinned path to the name that another user can redirect.
    let prefix = ObjectPath::from_absolute_path(root)?;
    Ok(Arc::new(PrefixStore::new(durable(LocalFileSystem::new()), prefix)))
}

/// Removes abandoned files and empty folders among the selected entries of `dir`, and below them.
fn sweep(dir: &Path, is_selected: fn(&str) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(name) = name.to_str().filter(|name| is_selected(name)) else { continue };
        if entry.file_type()?.is_dir() {
            unless_missing(sweep(&entry.path(), |_| true))?;
            // This removes the directory only if it is empty.
            let _ = fs::remove_dir(entry.path());
        } else if staged_object(name).is_some()
            && let Some(found) = unless_missing(entry.metadata())?
            && found.modified()?.elapsed().is_ok_and(|age| age >= ABANDONED_AFTER)
        {
            unless_missing(fs::remove_file(entry.path()))?;
        }
    }
    Ok(())
}

/// If `name` is that of a half-written file, returns the name of the object that it was to become.
fn staged_object(name: &str) -> Option<&str> {
    let (object, number) = name.split_once('#')?;
    number.parse::<u64>().is_ok().then_some(object)
}

/// Treats a missing file as `None`, because other agents rename and remove files at any time.
fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
