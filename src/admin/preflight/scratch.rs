//! The directory in which a conversion is rehearsed.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use etcd_base::files;
use etcd_storage::scratch::ScratchFile;

/// A private directory that is removed on drop.
pub(super) struct Scratch {
    pub(super) path: PathBuf,
    /// Set by the signals that would otherwise leave the directory behind.
    pub(super) stop: Arc<AtomicBool>,
}

impl Scratch {
    pub(super) fn create(parent: &Path) -> io::Result<Self> {
        let path = parent.join(format!("etcd-preflight-{:016x}", fastrand::u64(..)));
        DirBuilder::new().mode(0o700).create(&path)?;
        let scratch = Self { path, stop: Arc::default() };
        for signal in [SIGHUP, SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&scratch.stop))?;
        }
        Ok(scratch)
    }

    /// Copies a bbolt file that is in use; `None` if it has changed too much meanwhile.
    ///
    /// Transactions rewrite the first two pages in turn, and spare the pages of the one before. So
    /// the copy is whole if no transaction has ended while it was made.
    pub(super) fn copy(&self, database: &Path) -> io::Result<Option<ScratchFile>> {
        let file = files::open(database)?;
        let head = || {
            let mut pages = vec![0; 2 * rustix::param::page_size()];
            file.read_exact_at(&mut pages, 0).map(|()| pages)
        };
        let before = head()?;
        let copy = ScratchFile::create(&self.path)?;
        let mut chunk = vec![0; 1 << 20];
        while let count @ 1.. = file.read_at(&mut chunk, copy.len())? {
            if head()? != before {
                return Ok(None);
            }
            copy.append(&chunk[..count])?;
        }
        Ok(Some(copy))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}
