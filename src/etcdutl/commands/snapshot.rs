//! The commands that read or write a snapshot file: `snapshot save|restore|status` and `hashkv`.

use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use rustix::io::Errno;

use super::command;
use crate::data_dir::{WAL_DIR, failed, path};
use crate::encryption::{ENCRYPT_TO, IDENTITY, KEY, OLD_KEYS, identities, master_keys, recipients};
use crate::global_flags::{TIMEOUT, WRITE_OUT, level};
use crate::new_cluster::{
    ADVERTISE, BUMP_REVISION, INITIAL_CLUSTER, MARK_COMPACTED, NAME, NEW_WAL_DIR, OUTPUT_DIR,
    OutputDir, TOKEN, added, bump, new_cluster,
};
use crate::offline::{backup_failure, interrupt_flag, with_private_umask};
use etcd_base::args::{Flag, Parsed, Spec, flags};
use etcd_base::files;
use etcd_base::types::byte_size::byte_size as size;
use etcd_base::types::version::Level;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::format::field;
use etcd_command::format::{Format, table};
use etcd_command::output::{show, show_help};
use etcd_command::runtime::block_on;
use etcd_command::{Arguments, Command};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::contents::Contents;
use etcd_snapshot::restore::{self, Snapshot};
use etcd_snapshot::snapshot_file;
use etcd_snapshot::status::{self, Status};
use etcd_snapshot::stopped_member;
use etcd_storage::datadir::{StoppedMember, flock_with_timeout};

pub(super) static GROUP: Command = command("snapshot", "[command]", "Manages snapshots");

flags! { SAVE_FLAGS + [WAL_DIR, KEY, OLD_KEYS, ENCRYPT_TO];
    SOURCE_DIR: String = "data-dir",
        "data directory of a stopped member, or DATA-DIR/member (required)";
    SKIP_WAL: bool = "skip-wal", "ignore a lost or damaged WAL; the newest writes may be missing";
}

pub(super) static SAVE: Command = Command {
    flags: SAVE_FLAGS,
    run: Some(|_, parsed, _| with_private_umask(save, parsed)),
    description: "Saves a snapshot of a stopped member, including all its WAL entries. The \
         member's files\n\
         are only read; the command needs space for a copy of the files next to the snapshot. For\n\
         a running member, use `etcdctl snapshot save`.",
    example: "snapshot save backup.db --data-dir /var/lib/etcd",
    ..command("snapshot save", "<filename> [flags]", "Stores a snapshot of a stopped member")
};

/// `etcdutl snapshot save`. Without `--data-dir` it only refers to `etcdctl`, as in etcd 3.5.
fn save(parsed: &Parsed) -> Result<(), Failure> {
    let Some(data_dir) = path(parsed, &SOURCE_DIR) else {
        eprintln!(
            "Command \"save\" is deprecated, Use `etcdctl snapshot save` to download snapshot"
        );
        let text = "In order to download snapshot use: `etcdctl snapshot save ...`";
        return Err(Failure::bad_args(text));
    };
    let target = argument(parsed, "snapshot save")?;
    let keys = master_keys(&parsed.values)?;
    let recipients = recipients(&parsed.values)?;
    let member = StoppedMember::open(&data_dir, path(parsed, &WAL_DIR).as_deref());
    let member = member.map_err(|error| failed(&error))?;
    let stop = interrupt_flag()?;
    let skip_wal = parsed.values.get(&SKIP_WAL);
    let revision =
        stopped_member::save(&member, &keys, files::pinned(&target), &recipients, skip_wal, &stop)
            .map_err(backup_failure)?;
    eprintln!("saved revision {revision} of {}", data_dir.display());
    if skip_wal {
        eprintln!(
            "warning: --skip-wal left out the WAL; unless the member was shut down cleanly, the \
             snapshot may lack up to 90 s of acknowledged writes, and more after a power cut"
        );
    }
    if keys.all().next().is_some() && recipients.is_empty() {
        eprintln!("the snapshot is in plaintext: --encrypt-to encrypts it");
    }
    show(format!("Snapshot saved at {}\n", target.display()).as_bytes())
}

const MEMORY_MAP_SIZE: Flag<u64> =
    Flag::new("initial-memory-map-size", "has no effect: the file is read in chunks, not mapped");
const SKIP_HASH_CHECK: Flag<bool> =
    Flag::new("skip-hash-check", "ignore the integrity hash, which a copy of member/snap/db lacks");

