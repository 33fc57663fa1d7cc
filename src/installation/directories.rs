//! Gives the package's directories to the user of their unit, before each start.
//!
//! systemd's `StateDirectory=` would, but it fails on a symbolic link, and systemd 219 lacks it.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::ServiceUser;
use crate::route::resolve;
use crate::service_user::is_packages_user;
use etcd_base::types::go_formats::io_error;
use etcd_base::types::pki_files::DEFAULT_DIR as PKI;

pub(crate) const DATA: &str = "/var/lib/etcd";
pub(crate) const LOGS: &str = "/var/log/etcd";
const ARCHIVE: &str = "/var/lib/etcd-archive";
const ISSUER_LOGS: &str = "/var/log/etcd-issuer";
pub(crate) const ISSUER_PKI: &str = "/etc/etcd/pki-issuer";
const MODE: u32 = 0o700;

pub(crate) fn is_packages(dir: &Path) -> bool {
    let all = [DATA, LOGS, ARCHIVE, ISSUER_LOGS, PKI, ISSUER_PKI];
    all.iter().any(|own| resolve(own.as_ref()) == dir)
}

fn owned_by(unit: &str) -> &'static [&'static str] {
    match unit {
        "etcd.service" => &[PKI, DATA, LOGS],
        "etcd-archive.service" => &[ARCHIVE],
        "etcd-issuer.service" => &[ISSUER_LOGS],
        _ => &[],
    }
}

/// The directories, without links, that [`prepare_directories`] would create or give to `user`.
pub(crate) fn to_be_prepared(unit: &str, user: &ServiceUser) -> Vec<PathBuf> {
    let changes = |dir: &&Path| is_missing(dir) || is_to_be_taken(dir, user);
    owned_by(unit).iter().map(Path::new).filter(changes).map(resolve).collect()
}

/// Returns an error for each directory that could not be prepared.
pub fn prepare_directories(unit: &str, user: &ServiceUser) -> Vec<String> {
    // The discovery service has its data beside the member's, and leaves the owner to the member.
    let shared = (unit == "etcd-discovery.service" && is_missing(DATA.as_ref())).then_some(&DATA);
    let errors = owned_by(unit).iter().chain(shared).filter_map(|dir| {
        let error = io_error(&prepare(dir.as_ref(), user).err()?);
        Some(format!("cannot give {dir} to the user {}: {error}", user.name))
    });
    errors.collect()
}

fn prepare(dir: &Path, user: &ServiceUser) -> io::Result<()> {
    if is_missing(dir) {
        DirBuilder::new().mode(MODE).create(dir)?;
        chown(dir, Some(user.uid), Some(user.gid))?;
    } else if is_to_be_taken(dir, user) {
        // chown(1) follows no link below the directory, and changes the directory itself last.
        let mut chown = Command::new("chown");
        let owner = format!("{}:{}", user.uid, user.gid);
        let output = chown.args(["-R", "-h", &owner]).arg(resolve(dir)).output()?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(said.lines().next().unwrap_or_default().to_owned()));
        }
    }
    let is_loose = |found: fs::Metadata| found.uid() == user.uid && found.mode() & 0o777 != MODE;
    // Others may be meant to read the certificates.
    if dir != Path::new(PKI) && dir.metadata().is_ok_and(is_loose) {
        fs::set_permissions(dir, Permissions::from_mode(MODE))?;
    }
    Ok(())
}

/// A link that leads nowhere is not missing: its disk may not be mounted.
fn is_missing(dir: &Path) -> bool {
    dir.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// A link may lead to a directory that others use too, and root may keep the certificates on
/// purpose. Those are taken only from the package's own user, or while they are empty.
fn is_to_be_taken(dir: &Path, user: &ServiceUser) -> bool {
    let Ok(found) = dir.metadata() else { return false };
    let is_empty = || {
        fs::read_dir(dir).is_ok_and(|all| all.flatten().all(|it| it.file_name() == "lost+found"))
    };
    let is_exclusive = !dir.is_symlink() && dir != Path::new(PKI);
    found.uid() != user.uid && (is_exclusive || is_empty() || is_packages_user(found.uid()))
}
