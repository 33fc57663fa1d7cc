//! What `snapshot backup --service` does for `etcd-backup.service`. The unit cannot leave that to a
//! shell, which SELinux would report as a denial.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::backup::{KEEP, MAX_DISK_PERCENT, SETTINGS};
use crate::session::Environment;
use crate::session::client_log::log;
use etcd_base::args::Values;
use etcd_base::files::parent;
use etcd_command::failure::Failure;
use etcd_config::{Policy, Service, unknown_backup_variables};
use etcd_installation::Lasting;
use etcdutl::encryption::{ENCRYPT_TO, PLAINTEXT};

/// Sets the flags from the service's variables, and returns `BACKUP_DIR` if that is set.
pub(super) fn apply_variables<'a>(
    values: &mut Values,
    environment: &'a Environment,
) -> Result<Option<&'a str>, Failure> {
    let invalid = |name: &str, why: &str| Failure::bad_args(format!("{name} in {SETTINGS}: {why}"));
    for warning in unknown_backup_variables(environment.keys().map(String::as_str)) {
        log("warn", &[("msg", &warning)]);
    }
    for (name, flag, may_be_empty) in [
        ("BACKUP_KEEP", KEEP.spec, false),
        ("BACKUP_MAX_DISK_PERCENT", MAX_DISK_PERCENT.spec, true),
        ("BACKUP_PLAINTEXT", PLAINTEXT.spec, true),
    ] {
        let value = environment.get(name).filter(|value| !(may_be_empty && value.is_empty()));
        if let Some(value) = value.filter(|_| !values.is_given(&flag)) {
            values.set(&flag, value).map_err(|why| invalid(name, &why))?;
        }
    }
    if let Some(keys) = environment.get("BACKUP_ENCRYPT_TO").filter(|keys| !keys.is_empty()) {
        values.set(&ENCRYPT_TO, keys).map_err(|why| invalid("BACKUP_ENCRYPT_TO", &why))?;
    }
    match environment.get("BACKUP_DIR") {
        Some(dir) if dir.is_empty() => {
            Err(invalid("BACKUP_DIR", "the value is empty; specify a directory"))
        }
        dir => Ok(dir.map(String::as_str)),
    }
}

/// Fails if systemd would delete the backups in `dir` as soon as the service ends.
pub(super) fn check_lasts(dir: &Path) -> Result<(), Failure> {
    let backups = Lasting {
        what: "the backup directory",
        path: dir.to_owned(),
        is_file: false,
        setting: format!("BACKUP_DIR in {SETTINGS}"),
        safe_dir: "/var/backups/etcd-daily",
    };
    backups.check().map_err(|why| Failure::bad_args(format!("nothing was saved, because {why}")))
}

/// The member reports the settings of the backups, and runs as the same user as this unit. So if
/// their files cannot be read here, it needs a note of them.
pub(super) fn note_policy(environment: &Environment) {
    let unit_path = environment.get("SYSTEMD_UNIT_PATH").map(String::as_str);
    let unit = Service::find_unit(Policy::BACKUP_UNIT, unit_path);
    // Root writes nothing in a directory of the member's user.
    if unit.is_some_and(|unit| unit.launch().is_err()) && !rustix::process::geteuid().is_root() {
        let policy = Policy::default().with_backups(|name| environment.get(name).cloned());
        let note = Path::new(Policy::BACKUP_NOTE);
        // Without the note, doctor lists the settings as not checked.
        let _unwritten =
            fs::create_dir_all(parent(note)).and_then(|()| fs::write(note, policy.to_json()));
    }
}

/// Notes in the `usual` directory that the backups are in `dir`. `etcd-backup-first.timer` then saves
/// no further one, even if `etcd-generator` has not seen this `BACKUP_DIR`.
pub(super) fn note_directory(usual: &Path, dir: &Path) {
    let identity = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    if identity(usual) != identity(dir) {
        // Without the note, a start of the member only saves a further backup.
        let _unwritten = fs::create_dir_all(usual)
            .and_then(|()| fs::write(usual.join("elsewhere"), format!("{}\n", dir.display())));
    }
}
