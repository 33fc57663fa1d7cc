//! Copies, modes and tarballs.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::command::succeeds;

pub(crate) fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Keeps owners, modes and times.
#[track_caller]
pub(crate) fn copy_dir(from: &Path, to: &Path) {
    succeeds(Command::new("cp").arg("-a").args([from, to]));
}

pub(crate) fn unpack(tarball: &Path) -> TempDir {
    let unpacked = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(tarball).arg("-C").arg(unpacked.path()).arg("--no-same-owner");
    assert!(tar.status().unwrap().success(), "{}", tarball.display());
    unpacked
}
