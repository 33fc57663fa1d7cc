//! Master keys for tests, the search for plaintext, and the switch that runs the durability and
//! fault tests with encryption at rest and the audit log.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

pub(crate) const KEY: &str = "ETCD_ENCRYPTION_KEY";
pub(crate) const OLD_KEYS: &str = "ETCD_ENCRYPTION_OLD_KEYS";

/// Writes test key `number` into `dir` and returns its path. It is the same key everywhere.
pub(crate) fn key_file(dir: &Path, number: u8) -> String {
    let path = dir.join(format!("master-{number}.key"));
    if !path.exists() {
        let file = fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
        writeln!(file.unwrap(), "{}", STANDARD.encode([number; 32])).unwrap();
    }
    path.to_str().unwrap().to_owned()
}

/// The variables that turn both on for a member in `home`, if `ETCD_FAULT_HARDENED` is set.
pub(crate) fn environment(home: &Path) -> Vec<(String, String)> {
    if std::env::var_os("ETCD_FAULT_HARDENED").is_none() {
        return Vec::new();
    }
    let audit_log = home.join("audit.log").to_str().unwrap().to_owned();
    vec![(KEY.to_owned(), key_file(home, 1)), ("ETCD_AUDIT_LOG_OUTPUT".to_owned(), audit_log)]
}

/// The files at or below `path` that hold any of `markers`. No process may be writing there.
pub(crate) fn files_with(markers: &[&str], path: &Path) -> Vec<PathBuf> {
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").arg("-rlF").args(markers.iter().flat_map(|marker| ["-e", marker]));
    let ended = grep.arg(path).output().unwrap();
    assert!(matches!(ended.status.code(), Some(0 | 1)), "{ended:?}");
    String::from_utf8(ended.stdout).unwrap().lines().map(PathBuf::from).collect()
}
