//! Resolves a command line to a command and its result into an exit code, as cobra does for etcd's tools.

use std::ffi::OsString;
use std::process::ExitCode;

use super::failure::{ExitKind, Failure};
use super::find::{Found, find, unknown};
use super::output::{show_failure, show_help};
use super::{Command, Run, Tool, go_flags, other_programs};
use etcd_base::args::{self, Dialect, HELP, Parsed};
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
    parse(command, level, &words)
}

/// Parses the `words` after a command's name. Returns `None` after printing the help.
pub fn parse(
    command: &'static Command,
    level: Level,
    words: &[OsString],
) -> Result<Option<(&'static Command, Run, Parsed)>, Failure> {
    let parsed = match command.dialect {
        Dialect::Go => go_flags::parse(command, words),
        Dialect::Pflag => args::parse(words, &[command.all_flags(), vec![HELP.spec]].concat()),
    };
    let refuse = |error| usage_error(command, level, words, error);
    let parsed = parsed.map_err(refuse)?;
    if !parsed.values.get(&HELP) {
        command.check(&parsed).map_err(refuse)?;
        if let Some(run) = command.run {
            return Ok(Some((command, run, parsed)));
        }
    }
    show_help(&(command.tool.help)(command, level)).map(|()| None)
}

/// Prints the error of an invalid command line. With cobra's syntax the usage follows, and [`finish`]
/// then prints the error again, as etcd's tools do.
pub fn usage_error(command: &Command, level: Level, words: &[OsString], error: String) -> Failure {
    if command.dialect == Dialect::Go {
        return show_failure(&go_flags::usage_error(command, words, &error));
    }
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
