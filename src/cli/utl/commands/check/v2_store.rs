//! `check v2store`.

use crate::backup::contents::database;
use crate::backup::go_v2::V2Content;
use crate::cli::command::Command;
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::Parsed;
use crate::cli::command::output::show_help;
use crate::cli::utl::commands::command;
use crate::cli::utl::data_dir::{DATA_DIR, WAL_DIR, directory, open};
use crate::cli::utl::offline::{perform, refused};

pub(in crate::cli::utl) static COMMAND: Command = Command {
    flags: &[DATA_DIR, WAL_DIR],
    required: &["data-dir"],
    run: Some(|_, parsed, _| perform(check_v2_store, parsed)),
    description: "Fails if a data directory of the Go etcd holds keys, users or roles of API version 2, which\n\
                  `import` cannot carry over. In one of this program such keys are among the others, and no\n\
                  upgrade loses them: there it finds nothing.",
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
        open(&data_dir, wal_dir.as_deref())?;
    }
    show_help("No custom content found in both v2store and WAL records.\n")
}
