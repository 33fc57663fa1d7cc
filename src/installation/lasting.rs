//! The files that a member must find again after a stop.

use std::path::{Path, PathBuf};

use crate::denial::Sandbox;
use crate::directories::{DATA, LOGS};
use crate::{Installation, Lasting};
use etcd_base::types::pki_files::DEFAULT_DIR as PKI;
use etcd_config::{Config, ProxyMode};

impl Installation {
    /// Why the member would refuse to start, for each of its files in the unit's private `/tmp`.
    pub fn private_tmp_errors(&self) -> Vec<String> {
        let config = self.launch.load_unchecked();
        let Some(unit) = self.unit().filter(|_| config.proxying.mode == ProxyMode::Off) else {
            return Vec::new();
        };
        let name = unit.service.name();
        let sandbox = Sandbox(&unit.directives);
        let files = lasting_files(&config, &self.launch.directory);
        files.iter().filter_map(|file| file.foresee(&name, &sandbox)).collect()
    }
}

/// Relative paths start at `directory`. Files that the member only reads are not among them,
/// because a command of the unit may fetch those at each start.
pub fn lasting_files(config: &Config, directory: &Path) -> Vec<Lasting> {
    let member = &config.member;
    let dir = |what, name: &str, safe_dir, path: Option<&Path>| {
        let setting = format!("the setting {name}");
        Some(Lasting { what, path: directory.join(path?), is_file: false, setting, safe_dir })
    };
    let file = |what, name, safe_dir, path| {
        dir(what, name, safe_dir, path).map(|it| Lasting { is_file: true, ..it })
    };
    let named = [
        dir("the data directory", "data-dir", DATA, Some(&member.data_dir)),
        dir("the WAL directory", "wal-dir", DATA, member.wal_dir.as_deref()),
        dir("the certificate directory", "pki-dir", DATA, config.pki_dir.as_deref()),
        file("the member file", "member-file", PKI, member.member_file.as_deref()),
        file("the audit log", "audit-log-output", LOGS, config.audit.file()),
    ];
    let links = links_in(&directory.join(&member.data_dir)).map(|path| Lasting {
        what: "the symbolic link",
        path,
        is_file: false,
        setting: "the link's target".to_owned(),
        safe_dir: DATA,
    });
    named.into_iter().flatten().chain(links).collect()
}

/// The symbolic links that move essential parts of a data directory to another disk.
pub fn links_in(data_dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let parts = ["member", "member/wal", "member/state"].map(|part| data_dir.join(part));
    parts.into_iter().filter(|path| path.is_symlink())
}
