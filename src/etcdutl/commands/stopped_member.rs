//! The commands that work on the data directory of a stopped member: `backup`, `check v2store`,
//! `defrag` and `migrate`.

use std::path::Path;
use std::{env, process};

use super::command;
use crate::data_dir::{DATA_DIR, WAL_DIR, directory, failed, open, path};
use crate::encryption::{KEY, OLD_KEYS, master_keys};
use crate::offline::{backup_failure, with_private_umask};
use etcd_base::args::{Parsed, flags};
use etcd_base::types::byte_size::byte_size as size;
use etcd_base::types::range::{KeyRange, V2_PREFIX};
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show_help;
use etcd_migration::go::v2::V2Content;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::contents::database;
use etcd_snapshot::stopped_member::MemberCopy;
use etcd_storage::datadir::StoppedMember;
use etcd_storage::encryption::MasterKeys;
use etcd_storage::offline;
use etcd_storage::offline::MemberDirs;

flags! { BACKUP_FLAGS + [DATA_DIR, WAL_DIR, KEY, OLD_KEYS];
    BACKUP_DIR: String = "backup-dir", "directory to copy to (required)";
    BACKUP_WAL_DIR: String = "backup-wal-dir",
        "directory to copy the WAL to, if the WAL has its own directory";
    WITH_V3: bool = "with-v3", "back up the v3 data; must be true", default("true");
}

pub(super) static BACKUP: Command = Command {
    flags: BACKUP_FLAGS,
    required: &[BACKUP_DIR.spec, DATA_DIR.spec],
    run: Some(|_, parsed, _| with_private_umask(backup, parsed)),
    description: "Copies the data directory of a stopped member. The copy keeps the member's ID:\n\
         never start the copy while the original cluster is running. If that cluster is lost,\n\
         start the copy with --force-new-cluster.\n\
         For a running member, use `etcdctl snapshot save`.",
    example: "backup --data-dir /var/lib/etcd --backup-dir /backup/etcd",
    ..command("backup", "[flags]", "Creates an offline backup of a data directory")
};

fn backup(parsed: &Parsed) -> Result<(), Failure> {
    if !parsed.values.get(&WITH_V3) {
        let text = "--with-v3=false would leave out the database, so the backup would contain no \
             keys; omit the flag";
        return Err(Failure::bad_args(text));
    }
    let (data_dir, wal_dir) = directory(parsed);
    let target = path(parsed, &BACKUP_DIR).unwrap_or_default();
    let target_wal = path(parsed, &BACKUP_WAL_DIR);
    let keys = master_keys(&parsed.values)?;
    let from = MemberDirs { root: &data_dir, wal: wal_dir.as_deref() };
    let to = MemberDirs { root: &target, wal: target_wal.as_deref() };
    offline::copy(from, to, &keys).map_err(|error| failed(&error))?;
    eprintln!(
        "copied {} to {}: the copy has the same member ID",
        data_dir.display(),
        target.display()
    );
    Ok(())
}

pub(super) static CHECK: Command =
    command("check", "[command]", "Checks properties of a data directory");

pub(super) static CHECK_V2_STORE: Command = Command {
    flags: &[DATA_DIR.spec, WAL_DIR.spec, KEY.spec, OLD_KEYS.spec],
    required: &[DATA_DIR.spec],
    run: Some(|_, parsed, _| with_private_umask(check_v2_store, parsed)),
    description: "Fails if a data directory, of the Go etcd or of etcd in Rust, holds keys, users or roles of API\n\
                  version 2. A directory of etcd in Rust is copied to $TMPDIR for the check.",
    example: "check v2store --data-dir /var/lib/etcd",
    ..command("check v2store", "[flags]", "Checks for custom content of the v2store")
};

