//! `etcdutl revert`: gives a data directory back to the Go etcd.

mod revocations;

use self::revocations::{CLIENT_CRL_FILE, PEER_CRL_FILE};
use crate::commands::command;
use crate::data_dir::{DATA_DIR, WAL_DIR, directory};
use crate::encryption::{KEY, OLD_KEYS, master_keys};
use crate::offline::{backup_failure, interrupt_flag, with_private_umask};
use etcd_base::args::{Flag, Parsed};
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::{Arguments, Command};
use etcd_migration::revert::{self, RevertError};
use etcd_storage::StorageError;

const DROP_V2: Flag<bool> =
    Flag::new("drop-v2", "omit keys of API version 2 (required for etcd 3.6 and later)");
const KEEP_V2: Flag<bool> =
    Flag::new("keep-v2", "keep keys of API version 2, even if they did not come from the Go etcd");

pub(crate) static COMMAND: Command = Command {
    flags: &[
        DATA_DIR.spec,
        WAL_DIR.spec,
        DROP_V2.spec,
        KEEP_V2.spec,
        KEY.spec,
        OLD_KEYS.spec,
        CLIENT_CRL_FILE.spec,
        PEER_CRL_FILE.spec,
    ],
    required: &[DATA_DIR.spec],
    arguments: Arguments::None,
    run: Some(|_, parsed, _| with_private_umask(run, parsed)),
    description: "Converts the data directory of a stopped member for the Go etcd, 3.3 to 3.7. \
         The Go etcd starts\n\
         with the same flags, and has the same history, leases, users, members and IDs. The new \
         files are\n\
         plaintext. The previous store is kept in a directory named set-aside. Revocation lists \
         are\n\
         converted too.\n\
         \n\
         Stop all members of a cluster, run this command on each, and start the members in any \
         order.\n\
         After an interruption, run the command again.",
    example: "revert --data-dir /var/lib/etcd",
    ..command("revert", "[flags]", "Converts a data directory back to the format of the Go etcd")
};

fn run(parsed: &Parsed) -> Result<(), Failure> {
    let keep_v2 = match (parsed.values.get(&KEEP_V2), parsed.values.get(&DROP_V2)) {
        (true, true) => return Err(Failure::bad_args("give only one of --keep-v2 and --drop-v2")),
        (false, false) => None,
        (is_kept, _) => Some(is_kept),
    };
    let (data_dir, wal_dir) = directory(parsed);
    let keys = master_keys(&parsed.values)?;
    let stop = interrupt_flag()?;
    let reverted = revert::revert(&data_dir, wal_dir.as_deref(), &keys, keep_v2, &stop);
    let reverted = reverted.map_err(|error| match error {
        RevertError::Snapshot(error) => backup_failure(error),
        RevertError::Storage(StorageError::Locked { .. }) => {
            let text = format!("{} is in use: stop its member first", data_dir.display());
            Failure::new(ExitKind::Error, text)
        }
        error => Failure::new(ExitKind::Error, error.to_string()),
    })?;
    let Some(reverted) = reverted else {
        eprintln!("{} is already a data directory of the Go etcd", data_dir.display());
        return revocations::convert(parsed, &data_dir);
    };
    let log = reverted.log.map(|log| format!(", and its log in {}", log.display()));
    eprintln!("{}", reverted.report);
    eprintln!(
        "the data from before the revert is kept in {}{}: delete it once the Go etcd is serving \
         clients",
        reverted.store.display(),
        log.unwrap_or_default()
    );
    revocations::convert(parsed, &data_dir)
}
