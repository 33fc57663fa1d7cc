//! `backup`.

use super::command;
use super::live_copy;
use etcd_base::args::{Flag, Parsed};
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_storage::offline::MemberDirs;
use etcdutl::data_dir::{DATA_DIR, WAL_DIR, directory, path};
use etcdutl::encryption::{KEY, master_keys};
use etcdutl::offline::with_private_umask;

const BACKUP_DIR: Flag<String> = Flag::new("backup-dir", "directory to copy to (required)");
const BACKUP_WAL_DIR: Flag<String> = Flag::new(
    "backup-wal-dir",
    "directory to copy the WAL to, if the WAL is kept outside the data directory",
);
const WITH_V3: Flag<bool> =
    Flag::new("with-v3", "has no effect: the keys of both API versions are always copied");

pub(super) static COMMAND: Command = Command {
    flags: &[
        BACKUP_DIR.spec,
        BACKUP_WAL_DIR.spec,
        DATA_DIR.spec,
        WAL_DIR.spec,
        WITH_V3.spec,
        KEY.spec,
    ],
    required: &[BACKUP_DIR.spec, DATA_DIR.spec],
    description: "You do not need to stop the member. The copy keeps the member's identity: \
        start the copy with --force-new-cluster.",
    run: Some(|command, parsed, _| {
        command.check(parsed).map_err(|why| Failure::new(ExitKind::Error, why))?;
        with_private_umask(backup, parsed)
    }),
    ..command(
        "backup",
        "--data-dir DIR --backup-dir DIR [flags]",
        "Copies the data directory of a member",
    )
};

fn backup(parsed: &Parsed) -> Result<(), Failure> {
    let (data_dir, wal_dir) = directory(parsed);
    let target = path(parsed, &BACKUP_DIR).unwrap_or_default();
    let target_wal = path(parsed, &BACKUP_WAL_DIR);
    let keys = master_keys(&parsed.values)?;
    let from = MemberDirs { root: &data_dir, wal: wal_dir.as_deref() };
    let to = MemberDirs { root: &target, wal: target_wal.as_deref() };
    live_copy::copy(from, to, &keys)
        .map_err(|error| Failure::new(ExitKind::Error, error.to_string()))
}
