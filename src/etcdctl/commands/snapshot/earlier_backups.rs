//! Encrypts the daily snapshots from before a member began to encrypt its data.

use std::fs;
use std::io::{self, BufWriter};
use std::path::Path;

use super::save::PartFile;
use etcd_base::files;
use etcd_base::types::go_formats::io_error;
use etcd_command::failure::{ExitKind, Failure};
use etcd_snapshot::encryption::Recipients;

/// Replaces `NAME.db` by `NAME.db.age`. The plaintext goes only once the other file is durable.
pub(super) fn encrypt_in_place(plain: &Path, recipients: &Recipients) -> Result<(), Failure> {
    if plain.extension().is_none_or(|end| end != "db") {
        return Ok(());
    }
    let encrypted = plain.with_added_extension("age");
    let mut part = PartFile::begin(encrypted.with_added_extension("part"))?;
    let mut replace = || -> io::Result<()> {
        let mut input = files::open(plain)?;
        let mut output = recipients.encrypt(BufWriter::new(part.file()))?;
        io::copy(&mut input, &mut output)?;
        let file = output.finish()?.into_inner()?;
        // Doctor takes the age of a backup from its file.
        file.set_modified(input.metadata()?.modified()?)?;
        file.sync_all()?;
        part.rename_to(&encrypted)?;
        fs::remove_file(plain)
    };
    replace().map_err(|error| {
        let name = plain.file_name().unwrap_or_default().display();
        let text = format!(
            "the new backup is saved, but the earlier backup {name} is still in plaintext: {}",
            io_error(&error)
        );
        Failure::new(ExitKind::Error, text)
    })
}
