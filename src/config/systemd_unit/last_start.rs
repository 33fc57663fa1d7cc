//! What root has found out before the last start of a unit, kept in `/run` for the unit's user.
//!
//! Drop-ins and environment files are often closed to that user, and its sandbox hides the reason
//! for a denial.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Directives, Launch};
use etcd_base::files::create_private;
use etcd_base::types::go_formats::io_error;

const DIRECTORY: &str = "/run/etcd-setup";

#[derive(Serialize, Deserialize)]
struct Settings {
    directives: Directives,
    variables: Vec<(String, String)>,
    sources: BTreeMap<String, String>,
}

pub(super) fn write_settings(
    unit: &str,
    directives: Directives,
    Launch { variables, sources, .. }: Launch,
    uid: u32,
) -> Result<(), String> {
    let text = serde_json::to_string(&Settings { directives, variables, sources });
    write(&file(unit, "json"), &text.map_err(|error| error.to_string())?, uid)
}

pub(super) fn read_settings(unit: &str) -> Option<(Directives, Launch)> {
    let Settings { directives, variables, sources } =
        serde_json::from_str(&read(&file(unit, "json"))?).ok()?;
    Some((directives, Launch { variables, sources, ..Launch::default() }))
}

/// Records what keeps `unit` from working. An empty text says that nothing does.
pub fn write_denial(unit: &str, text: &str, uid: u32) -> Result<(), String> {
    write(&file(unit, "denial"), text, uid)
}

/// `None` if nothing was denied, or if this process has another user than `unit`.
pub fn read_denial(unit: &str) -> Option<String> {
    read(&file(unit, "denial")).filter(|text| !text.is_empty())
}

fn file(unit: &str, extension: &str) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{unit}.{extension}"))
}

fn write(path: &Path, text: &str, uid: u32) -> Result<(), String> {
    let new = path.with_extension("new");
    let replace = || -> io::Result<()> {
        fs::create_dir_all(DIRECTORY)?;
        fs::set_permissions(DIRECTORY, Permissions::from_mode(0o755))?;
        match fs::remove_file(&new) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => create_private(&new, text.as_bytes())?,
        }
        chown(&new, Some(uid), None)?;
        fs::rename(&new, path)
    };
    replace().map_err(|error| format!("cannot write {}: {}", path.display(), io_error(&error)))
}

/// Only the file's owner trusts it, because the owner can change it.
fn read(path: &Path) -> Option<String> {
    let is_own = fs::metadata(path).ok()?.uid() == rustix::process::geteuid().as_raw();
    fs::read_to_string(path).ok().filter(|_| is_own)
}
