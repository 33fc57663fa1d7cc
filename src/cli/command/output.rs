use std::io::Write;

use super::failure::{Exit, Failure};

/// Writes to standard output. A closed pipe, as after `| head`, ends the command.
pub fn show(text: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    out.write_all(text).and_then(|()| out.flush()).map_err(|error| match error.kind() {
        std::io::ErrorKind::BrokenPipe => Failure::silent(Exit::BrokenPipe),
        _ => Failure::new(Exit::Error, format!("cannot write to standard output: {error}")),
    })
}

/// Writes to standard output, ignoring a closed pipe.
pub fn show_help(text: &str) -> Result<(), Failure> {
    match show(text.as_bytes()) {
        Err(Failure { exit: Exit::BrokenPipe, .. }) => Ok(()),
        result => result,
    }
}
