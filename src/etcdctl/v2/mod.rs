//! `ETCDCTL_API=2 etcdctl`: the commands of API version 2, with the output and the exit codes of etcd 3.5.

mod args;
mod backup;
mod client;
mod health;
mod help;
mod keys;
mod live_copy;
mod members;
mod response;
mod settings;
mod watch;

use std::ffi::OsString;
use std::fmt::Display;

use etcd_base::args::HELP;
use etcd_base::types::version::Level;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::find::{Found, find};
use etcd_command::output::{show, show_help};
use etcd_command::{Command, Environment, Tool};

/// Exit codes that mean something else in API version 2 than in version 3.
const NO_SUCH_COMMAND: ExitKind = ExitKind::InvalidInput;
const SERVER_ERROR: ExitKind = ExitKind::BadFeature;
const UNHEALTHY: ExitKind = ExitKind::Interrupted;

/// Commands for the authentication of API version 2, which our server does not serve.
const UNSERVED: [&str; 3] = ["auth", "role", "user"];

static ETCDCTL: Tool = Tool {
    name: "etcdctl",
    commands: &[
        &ROOT,
        &backup::COMMAND,
        &health::COMMAND,
        &watch::EXEC_WATCH,
        &keys::GET,
        &keys::LS,
        &members::GROUP,
        &members::ADD,
        &members::LIST,
        &members::REMOVE,
        &members::UPDATE,
        &keys::MK,
        &keys::MKDIR,
        &keys::RM,
        &keys::RMDIR,
        &keys::SET,
        &keys::SETDIR,
        &keys::UPDATE,
        &keys::UPDATEDIR,
        &watch::WATCH,
    ],
    global: settings::GLOBAL,
    help: |command, _| help::render(command),
    show_usage: |command, _| show_help(&help::render(command)),
    hint: |word| {
        UNSERVED.contains(&word).then_some(
            "users and roles of API version 2 are not supported; to manage users and roles of \
             version 3, unset ETCDCTL_API",
        )
    },
};

static ROOT: Command = command("", "COMMAND [flags] [arguments]", "The client of API version 2");

const fn command(path: &'static str, usage: &'static str, about: &'static str) -> Command {
    Command::new(&ETCDCTL, path, usage, about)
}

/// Runs one command line, without the program's name.
pub(super) fn run(arguments: &[OsString], environment: &Environment) -> Result<(), Failure> {
    let mut line = args::Line::new(arguments);
    let mut command = &ROOT;
    let mut wants_help = false;
    while command.run.is_none() {
        let word = line.next_command(command).map_err(|why| misuse(command, &why))?;
        if line.values.get(&args::VERSION) {
            let release = Level::V3_5.release();
            return show_help(&format!("etcdctl version: {release}\nAPI version: 2\n"));
        }
        match word.as_deref().filter(|_| !line.values.get(&HELP)) {
            None => return show_help(&help::render(command)),
            Some("help" | "h") => wants_help = true,
            Some(word) => command = subcommand(command, word)?,
        }
    }
    let mut parsed = line.finish(command).map_err(|why| misuse(command, &why))?;
    match command.run.filter(|_| !wants_help && !parsed.values.get(&HELP)) {
        Some(run) => run(command, &mut parsed, environment),
        None => show_help(&help::render(command)),
    }
}

/// Whether a command line is valid in API version 2, and has a flag that it lacks in version 3.
pub(super) fn has_own_flag(arguments: &[OsString]) -> bool {
    if let Found::Command(command, words) = find(&super::ETCDCTL, arguments)
        && etcd_base::args::parse(&words, &command.all_flags()).is_ok()
    {
        return false;
    }
    let mut line = args::Line::new(arguments);
    let mut command = &ROOT;
    while command.run.is_none() {
        let Ok(Some(word)) = line.next_command(command) else {
            return line.values.get(&args::VERSION);
        };
        let Some(next) = command.subcommands().into_iter().find(|it| it.name() == word) else {
            return false;
        };
        command = next;
    }
    let is_flag = |word: &OsString| word.as_encoded_bytes().starts_with(b"-");
    line.finish(command).is_ok_and(|parsed| !parsed.arguments.iter().any(is_flag))
}

fn subcommand(group: &Command, word: &str) -> Result<&'static Command, Failure> {
    let found = group.subcommands().into_iter().find(|command| command.name() == word);
    found.ok_or_else(|| match (ETCDCTL.hint)(word) {
        Some(hint) => Failure::new(ExitKind::Error, hint),
        None => {
            eprintln!("No help topic for '{word}'");
            Failure::silent(NO_SUCH_COMMAND)
        }
    })
}

fn misuse(command: &Command, why: &str) -> Failure {
    let shown = show_help(&format!("Incorrect Usage: {why}\n\n{}", help::render(command)));
    shown.err().unwrap_or_else(|| plain_failure(why))
}

/// A failure that is printed after `Error:` and two spaces.
fn failure(exit: ExitKind, why: impl Display) -> Failure {
    Failure::new(exit, format!(" {why}"))
}

/// Prints an error without the `Error:` prefix, and exits with code 1.
fn plain_failure(why: impl Display) -> Failure {
    eprintln!("{why}");
    Failure::silent(ExitKind::Error)
}

fn print_line(line: impl Display) -> Result<(), Failure> {
    show(format!("{line}\n").as_bytes())
}

/// Runs `work` until it ends or SIGINT arrives, which counts as success.
async fn until_interrupted(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::select! {
        biased;
        Ok(()) = tokio::signal::ctrl_c() => Ok(()),
        ended = work => ended,
    }
}
