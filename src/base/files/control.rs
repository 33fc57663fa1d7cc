//! Who besides root can redirect a path. Root works there with its own IDs only if nobody can.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, absolute};

use super::has_roots_ids;
use super::resolved::{RootsLinks, walk};

pub(super) const TRUSTED: &str = "ETCD_TRUSTED_UIDS";
/// The user and the group that own nothing. A user namespace shows it for IDs that it does not map.
pub(super) const NOBODY: u32 = 65534;

/// Whether a user is root, could be root anyway, or is named by the operator.
pub fn is_trusted(uid: u32) -> bool {
    let lists = |name| {
        std::env::var(name).is_ok_and(|list| list.split(',').any(|it| it.trim().parse() == Ok(uid)))
    };
    let is_in_namespace = || {
        fs::read_to_string("/proc/self/uid_map")
            .is_ok_and(|map| !map.contains(&u32::MAX.to_string()))
    };
    uid == 0 || lists(TRUSTED) || lists("SUDO_UID") || (uid == NOBODY && is_in_namespace())
}

/// The directories on the way to `path`, and itself, as far as they exist.
fn way_to(path: &Path) -> io::Result<Vec<Metadata>> {
    let mut passed = Vec::new();
    for above in absolute(path)?.ancestors() {
        // The last step is taken from `above` itself, and so lists it.
        match walk(&above.join(".."), RootsLinks::Checked, &mut passed) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                passed.clear()
            }
            _ => break,
        }
    }
    Ok(passed)
}

/// Fails if a user who is not trusted owns a directory on the way to `path`. `obstacle` says why
/// root does not become that user, and what to do.
pub(super) fn check_only_roots(path: &Path, obstacle: &str) -> io::Result<()> {
    untrusted_owner_on_way(path)?.map_or(Ok(()), |uid| Err(refusal(path, uid, obstacle)))
}

pub(super) fn untrusted_owner_on_way(path: &Path) -> io::Result<Option<u32>> {
    Ok(way_to(path)?.iter().map(MetadataExt::uid).rfind(|uid| !is_trusted(*uid)))
}

/// Fails if root works with its own IDs, and another user has made a part of `path` first in a
/// directory such as `/tmp`. Call it once the path exists.
pub fn check_not_preempted(path: &Path) -> io::Result<()> {
    if !has_roots_ids() {
        return Ok(());
    }
    super::check_path(path)?;
    let way = way_to(path)?;
    let below_shared = way.iter().skip_while(|dir| dir.mode() & 0o022 == 0).skip(1);
    let owner = below_shared.map(MetadataExt::uid).find(|uid| !is_trusted(*uid));
    owner.map_or(Ok(()), |uid| Err(refusal(path, uid, "Choose another directory")))
}

fn refusal(path: &Path, uid: u32, obstacle: &str) -> io::Error {
    io::Error::other(format!(
        "the user with ID {uid} can redirect {} to other files, so the path is not safe for root \
         to use. {obstacle}; or stop that user's processes and set {TRUSTED}={uid}",
        path.display()
    ))
}
