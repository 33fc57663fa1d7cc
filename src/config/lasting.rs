//! The files that a member must find again after a stop.

use std::path::{Path, PathBuf};

use crate::Config;
use etcd_base::systemd::Lasting;

const DATA: &str = "/var/lib/etcd";
const PKI: &str = "/etc/etcd/pki";

#[doc(hidden)]
impl Config {
    /// Relative paths start at `directory`. Files that the member only reads are not among them,
    /// because a command of the unit may fetch those at each start.
    pub fn lasting_files(&self, directory: &Path) -> Vec<Lasting> {
        let member = &self.member;
        let dir = |what, name: &str, place, path: Option<&Path>| {
            let setting = format!("the setting {name}");
            Some(Lasting { what, path: directory.join(path?), is_file: false, setting, place })
        };
        let file = |what, name, place, path| {
            dir(what, name, place, path).map(|it| Lasting { is_file: true, ..it })
        };
        let named = [
            dir("the data directory", "data-dir", DATA, Some(&member.data_dir)),
            dir("the WAL directory", "wal-dir", DATA, member.wal_dir.as_deref()),
            dir("the certificate directory", "pki-dir", DATA, self.pki_dir.as_deref()),
            file("the member file", "member-file", PKI, member.member_file.as_deref()),
            file("the audit log", "audit-log-output", "/var/log/etcd", self.audit.file()),
        ];
        let links = links_in(&directory.join(&member.data_dir)).map(|path| Lasting {
            what: "the symbolic link",
            path,
            is_file: false,
            setting: "the link's target".to_owned(),
            place: DATA,
        });
        named.into_iter().flatten().chain(links).collect()
    }
}

/// The symbolic links that move essential parts of a data directory to another disk.
#[doc(hidden)]
pub fn links_in(data_dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let parts = ["member", "member/wal", "member/state"].map(|part| data_dir.join(part));
    parts.into_iter().filter(|path| path.is_symlink())
}
