//! `check v2store`.

use std::path::Path;
use std::{env, process};

use crate::backup::BackupError;
use crate::backup::contents::database;
use crate::backup::go_v2::V2Content;
use crate::backup::own_data::snapshot::MemberCopy;
use crate::cli::command::Command;
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::Parsed;
use crate::cli::command::output::show_help;
use crate::cli::utl::commands::command;
use crate::cli::utl::data_dir::{DATA_DIR, WAL_DIR, directory};
use crate::cli::utl::offline::{perform, refused};
use crate::storage::datadir::StoppedMember;
use crate::types::range::{KeyRange, V2_PREFIX};

pub(in crate::cli::utl) static COMMAND: Command = Command {
    flags: &[DATA_DIR, WAL_DIR],
    required: &["data-dir"],
    run: Some(|_, parsed, _| perform(check_v2_store, parsed)),
    description: "Fails if a data directory, of the Go etcd or of this program, holds keys, users or roles of API\n\
                  version 2. One of this program is copied to $TMPDIR for that.",
    example: "check v2store --data-dir /var/lib/etcd",
    ..command("check v2store", "[flags]", "Checks for custom content of the v2store")
};

fn check_v2_store(parsed: &Parsed) -> Result<(), Failure> {
    let (data_dir, wal_dir) = directory(parsed);
    if database(&data_dir).is_file() {
        let content = V2Content::read(&data_dir, wal_dir.as_deref()).map_err(refused)?;
        if !content.is_empty() {
            let text = format!("detected custom content in v2store: {content}");
            return Err(Failure::new(Exit::Error, text));
        }
    } else {
        let count = count_own_nodes(&data_dir, wal_dir.as_deref()).map_err(refused)?;
        if count > 0 {
            let text = format!("detected custom content in v2store: {count} keys and directories");
            return Err(Failure::new(Exit::Error, text));
        }
    }
    show_help("No custom content found in both v2store and WAL records.\n")
}

/// The newest writes may be in the log alone, and applying it changes the state: so it is done on a copy.
fn count_own_nodes(data_dir: &Path, wal_dir: Option<&Path>) -> Result<u64, BackupError> {
    let member = StoppedMember::open(data_dir, wal_dir)?;
    let folder = env::temp_dir().join(format!("etcdutl-check-{}", process::id()));
    Ok(MemberCopy::new(&member, &folder, false)?.reader.count(&KeyRange::prefix(V2_PREFIX.into())))
}
