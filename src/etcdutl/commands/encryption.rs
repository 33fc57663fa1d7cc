//! `encryption keygen` and `encryption status`.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::json;

use super::{WRITE_OUT, command};
use crate::data_dir::{DATA_DIR, WAL_DIR, directory, failed};
use crate::encryption::{KEY, master_keys};
use etcd_base::args::Parsed;
use etcd_base::files::unpinned_text;
use etcd_base::types::go_formats::io_error;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcd_command::{Arguments, Command};
use etcd_key_sources::create_key_file;
use etcd_storage::datadir::{OWN, StoreFiles, is_within, list, pinned, set_aside_under_other_keys};

const UNFINISHED: &str = "a key change is unfinished, so files may be encrypted with either key \
    or be in plaintext: start the member with the old and new keys to complete the change";

pub(super) static GROUP: Command = Command {
    arguments: Arguments::Subcommand,
    ..command(
        "encryption",
        "[command]",
        "Generates master keys, and shows which key encrypts a data directory",
    )
};

pub(super) static KEYGEN: Command = Command {
    arguments: Arguments::One,
    run: Some(|_, parsed, _| keygen(parsed)),
    description: "Writes a random master key for --encryption-key to a new file that only its owner can\n\
         read, and prints the key's ID. If the key is lost, the encrypted data cannot be\n\
         recovered.",
    example: "encryption keygen /etc/etcd/encryption.key",
    ..command(
        "encryption keygen",
        "<filename> [flags]",
        "Creates a master key for encryption at rest",
    )
};

fn keygen(parsed: &Parsed) -> Result<(), Failure> {
    let path = parsed.arguments.first().map_or(Path::new(""), Path::new);
    let id = create_key_file(path).map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::AlreadyExists => {
                "the file exists, and may contain a key that is still needed to decrypt data; \
                 choose another path"
                    .into()
            }
            _ => io_error(&error),
        };
        Failure::new(ExitKind::Error, format!("cannot write a master key to {path:?}: {why}"))
    })?;
    eprintln!("keep a copy of {path:?} on another machine: without it the data is lost");
    show(format!("Master key ID: {id}\n").as_bytes())
}

pub(super) static STATUS: Command = Command {
    flags: &[DATA_DIR.spec, WAL_DIR.spec, KEY.spec],
    required: &[DATA_DIR.spec],
    arguments: Arguments::None,
    run: Some(|_, parsed, _| status(parsed)),
    description: "Prints the ID of the master key that encrypts a data directory, or reports that \
         the\n\
         data is plaintext. Only file headers are read, so the member may be running. With\n\
         --encryption-key, the command exits with 1 unless that key encrypts all data.",
    example: "encryption status --data-dir /var/lib/etcd",
    ..command("encryption status", "[flags]", "Prints which master key encrypts a data directory")
};

fn status(parsed: &Parsed) -> Result<(), Failure> {
    let (data_dir, wal_dir) = directory(parsed);
    let keys = master_keys(&parsed.values)?;
    let (root, wal) = pinned(&data_dir, wal_dir.as_deref());
    let files = StoreFiles::read(root, wal).map_err(|error| failed(&error))?;
    let id = files.master_key_id();
    let is_changing = files.is_changing_key();
    let others = id.map(|id| set_aside_under_other_keys(root, id)).transpose();
    let others = others.map_err(|error| failed(&error))?.unwrap_or_default();
    let others: Vec<_> =
        others.iter().map(|store| unpinned_text(&store.to_string_lossy())).collect();
    let text = match (parsed.values.text(&WRITE_OUT), id) {
        ("json", _) => {
            let status = json!({
                "master_key_id": id,
                "is_changing_key": is_changing,
                "set_aside_under_other_keys": others,
            });
            status.to_string()
        }
        ("simple", _) if is_changing => UNFINISHED.into(),
        ("simple", Some(id)) if !others.is_empty() => format!(
            "the store is encrypted with master key {}, but these older copies of the data are \
             not: {}",
            id.escape_debug(),
            others.join(", ")
        ),
        ("simple", Some(id)) => {
            format!("all data is encrypted with master key {}", id.escape_debug())
        }
        ("simple", None) => "all data is in plaintext".into(),
        (other, _) => {
            let text = format!(
                "encryption status supports the output formats simple or json, not {other:?}"
            );
            return Err(Failure::bad_args(text));
        }
    };
    show(format!("{text}\n").as_bytes())?;
    for path in foreign_files(&data_dir, &files.wal)? {
        eprintln!("not checked, as it is not part of the store: {path:?}");
    }
    let Some(key) = &keys.current else { return Ok(()) };
    let is_mixed = is_changing || !others.is_empty();
    if is_mixed || files.cipher(&keys).map_err(|error| failed(&error))?.is_none() {
        return Err(Failure::new(
            ExitKind::Error,
            format!("not all data is encrypted with master key {key}"),
        ));
    }
    Ok(())
}

/// What others have put into a data directory, such as backups.
fn foreign_files(data_dir: &Path, wal: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut paths = list(data_dir).map_err(|error| failed(&error))?;
    paths.retain(|path| {
        !OWN.iter().any(|own| path.ends_with(own)) && !is_within(wal, path) && !is_within(path, wal)
    });
    Ok(paths)
}
