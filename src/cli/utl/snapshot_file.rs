//! The snapshot file that a command reads.

use std::path::{Path, PathBuf};

use super::offline::refused;
use crate::backup::BackupError;
use crate::backup::contents::Contents;
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::Parsed;
use crate::storage::datadir::StoppedMember;

/// The only argument.
pub(super) fn argument(parsed: &Parsed, command: &str) -> Result<PathBuf, Failure> {
    match parsed.arguments.as_slice() {
        [path] => Ok(path.into()),
        _ => Err(Failure::bad_args(format!("{command} requires exactly one argument"))),
    }
}

/// Opens it, and leaves the file as it is.
pub(super) fn open(path: &Path) -> Result<Contents, Failure> {
    if let Some(member) = StoppedMember::locate(path) {
        let text = format!(
            "{} is no snapshot file: this etcd keeps a member in another format; stop it and make one with \
             `etcdutl snapshot save FILE --data-dir {}`",
            path.display(),
            member.display()
        );
        return Err(Failure::new(Exit::Error, text));
    }
    // The original looks first whether it is there.
    std::fs::metadata(path).map_err(|source| {
        refused(BackupError::Open { what: "stat", path: path.to_path_buf(), source })
    })?;
    Contents::open(path, false).map_err(refused)
}
