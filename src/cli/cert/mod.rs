//! `etcd cert …`: issues, checks, renews and revokes certificates.

mod checks;
mod command;
mod commands;
mod context;
mod handshake;
mod report;
mod server_config;

use std::ffi::OsString;

use command::{Args, Command, OUTPUT};
use context::Context;
use report::{CommandError, Output, USAGE_EXIT_CODE};

use crate::args::HELP;
use crate::config::Exit;
use crate::types::clock::unix_time;

/// Runs one command line. `args` are the words after `etcd cert`.
pub fn run(args: &[OsString], env: impl IntoIterator<Item = (String, String)>) -> Exit {
    let words: Vec<String> = args.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let help_exit = |stdout: String| Exit { code: 0, stdout, stderr: String::new() };
    // Usage errors honour `--output=json` even though the command line could not be parsed.
    let usage_error =
        |message: String| CommandError::Usage(message).finish(Output::requested(&words));
    match words.split_first() {
        None => Exit { code: USAGE_EXIT_CODE, stdout: String::new(), stderr: commands::overview() },
        Some((word, [])) if matches!(word.as_str(), "help" | "--help" | "-help" | "-h") => {
            help_exit(commands::overview())
        }
        Some((word, [name])) if word == "help" => match commands::find(name) {
            Some(command) => help_exit(command.help()),
            None => usage_error(unknown(name)),
        },
        Some((name, _)) => match commands::find(name) {
            Some(command) => match command.parse(args.get(1..).unwrap_or_default()) {
                Ok(args) if args.on(&HELP) => help_exit(command.help()),
                Ok(args) => perform(command, &args, env),
                Err(message) => usage_error(message),
            },
            None => usage_error(unknown(name)),
        },
    }
}

/// Fuzzing entry point for the parser of `init --set` files.
#[cfg(any(test, fuzzing))]
pub(crate) fn described(bytes: &[u8]) {
    let _ = commands::init::described_set::Set::parse(&String::from_utf8_lossy(bytes));
}

fn unknown(name: &str) -> String {
    let known: Vec<&str> = commands::COMMANDS.iter().map(|command| command.name).collect();
    format!("there is no command {name:?}; there are {}", known.join(", "))
}

fn perform(
    command: &Command,
    args: &Args,
    env: impl IntoIterator<Item = (String, String)>,
) -> Exit {
    let output = match Output::of(args.get(&OUTPUT)) {
        Ok(output) => output,
        Err(message) => return CommandError::Usage(message).finish(Output::Text),
    };
    let context = Context { now: unix_time(), env: env.into_iter().collect() };
    match (command.run)(args, &context) {
        Ok(report) => report.finish(output),
        Err(error) => error.finish(output),
    }
}
