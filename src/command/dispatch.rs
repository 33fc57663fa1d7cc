//! Resolves a command line to a command and its result into an exit code, as cobra does for etcd's tools.

use std::ffi::OsString;
use std::process::ExitCode;

use super::failure::{ExitKind, Failure};
use super::find::{Found, find, unknown};
use super::output::show_help;
use super::{Command, Run, Tool, other_programs};
use etcd_base::args::{self, HELP, Parsed};
use etcd_base::telemetry::logging::{Severity, journal_stream};
use etcd_base::types::url::mask_logins;
use etcd_base::types::version::Level;

/// Finds the command and parses its flags. Returns `None` after printing the help, if the command
/// line has `--help` or names only a command group such as `member`.
pub fn resolve(
    tool: &'static Tool,
    level: Level,
    arguments: &[OsString],
) -> Result<Option<(&'static Command, Run, Parsed)>, Failure> {
    let (command, words) = match find(tool, arguments) {
        Found::Command(command, words) => (command, words),
        Found::Unknown(word) => {
            let text = unknown(tool, &word);
            eprintln!("Error: {text}\nRun '{} --help' for usage.", tool.name);
            let hint = (tool.hint)(&word).map(str::to_owned);
            if let Some(hint) = hint.or_else(|| other_programs::hint(tool.name, &word)) {
                eprintln!("{hint}");
            }
            return Err(Failure::new(ExitKind::Error, text));
        }
    };
    let mut flags = command.all_flags();
    flags.push(HELP.spec);
    let parsed = args::parse(&words, &flags).map_err(|error| usage_error(command, level, error))?;
    if !parsed.values.get(&HELP) {
        command.check(&parsed).map_err(|error| usage_error(command, level, error))?;
        if let Some(run) = command.run {
            return Ok(Some((command, run, parsed)));
        }
    }
    show_help(&(tool.help)(command, level)).map(|()| None)
}

/// Prints the error and the usage. [`finish`] then prints the error again, as etcd's tools do.
fn usage_error(command: &Command, level: Level, error: String) -> Failure {
    eprintln!("Error: {}", mask_logins(&error));
    if let Err(failure) = (command.tool.show_usage)(command, level) {
        return failure;
    }
    eprintln!();
    Failure::new(ExitKind::Error, error)
}

/// Implements the `help` command: prints the help of the command that `topic` names.
pub fn explain(tool: &'static Tool, level: Level, topic: &[OsString]) -> Result<(), Failure> {
    match (find(tool, topic), tool.find("")) {
        (Found::Command(command, _), _) => show_help(&(tool.help)(command, level)),
        (Found::Unknown(_), root) => {
            let words: Vec<_> = topic.iter().map(|word| word.to_string_lossy()).collect();
            eprintln!("Unknown help topic [`{}`]", words.join("` `"));
            root.map_or(Ok(()), |root| (tool.show_usage)(root, level))
        }
    }
}

/// Prints the error of a failed command, and returns the exit code.
pub fn finish(result: Result<(), Failure>) -> ExitCode {
    let Err(failure) = result else { return ExitCode::SUCCESS };
    if let Some(message) = failure.message {
        journal_stream::print(Severity::Error, &format!("Error: {}\n", mask_logins(&message)));
    }
    ExitCode::from(failure.exit.code())
}
