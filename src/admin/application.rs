//! The applications whose client certificates this machine renews: one JSON file each, in a
//! directory of root's. The certificates lie elsewhere, and belong to the applications.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use etcd_base::files::{Resolved, parent};
use etcd_pki::certs::{CertError, Files, Layout, Purpose, read_json};

pub const DEFAULT_DIR: &str = "/etc/etcd/applications";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Application {
    /// The common name of its certificate.
    pub name: String,
    pub pki_dir: PathBuf,
    pub uid: u32,
    pub gid: u32,
    /// A shell command; may be empty.
    #[serde(default)]
    pub on_renew: String,
}

/// The files in `dir` that describe an application, sorted.
pub fn files_in(dir: &Path) -> Result<Vec<PathBuf>, CertError> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|source| CertError::Read { path: dir.to_owned(), source })?,
    };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|end| end == "json"));
    paths.sort();
    Ok(paths)
}

/// Fails if anybody but this user and root can change `path`, and so the commands that are run.
pub(super) fn protected(path: &Path) -> Result<Resolved, CertError> {
    let to_error = |source| CertError::Read { path: path.to_owned(), source };
    let resolved = Resolved::new(path).map_err(to_error)?;
    let found = resolved.path().metadata().map_err(to_error)?;
    if [0, rustix::process::geteuid().as_raw()].contains(&found.uid()) && found.mode() & 0o022 == 0
    {
        return Ok(resolved);
    }
    let detail = "another user can change this path, which would let that user run commands as root when a \
         certificate is renewed; check the contents, change the owner to root, and run chmod go-w \
         on the path";
    Err(CertError::Content { what: path.display().to_string(), detail: detail.to_owned() })
}

impl Application {
    pub fn read(path: &Path) -> Result<Self, CertError> {
        protected(parent(path))?;
        let missing =
            || CertError::Read { path: path.to_owned(), source: ErrorKind::NotFound.into() };
        read_json(protected(path)?.path())?.ok_or_else(missing)
    }

    pub fn layout(&self) -> Layout {
        Layout::of(&self.pki_dir)
    }

    pub fn files(&self) -> Files {
        self.layout().pair(Purpose::Client, &self.name)
    }
}
