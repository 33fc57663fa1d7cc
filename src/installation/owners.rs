//! Finds the files of a server that its user cannot write.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use etcd_base::files::{Account, parent};
use etcd_config::Config;
use etcd_storage::datadir::{is_ignored, list};

/// The command that gives `account` the store, the member file and the logs, as far as it is
/// locked out of them, as after root has run the server. Relative paths start at `directory`.
pub fn chown_command(config: &Config, account: Account, directory: &Path) -> Option<String> {
    let member = &config.member;
    let data_dir = directory.join(&member.data_dir);
    let parts = ["member", "member/wal", "member/state", "lock", "format", "fixtures", "proxy"];
    let mut paths: Vec<_> = parts.iter().map(|part| data_dir.join(part)).collect();
    paths.retain(|part| account.is_locked_out_below(part));
    let is_stores = |dir: &Path| {
        dir.join("member").is_dir()
            || dir.join("STORE").is_file()
            || holds_only(dir, account, is_ignored)
    };
    if (!paths.is_empty() || account.is_locked_out_of(&data_dir)) && is_stores(&data_dir) {
        paths.push(data_dir);
    }
    let wal_dir = member.wal_dir.as_ref().map(|dir| directory.join(dir));
    paths.extend(wal_dir.filter(|dir| is_stores(dir) && account.is_locked_out_below(dir)));

    let logs = config.log_files().into_iter().chain(config.audit.file().map(Path::to_path_buf));
    let mut files: Vec<_> = logs.map(|file| directory.join(file)).collect();
    for dir in files.iter().map(|file| parent(file)) {
        let is_log = |path: &Path| files.iter().any(|file| is_rotated_from(path, file));
        if is_private(dir) && account.is_locked_out_of(dir) && holds_only(dir, account, is_log) {
            paths.push(dir.to_owned());
        }
    }
    // A server replaces its member file, so it only has to read the present one.
    let member_file = member.member_file.as_ref().map(|file| directory.join(file));
    files.extend(member_file.filter(|file| is_private(file)));
    files.retain(|file| file.is_file() && account.is_locked_out_of(file));
    // The user may have written the settings, and named any file of root's.
    files.retain(|file| {
        is_in_directory_of(account, file) || file.extension() == Some("log".as_ref())
    });
    account.chown_command(&[paths, files].concat())
}

fn is_in_directory_of(account: Account, path: &Path) -> bool {
    fs::metadata(parent(path)).is_ok_and(|above| above.uid() == account.uid)
}

fn is_private(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.mode() & 0o077 == 0)
}

fn is_rotated_from(path: &Path, log: &Path) -> bool {
    path.to_string_lossy().starts_with(&*log.with_extension("").to_string_lossy())
}

/// A setting may name a directory such as `/root`, which nobody should give away. One that cannot be
/// listed is judged by where it is.
fn holds_only(dir: &Path, account: Account, is_own: impl Fn(&Path) -> bool) -> bool {
    match list(dir) {
        Ok(paths) => paths.iter().all(|path| is_own(path)),
        Err(_) => dir.to_string_lossy().contains("etcd") || is_in_directory_of(account, dir),
    }
}
