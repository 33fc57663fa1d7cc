//! `encryption keygen` and `encryption status`.

use std::io;
use std::path::Path;

use serde_json::json;

use super::{WRITE_OUT, command};
use crate::args::Parsed;
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::output::show;
use crate::cli::command::{Arguments, Command};
use crate::cli::utl::data_dir::{DATA_DIR, WAL_DIR, directory, failed};
use crate::cli::utl::encryption::{KEY, master_keys};
use crate::storage::datadir::StoreFiles;
use crate::storage::key_sources::create_key_file;
use crate::types::go_formats::io_error;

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
                  read, and prints its ID. Data under a lost key cannot be recovered.",
    example: "encryption keygen /etc/etcd/encryption.key",
    ..command(
        "encryption keygen",
        "<filename> [flags]",
        "Makes a master key for encryption at rest",
    )
};

fn keygen(parsed: &Parsed) -> Result<(), Failure> {
    let path = parsed.arguments.first().map_or(Path::new(""), Path::new);
    let id = create_key_file(path).map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::AlreadyExists => {
                "it exists, and data may be under it; name a new file".into()
            }
            _ => io_error(&error),
        };
        Failure::new(Exit::Error, format!("cannot write a master key to {path:?}: {why}"))
    })?;
    eprintln!("keep a copy of {path:?} on another machine: without it the data is lost");
    show(format!("Master key ID: {id}\n").as_bytes())
}

pub(super) static STATUS: Command = Command {
    flags: &[DATA_DIR.spec, WAL_DIR.spec, KEY.spec],
    required: &[DATA_DIR.spec],
    arguments: Arguments::None,
    run: Some(|_, parsed, _| status(parsed)),
    description: "Prints the ID of the master key that a data directory is under, or that it is in\n\
                  plaintext. The member may be running. With --encryption-key it exits with 1 unless\n\
                  all data is under that key.",
    example: "encryption status --data-dir /var/lib/etcd",
    ..command("encryption status", "[flags]", "Prints the master key of a data directory")
};

fn status(parsed: &Parsed) -> Result<(), Failure> {
    let (data_dir, wal_dir) = directory(parsed);
    let keys = master_keys(&parsed.values)?;
    let files = StoreFiles::read(&data_dir, wal_dir.as_deref()).map_err(|error| failed(&error))?;
    let (id, is_changing) = (files.master_key_id(), files.is_changing_key());
    let text = match (parsed.values.text(&WRITE_OUT), id) {
        ("json", _) => json!({ "master_key_id": id, "is_changing_key": is_changing }).to_string(),
        ("simple", _) if is_changing => {
            "a change of key is unfinished: the next start with the old and new keys ends it".into()
        }
        ("simple", Some(id)) => format!("all data is under master key {}", id.escape_debug()),
        ("simple", None) => "all data is in plaintext".into(),
        (other, _) => {
            let text = format!("encryption status prints simple or json, not {other:?}");
            return Err(Failure::bad_args(text));
        }
    };
    show(format!("{text}\n").as_bytes())?;
    let Some(key) = &keys.current else { return Ok(()) };
    if is_changing || files.cipher(&keys).map_err(|error| failed(&error))?.is_none() {
        return Err(Failure::new(Exit::Error, format!("not all data is under master key {key}")));
    }
    Ok(())
}
