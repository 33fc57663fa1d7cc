//! Lets root work in its own directory below another user's. That user can rename the directory at
//! any moment, so root opens it once, and then reaches it only through the descriptor.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf, absolute};

use parking_lot::Mutex;

use super::control::untrusted_owner_on_way;
use super::resolved::{RootsLinks, are_hard_links_protected};
use super::{Resolved, has_roots_ids};

pub(super) const DESCRIPTORS: &str = "/proc/self/fd/";

/// The directories that stay open until the command ends, with their names.
static PINS: Mutex<Vec<(PathBuf, File)>> = Mutex::new(Vec::new());

/// A path to the same place that no other user can redirect, or `path` itself if none is needed or
/// possible. It is valid only in this process.
///
/// Root's own link counts as if its directory stood there. The user may have renamed either, so pin
/// only the place of a store, an archive or a snapshot, and never that of a key.
pub fn pinned(path: &Path) -> &Path {
    match pin(path) {
        Some(pinned) => Box::leak(pinned.into_boxed_path()),
        None => path,
    }
}

fn pin(path: &Path) -> Option<PathBuf> {
    if !has_roots_ids() {
        return None;
    }
    let path = absolute(path).ok()?;
    let name = path.ancestors().find(|above| above.is_dir())?;
    if untrusted_owner_on_way(&path).ok()?.is_none() && Resolved::new(name).is_ok() {
        return None;
    }
    // Otherwise the user could bring any of root's symbolic links here.
    let links = if are_hard_links_protected() { RootsLinks::Followed } else { RootsLinks::Checked };
    let dir = File::open(Resolved::with(name, links).ok()?.path()).ok()?;
    let fixed = Path::new(DESCRIPTORS).join(dir.as_raw_fd().to_string());
    fs::metadata(&fixed).ok().filter(|found| found.is_dir() && found.uid() == 0)?;
    PINS.lock().push((name.components().collect(), dir));
    Some(fixed.join(path.strip_prefix(name).ok()?))
}

/// The usual name of a path that may be [`pinned`], for people and for other processes.
pub fn unpinned(path: &Path) -> PathBuf {
    path.to_str().map_or_else(|| path.to_owned(), |text| unpinned_text(text).into())
}

/// Like [`unpinned`], for all paths in a message.
pub fn unpinned_text(text: &str) -> String {
    let pins = PINS.lock();
    let mut parts = text.split(DESCRIPTORS);
    let mut named = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|it: char| it.is_ascii_digit());
        let number = part.strip_suffix(rest).and_then(|digits| digits.parse().ok());
        named += &match pins.iter().find(|(_, dir)| Some(dir.as_raw_fd()) == number) {
            Some((name, _)) => format!("{}{rest}", name.display()),
            None => format!("{DESCRIPTORS}{part}"),
        };
    }
    named
}
