//! `archive keygen`: makes the key pair of an encrypted archive.

use std::io;
use std::path::Path;

use crate::commands::command;
use etcd_base::args::{Parsed, flags};
use etcd_base::files::create_private;
use etcd_base::types::go_formats::io_error;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcd_snapshot::encryption;

flags! { FLAGS;
    POST_QUANTUM: bool = "post-quantum",
        "create an ML-KEM-768 hybrid key; its public key has 2,000 characters";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, _| keygen(parsed)),
    description: "Writes a private key in the age format to a new file, and prints its public key\n\
                  for --encrypt-to. Keep the file away from the cluster, and keep a copy:\n\
                  encrypted backups cannot be restored without the private key.",
    example: "archive keygen archive.key",
    ..command("archive keygen", "<filename> [flags]", "Creates a key pair to encrypt backups with")
};

fn keygen(parsed: &Parsed) -> Result<(), Failure> {
    let [path] = parsed.arguments.as_slice() else {
        return Err(Failure::bad_args(
            "archive keygen needs one argument, the path of the new key file",
        ));
    };
    let pair = encryption::generate(parsed.values.get(&POST_QUANTUM))
        .map_err(|why| Failure::new(ExitKind::BadFeature, why))?;
    create_private(Path::new(path), pair.identity.as_bytes()).map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::AlreadyExists => {
                "the file exists, and may be the only key to a backup: choose another name"
                    .to_owned()
            }
            _ => io_error(&error),
        };
        Failure::new(ExitKind::Error, format!("cannot create {path:?}: {why}"))
    })?;
    show(format!("{}\n", pair.recipient).as_bytes())
}
