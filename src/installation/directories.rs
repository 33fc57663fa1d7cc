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
use crate::service_user::{PACKAGES_USER, is_packages_user};
use etcd_base::files::parent;
use etcd_base::types::go_formats::io_error;
use etcd_base::types::pki_files::DEFAULT_DIR as PKI;

pub(crate) const DATA: &str = "/var/lib/etcd";
pub(crate) const LOGS: &str = "/var/log/etcd";
const ARCHIVE: &str = "/var/lib/etcd-archive";
/// Apart from the data, so that whatever wipes `/var/lib/etcd*` leaves the snapshots.
const BACKUPS: &str = "/var/backups/etcd-daily";
const ISSUER_LOGS: &str = "/var/log/etcd-issuer";
pub(crate) const ISSUER_PKI: &str = "/etc/etcd/pki-issuer";
const MODE: u32 = 0o700;

pub(crate) fn is_packages(dir: &Path) -> bool {
    let all = [DATA, LOGS, ARCHIVE, BACKUPS, ISSUER_LOGS, PKI, ISSUER_PKI];
    all.iter().any(|own| resolve(own.as_ref()) == dir)
}

pub(crate) fn is_of_unit(unit: &str, dir: &Path) -> bool {
    let keys = (unit == "etcd-issuer.service").then_some(&ISSUER_PKI);
    owned_by(unit).iter().chain(keys).any(|own| resolve(own.as_ref()) == dir)
}

fn owned_by(unit: &str) -> &'static [&'static str] {
    match unit {
        "etcd.service" => &[PKI, DATA, LOGS],
        "etcd-archive.service" => &[ARCHIVE],
        "etcd-backup.service" => &[BACKUPS],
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
    let issuer =
        (unit == "etcd.service" && is_missing(PKI.as_ref()) && is_missing(ISSUER_PKI.as_ref()))
            .then(|| ServiceUser::named(Some("etcd-issuer"), None).ok());
    let of_issuer = issuer.iter().flatten().map(|issuer| (&ISSUER_PKI, issuer));
    let all = owned_by(unit).iter().chain(shared).map(|dir| (dir, user)).chain(of_issuer);
    let errors = all.filter_map(|(dir, user)| {
        let error = io_error(&prepare(dir.as_ref(), user).err()?);
        Some(format!("cannot give {dir} to the user {}: {error}", user.name))
    });
    errors.collect()
}

/// Creates the package's directories for certificates again, if somebody has deleted them. It does
/// nothing where the package has not created its users.
pub fn restore_pki_directories() -> Result<(), String> {
    let Ok(issuer) = ServiceUser::named(Some("etcd-issuer"), None) else { return Ok(()) };
    let member = ServiceUser::named(Some(PACKAGES_USER), None)?;
    for (dir, user) in [(PKI, member), (ISSUER_PKI, issuer)] {
        if is_missing(dir.as_ref()) {
            let created = prepare(dir.as_ref(), &user);
            created.map_err(|error| format!("cannot create {dir}: {}", io_error(&error)))?;
        }
    }
    Ok(())
}

/// The missing directories above `dir` become root's, and open to all.
pub(crate) fn create_for(dir: &Path, user: &ServiceUser) -> io::Result<()> {
    let above = Vec::from_iter(parent(dir).ancestors().take_while(|it| is_missing(it)));
    for missing in above.into_iter().rev() {
        fs::create_dir(missing)?;
        fs::set_permissions(missing, Permissions::from_mode(0o755))?;
    }
    DirBuilder::new().mode(MODE).create(dir)?;
    chown(dir, Some(user.uid), Some(user.gid))
}

fn prepare(dir: &Path, user: &ServiceUser) -> io::Result<()> {
    if is_missing(dir) {
        return create_for(dir, user);
    }
    let is_taken = is_to_be_taken(dir, user);
    if is_taken {
        // chown(1) follows no link below the directory, and changes the directory itself last.
        let mut chown = Command::new("chown");
        let owner = format!("{}:{}", user.uid, user.gid);
        let output = chown.args(["-R", "-h", &owner]).arg(resolve(dir)).output()?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(said.lines().next().unwrap_or_default().to_owned()));
        }
    }
    // Any other mode is the administrator's choice, as for a reader of the logs. The member would
    // refuse a data directory that is open.
    let is_store = dir.join("member").is_dir() && dir.metadata()?.uid() == user.uid;
    if is_store || (is_taken && dir != Path::new(PKI)) {
        fs::set_permissions(dir, Permissions::from_mode(MODE))?;
    }
    Ok(())
}

/// A link that leads nowhere is not missing: its disk may not be mounted.
fn is_missing(dir: &Path) -> bool {
    dir.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// A link may lead to a directory that others use too, and root may keep the certificates on
/// purpose. Those are taken only from the service's former user, or while they are empty.
fn is_to_be_taken(dir: &Path, user: &ServiceUser) -> bool {
    let Ok(found) = dir.metadata() else { return false };
    let is_empty = || {
        fs::read_dir(dir).is_ok_and(|all| all.flatten().all(|it| it.file_name() == "lost+found"))
    };
    let is_exclusive = !dir.is_symlink() && dir != Path::new(PKI);
    let is_of_former_user = dir == Path::new(PKI)
        && found.mode() & 0o777 == MODE
        && fs::metadata(DATA).is_ok_and(|data| data.uid() == found.uid());
    found.uid() != user.uid
        && (is_of_former_user || is_exclusive || is_empty() || is_packages_user(found.uid()))
}