/// The flags of `snapshot restore`. `etcdctl` has the same ones, with another default for
/// `--initial-memory-map-size`.
pub const fn restore_flags(memory_map_size: &'static str) -> [Spec; 13] {
    [
        BUMP_REVISION.spec,
        OUTPUT_DIR.spec,
        ADVERTISE.spec,
        INITIAL_CLUSTER.spec,
        TOKEN.spec,
        MEMORY_MAP_SIZE.default(memory_map_size).spec,
        MARK_COMPACTED.spec,
        NAME.spec,
        SKIP_HASH_CHECK.spec,
        NEW_WAL_DIR.spec,
        IDENTITY.spec,
        KEY.spec,
        OLD_KEYS.spec,
    ]
}

pub(super) static RESTORE: Command = Command {
    flags: &restore_flags("10737418240"),
    run: Some(|_, parsed, _| with_private_umask(restore, parsed)),
    description: "Creates the data directory of a member of a new cluster from a snapshot. For a cluster\n\
         of several members, run this command for each member with the same file and the same\n\
         --initial-cluster, and start the members together.\n\
         \n\
         Instead of a snapshot file, you may pass the data directory of a stopped member, as\n\
         DIR or as DIR/member/snap/db.\n\
         \n\
         Clients that remember revisions, as Kubernetes does, need --bump-revision 1000000000\n\
         --mark-compacted if anything was written after the snapshot.",
    example: "snapshot restore backup.db --data-dir /var/lib/etcd",
    ..command("snapshot restore", "<filename> [flags]", "Restores a snapshot to a data directory")
};

pub fn restore(parsed: &Parsed) -> Result<(), Failure> {
    let file = argument(parsed, "snapshot restore")?;
    let values = &parsed.values;
    let bump = bump(values)?;
    let output = OutputDir::of(parsed)?;
    let failure = |text: String| Failure::new(ExitKind::Error, text);
    let founding = block_on(new_cluster(parsed)).map_err(failure)??;
    let identity = founding.identity;
    let stop = interrupt_flag()?;
    let keys = &master_keys(values)?;
    let identities = &identities(values)?;
    let (data_dir, new) = output.begin(keys, &stop)?;
    eprintln!("restoring snapshot {} into {}", file.display(), data_dir.display());
    let snapshot =
        Snapshot { path: &file, check_hash: !values.get(&SKIP_HASH_CHECK), bump, identities, keys };
    let added = added(&founding.members);
    let restored = restore::restore(&snapshot, new, founding, &stop);
    let built = restored.map_err(backup_failure)?;
    eprintln!(
        "{added}restored snapshot: revision {}, {} records; the directory belongs to member {} \
         of cluster {}",
        built.revision, built.records, identity.member, identity.cluster
    );
    Ok(())
}

pub(super) static STATUS: Command = Command {
    flags: &[IDENTITY.spec, KEY.spec, OLD_KEYS.spec],
    run: Some(|_, parsed, _| {
        with_private_umask(|parsed| snapshot_status(parsed, level(parsed)), parsed)
    }),
    description: "Checks a snapshot, or a copy of member/snap/db, and prints its hash, revision, \
         total keys\n\
         and total size. With --emulated-version=3.7, the key count includes only live keys\n\
         instead of all records, and the storage version is also printed.",
    example: "snapshot status backup.db -w table",
    ..command("snapshot status", "<filename> [flags]", "Prints the status of a snapshot file")
};

/// etcd 3.5 counts the records of all buckets. etcd 3.7 counts the live keys, and adds the storage
/// version, which is empty for a file of etcd 3.5. A version that the file has is printed at both
/// levels.
pub fn snapshot_status(parsed: &Parsed, level: Level) -> Result<(), Failure> {
    let path = argument(parsed, "snapshot status")?;
    let format = Format::parse(parsed.values.text(&WRITE_OUT))?;
    let contents = open(&path, parsed)?;
    let Status { hash, revision, keys, bytes, version } =
        status::status(&contents).map_err(backup_failure)?;
    let (keys, version) = match level {
        Level::V3_5 => (keys, version),
        Level::V3_7 => (
            status::live_keys(&contents).map_err(backup_failure)?,
            Some(version.unwrap_or_default()),
        ),
    };
    let mut row = vec![format!("{hash:x}"), revision.to_string(), keys.to_string(), size(bytes)];
    row.extend(version.clone());
    let mut out = String::new();
    match format {
        Format::Simple => out = row.join(", ") + "\n",
        Format::Json => {
            let version = version.map(|version| format!(",\"version\":{version:?}"));
            let version = version.unwrap_or_default();
            out = format!(
                "{{\"hash\":{hash},\"revision\":{revision},\"totalKey\":{keys},\"totalSize\":{bytes}{version}}}\n"
            );
        }
        Format::Fields => {
            field(&mut out, "Hash", hash);
            field(&mut out, "Revision", revision);
            field(&mut out, "Keys", keys);
            field(&mut out, "Size", bytes);
            version.iter().for_each(|version| field(&mut out, "Version", version));
        }
        Format::Table => {
            let mut headers = vec!["hash", "revision", "total keys", "total size"];
            headers.extend(version.map(|_| "version"));
            out = table::draw(level, &headers, &[row]);
        }
        Format::Protobuf => return Err(Failure::unsupported("protobuf")),
    }
    show_help(&out)
}

