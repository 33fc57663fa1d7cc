//! Remembers that a store is damaged: in memory for the health checks, and in `member/damaged` for
//! the next start and for `etcd rejoin`.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rustix::io::Errno;
use tokio::sync::watch;

use super::datadir::MEMBER;
use super::format;

/// Where those who read a store report damage. Clones share it; the default one writes no file.
#[derive(Clone, Debug, Default)]
pub struct DamageRecord(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    marker: Option<PathBuf>,
    found: watch::Sender<Option<String>>,
}

impl DamageRecord {
    pub fn of(data_dir: &Path) -> Self {
        Self(Arc::new(Inner { marker: Some(marker(data_dir)), found: watch::Sender::new(None) }))
    }

    /// The error of the first damage that this process has found, unless it has gone since.
    pub fn found(&self) -> Option<String> {
        self.0.found.borrow().clone()
    }

    pub fn subscribe(&self) -> watch::Receiver<Option<String>> {
        self.0.found.subscribe()
    }

    /// Whether this process or an earlier one has found damage.
    pub fn is_recorded(&self) -> bool {
        self.found().is_some() || self.0.marker.as_deref().is_some_and(Path::exists)
    }

    /// Only the first report is logged and stored.
    pub fn report(&self, error: &dyn Display) {
        let error = error.to_string();
        let is_first = self.0.found.send_if_modified(|found| {
            let is_first = found.is_none();
            found.get_or_insert_with(|| error.clone());
            is_first
        });
        let Some(marker) = self.0.marker.as_ref().filter(|_| is_first) else { return };
        tracing::error!(error, "found damage in the store of this member");
        if let Err(error) = format::write_atomically(marker, format!("{error}\n").as_bytes()) {
            tracing::warn!(%error, "failed to record that the store is damaged");
        }
    }

    /// Forgets the damage, once the whole store has been read without it.
    pub fn clear(&self) {
        if let Some(Err(error)) = self.0.marker.as_ref().map(fs::remove_file)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "the store is no longer damaged, but the marker file member/damaged could not be \
                 removed");
        }
        self.0.found.send_replace(None);
    }
}

fn marker(data_dir: &Path) -> PathBuf {
    data_dir.join(MEMBER).join("damaged")
}

/// What was found damaged, in words for people. No decision depends on them.
pub(super) fn recorded(data_dir: &Path) -> Option<String> {
    let text = etcd_base::files::read_to_string(marker(data_dir)).ok()?;
    Some(text.trim_end().to_owned())
}

pub(super) fn is_marked(data_dir: &Path) -> bool {
    marker(data_dir).exists()
}

/// Whether a read has failed on a bad sector, or on a checksum of the file system.
pub(super) fn is_unreadable(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_damage_is_kept_across_processes_until_it_is_cleared() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(MEMBER)).unwrap();
        let record = DamageRecord::of(dir.path());
        assert!(!record.is_recorded());
        record.report(&"first");
        record.report(&"second");
        assert_eq!(record.found().as_deref(), Some("first"));
        let later = DamageRecord::of(dir.path());
        assert!(later.is_recorded() && later.found().is_none());
        record.clear();
        assert!(!record.is_recorded() && !later.is_recorded());
    }
}
