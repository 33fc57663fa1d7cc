//! The command of `etcd-backup.service`.

use std::path::Path;
use std::process::Command;

use super::server::Kind;

/// The arguments of `etcdctl`, with `usual` in place of the unit's directory.
pub(crate) fn arguments(usual: &Path) -> Vec<String> {
    let unit = include_str!("../../../systemd/etcd-backup.service");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/etcdctl "));
    let words = line.unwrap().split(' ');
    words.map(|word| word.replace("/var/backups/etcd-daily", usual.to_str().unwrap())).collect()
}

/// The command without any variable.
pub(crate) fn command(usual: &Path) -> Command {
    let mut command = Command::new(Kind::Ours.program("etcdctl"));
    command.args(arguments(usual)).env_clear();
    command
}
