//! The `etcdctl` program, the command-line client.
//!
//! Each command is a static in `commands`. It opens a `session`, which reads the connection settings,
//! and formats the responses with `print`. `v2` is the separate client that `ETCDCTL_API=2` selects.

mod commands;
mod concurrency;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod global_flags;
mod help_3_5;
mod help_3_7;
mod print;
mod progress;
mod session;
mod undo;
mod v2;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use crate::global_flags::EMULATED_VERSION;
use etcd_base::args::{Dialect, Token, Tokenizer};
use etcd_base::types::version::Level;
use etcd_command::dispatch::{finish, resolve};
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::find::{Found, find};
use etcd_command::output::show_help;
use etcd_command::{Environment, Tool, ignored_flags};

pub(crate) static ETCDCTL: Tool = Tool {
    name: "etcdctl",
    commands: commands::COMMANDS,
    global: global_flags::GLOBAL,
    help: |command, level| match level {
        Level::V3_5 => help_3_5::render(command),
        Level::V3_7 => help_3_7::render(command),
    },
    show_usage: |command, level| match level {
        Level::V3_5 => show_help(&help_3_5::render(command)),
        Level::V3_7 => {
            eprint!("{}", help_3_7::usage(command));
            Ok(())
        }
    },
    hint: |word| OLD_COMMANDS.contains(&word).then_some(OLD_API),
};

/// Commands of API version 2. Using one without `ETCDCTL_API=2` prints a hint.
const OLD_COMMANDS: [&str; 11] = [
    "backup",
    "cluster-health",
    "exec-watch",
    "mk",
    "mkdir",
    "rm",
    "rmdir",
    "set",
    "setdir",
    "update",
    "updatedir",
];

const OLD_API: &str = "hint: that is a command of API version 2, which needs ETCDCTL_API=2. The \
     equivalents in version 3 are: set, mk, update: `put`, rm: `del`, mkdir, setdir: nothing, \
     cluster-health: `endpoint health --cluster`, exec-watch: `watch KEY -- COMMAND`, backup: \
     `snapshot save`";

/// Runs `etcdctl` with these arguments, without the program's name, and returns the exit code.
pub fn run(
    arguments: &[OsString],
    environment: impl IntoIterator<Item = (String, String)>,
) -> ExitCode {
    let environment: Environment = environment.into_iter().collect();
    etcd_net::transport::use_https_proxy(|name| environment.get(name).map(String::as_str));
    finish(match environment.get("ETCDCTL_API").map(String::as_str) {
        Some("2") => v2::run(arguments, &environment),
        api => run_v3(api.unwrap_or_default(), arguments, &environment),
    })
}

/// `api` is the value of `ETCDCTL_API`, which etcdctl 3.5 checks and 3.7 ignores.
fn run_v3(api: &str, arguments: &[OsString], environment: &Environment) -> Result<(), Failure> {
    let level =
        session::settings::emulated_version(level_flag(arguments), environment, Path::new("/"))?;
    if level == Level::V3_7 {
        help_3_7::check_completion(arguments)?;
    } else if !matches!(api, "" | "3") {
        eprintln!("unsupported API version: {api}");
        return Err(Failure::silent(ExitKind::Error));
    }
    let resolved = resolve(&ETCDCTL, level, arguments).inspect_err(|_| {
        let found = find(&ETCDCTL, arguments);
        let has_hint = matches!(found, Found::Unknown(word) if OLD_COMMANDS.contains(&&*word));
        if api.is_empty() && !has_hint && v2::has_own_flag(arguments) {
            eprintln!("hint: that is a flag of API version 2, which needs ETCDCTL_API=2");
        }
    });
    let resolved = resolved.map_err(|failure| match level {
        Level::V3_5 => failure,
        // `resolve` has printed the usage error; only etcdctl 3.5 prints it a second time.
        Level::V3_7 => Failure::silent(failure.exit),
    })?;
    let Some((command, run, mut parsed)) = resolved else { return Ok(()) };
    parsed.values.set_default(&EMULATED_VERSION, level.minor().to_owned());
    let typed = parsed.values.clone();
    let rest =
        session::settings::apply_command_variables(command, &mut parsed.values, environment)?;
    ignored_flags::warn(command, &typed, environment);
    run(command, &mut parsed, &rest)
}

/// The value of the last `--emulated-version`, even if other words of the command line are invalid.
fn level_flag(arguments: &[OsString]) -> Option<String> {
    let flags = match find(&ETCDCTL, arguments) {
        Found::Command(command, _) => command.all_flags(),
        Found::Unknown(_) => ETCDCTL.global.to_vec(),
    };
    let mut tokens = Tokenizer::new(Dialect::Pflag, arguments);
    let mut last = None;
    while let Some(token) = tokens.next_token(flags.as_slice()) {
        match token {
            Ok(Token::Flag { flag, value, .. }) if flag.name == EMULATED_VERSION.name => {
                last = Some(value)
            }
            Ok(Token::Separator) => break,
            _ => {}
        }
    }
    last
}

#[cfg(test)]
mod tests;