flags! { HASHKV_FLAGS + [IDENTITY, KEY, OLD_KEYS];
    REVISION: i64 = "rev", "maximum revision to hash; 0 means the current revision";
}

pub(super) static HASHKV: Command = Command {
    flags: HASHKV_FLAGS,
    arguments: Arguments::One,
    run: Some(|_, parsed, _| with_private_umask(hash_kv, parsed)),
    description: "Prints the hash over the history of the keys in a snapshot file. A server with the same\n\
                  history reports the same hash in `etcdctl endpoint hashkv`.",
    example: "hashkv backup.db -w json",
    ..command("hashkv", "<filename> [flags]", "Prints the KV history hash of a snapshot file")
};

fn hash_kv(parsed: &Parsed) -> Result<(), Failure> {
    let path = argument(parsed, "hashkv")?;
    let format = Format::parse(parsed.values.text(&WRITE_OUT))?;
    let _lock = if parsed.values.is_given(&TIMEOUT) { lock_database(&path)? } else { None };
    let contents = open(&path, parsed)?;
    let found = status::hash_kv(&contents, parsed.values.get(&REVISION)).map_err(backup_failure)?;
    let hash = found.hash;
    let revision = found.revision;
    let compacted = found.compacted;
    let mut out = String::new();
    match format {
        Format::Simple => out = format!("{hash}, {revision}, {compacted}\n"),
        Format::Json => {
            out = format!(
                "{{\"hash\":{hash},\"hashRevision\":{revision},\"compactRevision\":{compacted}}}\n"
            );
        }
        Format::Fields => {
            field(&mut out, "Hash", hash);
            field(&mut out, "Hash revision", revision);
            field(&mut out, "Compact revision", compacted);
        }
        Format::Table => {
            let row = [hash.to_string(), revision.to_string(), compacted.to_string()];
            out = table::draw(
                level(parsed),
                &["hash", "hash revision", "compact revision"],
                &[row.to_vec()],
            );
        }
        Format::Protobuf => return Err(Failure::unsupported("protobuf")),
    }
    show_help(&out)
}

/// Waits until no running Go etcd holds bbolt's lock on the file, and keeps one from starting.
/// Errors other than the timeout are left to [`open`], which reports them in etcd's words.
fn lock_database(path: &Path) -> Result<Option<File>, Failure> {
    let Ok(file) = files::open_snapshot(path) else { return Ok(None) };
    if flock_with_timeout(&file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK) {
        let advice = "stop that server, or wait longer with --timeout";
        let text = format!("{} is locked by another process: {advice}", path.display());
        return Err(Failure::new(ExitKind::Error, text));
    }
    Ok(Some(file))
}

/// The snapshot file, which is the command's only argument.
fn argument(parsed: &Parsed, command: &str) -> Result<PathBuf, Failure> {
    match parsed.arguments.as_slice() {
        [path] => Ok(path.into()),
        _ => Err(Failure::bad_args(format!("{command} requires exactly one argument"))),
    }
}

/// Opens a snapshot file read-only.
pub(super) fn open(path: &Path, parsed: &Parsed) -> Result<Contents, Failure> {
    if let Some(member) = StoppedMember::locate(path) {
        let text = format!(
            "{} is not a snapshot file: etcd in Rust stores its data in a different format; stop \
             the member and create a snapshot with `etcdutl snapshot save FILE --data-dir {}`",
            path.display(),
            member.display()
        );
        return Err(Failure::new(ExitKind::Error, text));
    }
    // Stat the snapshot file first, as etcd does, so that a missing one gets the same error.
    std::fs::metadata(path).map_err(|source| {
        backup_failure(SnapshotError::Open { what: "stat", path: path.to_path_buf(), source })
    })?;
    snapshot_file::open(path, &identities(&parsed.values)?, false).map_err(backup_failure)
}
