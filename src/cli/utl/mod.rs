//! `etcdutl`: works on files, without a server.

mod commands;
pub mod data_dir;
pub mod encryption;
mod global_flags;
pub mod new_cluster;
pub mod offline;

use std::ffi::OsString;
use std::process::ExitCode;

use super::command::dispatch::{finish, resolve};
use super::command::failure::Failure;
use super::command::{Environment, Tool, help, ignored_flags, variables};
pub use commands::snapshot::{restore, restore_flags, snapshot_status};
pub use commands::stopped_member::defrag;
use etcd_base::args::Spec;
use etcd_base::types::version::Level;

pub static ETCDUTL: Tool = Tool {
    name: "etcdutl",
    commands: commands::COMMANDS,
    global: global_flags::GLOBAL,
    help: |command, _| help::render(command),
    show_usage: |command, _| {
        eprint!("{}", help::usage(command));
        Ok(())
    },
    hint: |_| None,
};

/// Runs one command line. `arguments` excludes the program's name.
pub fn run(
    arguments: &[OsString],
    environment: impl IntoIterator<Item = (String, String)>,
) -> ExitCode {
    finish(execute(arguments, &environment.into_iter().collect()))
}

fn execute(arguments: &[OsString], environment: &Environment) -> Result<(), Failure> {
    // Help and usage errors of `etcdutl` are the same for every `--emulated-version`.
    let Some((command, run, mut parsed)) = resolve(&ETCDUTL, Level::V3_5, arguments)? else {
        return Ok(());
    };
    let typed = parsed.values.clone();
    let is_own = variables::is_own(command);
    let has_variable = |flag: &Spec| {
        variables::is_key(flag) || is_own && flag.name != global_flags::EMULATED_VERSION.name
    };
    variables::apply(command, has_variable, &mut parsed.values, environment)?;
    ignored_flags::warn(command, &typed, environment);
    global_flags::apply(&mut parsed.values, environment)?;
    run(command, &mut parsed, environment)
}
