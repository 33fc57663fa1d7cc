//! Remembers which snapshot of a directory was saved only for a revocation or for new CAs.
//!
//! It has the name of any other, so that whoever copies the newest file gets it. It does not count
//! towards the number that is kept, and the next snapshot of either kind replaces it.

use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use etcd_base::files;
use etcd_installation::backup_timestamp;

/// Has the time in the name of each such snapshot, one on a line. A failed backup leaves a line for
/// which there is no file.
const NOTE: &str = ".additional";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// One of the snapshots that `--keep` counts.
    Counted,
    Additional,
}

pub(super) struct Additional {
    note: PathBuf,
    times: Vec<String>,
}

fn time_of(snapshot: &Path) -> Option<&str> {
    backup_timestamp(snapshot.file_name()?.to_str()?)
}

impl Additional {
    /// Without a readable note, every snapshot counts.
    pub(super) fn read(dir: &Path) -> Self {
        let note = dir.join(NOTE);
        let text = files::read_to_string(&note).unwrap_or_default();
        Self { note, times: text.lines().map(str::to_owned).collect() }
    }

    pub(super) fn has(&self, snapshot: &Path) -> bool {
        time_of(snapshot).is_some_and(|time| self.times.iter().any(|known| known == time))
    }

    /// Adds a snapshot before it is saved, so that it is never counted.
    pub(super) fn announce(&self, snapshot: &Path) -> io::Result<()> {
        let earlier = self.times.iter().map(String::as_str);
        self.write(earlier.chain(time_of(snapshot)))
    }

    /// Forgets all but `remaining`, once they are removed.
    pub(super) fn keep_only(&self, remaining: Option<&Path>) -> io::Result<()> {
        self.write(remaining.and_then(time_of))
    }

    fn write<'a>(&self, times: impl IntoIterator<Item = &'a str>) -> io::Result<()> {
        match fs::remove_file(&self.note) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let lines: String = times.into_iter().flat_map(|time| [time, "\n"]).collect();
        if lines.is_empty() {
            return Ok(());
        }
        fs::File::create_new(&self.note)?.write_all(lines.as_bytes())
    }
}
