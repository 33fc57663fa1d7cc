//! `archive verify`: proves that an archive can be restored.

use super::flags::{ARCHIVE, IDENTITY, SCRATCH_DIR, TIMELINE, failed, source};
use super::report::reporter;
use crate::archive::verify::{self, Verified};
use crate::args::{Parsed, flags};
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::output::show;
use crate::cli::command::{Arguments, Command};
use crate::cli::ctl::commands::command;
use crate::cli::ctl::session::block_on;
use crate::cli::utl::offline::interrupt_flag;

flags! { FLAGS + [ARCHIVE, IDENTITY, TIMELINE, SCRATCH_DIR]; }

pub(in crate::cli::ctl) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, _| block_on(verify(parsed))),
    description: "Reads every object, restores each snapshot with the changes after it, and compares the result with\n\
                  hashes that the cluster reported. It fails on damage, on a gap and on a different hash.\n\
                  --scratch-dir needs room for a snapshot and a data directory.",
    example: "archive verify --archive /backup/etcd --identity archive.key",
    ..command("archive verify", "[flags]", "Checks an archive by restoring it")
};

async fn verify(parsed: &Parsed) -> Result<(), Failure> {
    let source = source(&parsed.values)?;
    let verified = verify::verify(&source, interrupt_flag()?, reporter()).await;
    let Verified { snapshots, hashes, failures } = verified.map_err(failed)?;
    let counts = format!("snapshots restored {snapshots}, hashes equal {hashes}");
    if failures > 0 || snapshots == 0 {
        let text = format!(
            "the archive did not pass: failures {failures}, {counts}; `etcdctl archive list` shows the spans"
        );
        return Err(Failure::new(Exit::Error, text));
    }
    show(format!("Verified: {counts}\n").as_bytes())
}