fn check_v2_store(parsed: &Parsed) -> Result<(), Failure> {
    let (data_dir, wal_dir) = directory(parsed);
    if database(&data_dir).is_file() {
        let content = V2Content::read(&data_dir, wal_dir.as_deref()).map_err(backup_failure)?;
        if !content.is_empty() {
            let text = format!("detected custom content in v2store: {content}");
            return Err(Failure::new(ExitKind::Error, text));
        }
    } else {
        let keys = master_keys(&parsed.values)?;
        let count =
            count_own_nodes(&data_dir, wal_dir.as_deref(), &keys).map_err(backup_failure)?;
        if count > 0 {
            let text = format!("detected custom content in v2store: {count} keys and directories");
            return Err(Failure::new(ExitKind::Error, text));
        }
    }
    show_help("No custom content found in both v2store and WAL records.\n")
}

/// Counts the v2 store nodes of a stopped member. The newest writes may be only in the WAL, and
/// replaying it changes the state, so this works on a copy.
fn count_own_nodes(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    keys: &MasterKeys,
) -> Result<u64, SnapshotError> {
    let member = StoppedMember::open(data_dir, wal_dir)?;
    let dir = env::temp_dir().join(format!("etcdutl-check-{}", process::id()));
    Ok(MemberCopy::new(&member, keys, &dir, false)?
        .reader
        .count(&KeyRange::prefix(V2_PREFIX.into())))
}

pub(super) static DEFRAG: Command = Command {
    flags: &[DATA_DIR.spec, WAL_DIR.spec, KEY.spec, OLD_KEYS.spec],
    required: &[DATA_DIR.spec],
    run: Some(|_, parsed, _| with_private_umask(defrag, parsed)),
    description: "Reclaims the space of deleted and compacted keys in the data directory of a stopped\n\
                  member. For a running member, use `etcdctl defrag`.",
    example: "defrag --data-dir /var/lib/etcd",
    ..command("defrag", "[flags]", "Defragments the storage in a data directory")
};

pub fn defrag(parsed: &Parsed) -> Result<(), Failure> {
    let (data_dir, wal_dir) = directory(parsed);
    let dir = data_dir.display();
    let keys = master_keys(&parsed.values)?;
    let sizes = offline::defragment(&data_dir, wal_dir.as_deref(), &keys).map_err(|error| {
        Failure::new(ExitKind::Error, format!("Failed to defragment etcd data[{dir}] ({error})"))
    })?;
    let before = size(sizes.before);
    let after = size(sizes.after);
    eprintln!("finished defragmenting directory {dir}: {before} before, {after} after");
    Ok(())
}

/// The oldest target version that etcd's `migrate` accepts.
const MIN_TARGET_VERSION: (u32, u32) = (3, 5);

flags! { MIGRATE_FLAGS + [DATA_DIR, KEY, OLD_KEYS];
    FORCE: bool = "force", "has no effect: all versions use the same data format";
    TARGET_VERSION: String = "target-version",
        "version of etcd to prepare for, as in 3.6 (required)";
}

pub(super) static MIGRATE: Command = Command {
    flags: MIGRATE_FLAGS,
    required: &[DATA_DIR.spec, TARGET_VERSION.spec],
    run: Some(|_, parsed, _| with_private_umask(migrate, parsed)),
    description: "The Go etcd changes its data format between versions. etcd in Rust uses the \
         same\n\
         format for all versions, so this command only reports that nothing has to be done.",
    example: "migrate --data-dir /var/lib/etcd --target-version 3.6",
    ..command("migrate", "[flags]", "Migrates a data directory to another version")
};

fn migrate(parsed: &Parsed) -> Result<(), Failure> {
    let text = parsed.values.text(&TARGET_VERSION);
    let version = text
        .split_once('.')
        .and_then(|(major, minor)| Some((major.parse::<u32>().ok()?, minor.parse::<u32>().ok()?)));
    let Some(version) = version else {
        let text = format!("wrong target version format, expected \"X.Y\", got {text:?}");
        return Err(Failure::bad_args(text));
    };
    if version < MIN_TARGET_VERSION {
        let text = format!("target version {text:?} not supported. Minimal \"3.5\"");
        return Err(Failure::bad_args(text));
    }
    open(parsed)?;
    eprintln!(
        "storage version up-to-date: data directories of etcd in Rust are the same for all \
         versions"
    );
    Ok(())
}
