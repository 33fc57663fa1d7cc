//! `etcdctl`: finds the command, runs it, and ends with the exit code scripts expect.

mod commands;
mod concurrency;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod global_flags;
mod help;
pub(in crate::cli) mod print;
mod session;
mod v2;

use std::ffi::OsString;
use std::process::ExitCode;

use super::command::dispatch::{dispatch, finish};
use super::command::failure::{Exit, Failure};
use super::command::output::show_help;
use super::command::{Environment, Tool};
pub(in crate::cli) use session::discover;

/// The tool and its commands.
pub(in crate::cli) static ETCDCTL: Tool = Tool {
    name: "etcdctl",
    commands: commands::COMMANDS,
    global: global_flags::GLOBAL,
    help: help::render,
    show_usage: |command| show_help(&help::render(command)),
    hint: |word| OLD_COMMANDS.contains(&word).then_some(OLD_API),
};

/// Commands of version 2 of the API, which old scripts and fingers still know.
const OLD_COMMANDS: [&str; 12] = [
    "backup",
    "cluster-health",
    "exec-watch",
    "ls",
    "mk",
    "mkdir",
    "rm",
    "rmdir",
    "set",
    "setdir",
    "update",
    "updatedir",
];

const OLD_API: &str = "hint: that is a command of API version 2, which needs ETCDCTL_API=2. In version 3 they are: ls: `get DIR \
     --prefix --keys-only`, set, mk, update: `put`, rm: `del`, mkdir, setdir: nothing, \
     cluster-health: `endpoint health --cluster`, exec-watch: `watch KEY -- COMMAND`, backup: `snapshot save`";

/// Runs one command line, without the program's name, and returns how it ended.
pub fn run(
    arguments: &[OsString],
    environment: impl IntoIterator<Item = (String, String)>,
) -> ExitCode {
    let environment: Environment = environment.into_iter().collect();
    finish(match environment.get("ETCDCTL_API").map(String::as_str) {
        None | Some("" | "3") => dispatch(&ETCDCTL, arguments, &environment),
        Some("2") => v2::run(arguments, &environment),
        Some(other) => {
            eprintln!("unsupported API version: {other}");
            Err(Failure::silent(Exit::Error))
        }
    })
}
