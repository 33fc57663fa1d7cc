//! `etcd cert …`: issues, checks, renews and revokes certificates.

mod checks;
pub mod command;
pub(crate) mod commands;
pub(crate) mod context;
mod handshake;
pub(crate) mod report;

use std::ffi::OsString;
use std::process::ExitCode;

use command::{help, parse, warn_of_variables};
pub use commands::GROUP;
use report::{CommandError, Output, USAGE_EXIT_CODE};

use etcd_base::args::HELP;
use etcd_command::Command;
use etcd_command::dispatch::finish;
use etcd_command::failure::Failure;
use etcd_command::output::{show_exit, show_help};
use etcd_config::Exit;

/// Runs one command line. `args` are the words after `etcd cert`.
pub fn run(args: &[OsString], env: impl IntoIterator<Item = (String, String)>) -> ExitCode {
    let words: Vec<String> = args.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    // Usage errors honour `--output=json` even though the command line could not be parsed.
    let usage_error = |message: String| {
        show_exit(&CommandError::Usage(message).finish("etcd cert", Output::requested(args)))
    };
    finish(match words.split_first() {
        None => show_exit(&Exit {
            code: USAGE_EXIT_CODE,
            stdout: String::new(),
            stderr: commands::overview(),
        }),
        Some((word, [])) if matches!(word.as_str(), "help" | "--help" | "-help" | "-h") => {
            show_help(&commands::overview())
        }
        Some((word, [name])) if word == "help" => match commands::find(name) {
            Some(command) => show_help(&help(command)),
            None => usage_error(unknown(name)),
        },
        Some((name, _)) => match commands::find(name) {
            Some(command) => execute("etcd cert", command, args.get(1..).unwrap_or_default(), env),
            None => usage_error(unknown(name)),
        },
    })
}

pub(crate) fn execute(
    program: &str,
    command: &Command,
    args: &[OsString],
    env: impl IntoIterator<Item = (String, String)>,
) -> Result<(), Failure> {
    match (parse(command, args), command.run) {
        (Ok(mut parsed), Some(run)) if !parsed.values.get(&HELP) => {
            let env = env.into_iter().collect();
            warn_of_variables(command, &parsed.values, &env);
            run(command, &mut parsed, &env)
        }
        (Ok(_), _) => show_help(&help(command)),
        (Err(message), _) => {
            show_exit(&CommandError::Usage(message).finish(program, Output::requested(args)))
        }
    }
}

/// Fuzzing entry point for the parser of `init --set` files.
#[cfg(any(test, feature = "testing"))]
pub fn described(bytes: &[u8]) {
    let _ = commands::init::described_set::Set::parse(&String::from_utf8_lossy(bytes));
}

fn unknown(name: &str) -> String {
    let known: Vec<&str> =
        GROUP.visible_subcommands().iter().map(|command| command.name()).collect();
    format!("there is no command {name:?}; the commands are {}", known.join(", "))
}
