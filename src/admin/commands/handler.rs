//! Turns a function that returns a [`Report`] into a command of `etcd`.

use crate::cert::context::Context;
use crate::commands::args::Args;
use crate::commands::flags::{COMMON, PKI_DIR, VERBOSE};
use crate::daemon::ETCD;
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::args::{Dialect, Parsed, Spec, Values};
use etcd_base::types::clock::unix_time;
use etcd_command::failure::Failure;
use etcd_command::go_flags::{OUTPUT, Output};
use etcd_command::output::show_exit;
use etcd_command::{Command, Environment, variables};

/// A subcommand without flags of its own or a handler, as the base for struct update syntax.
pub(crate) const fn command(
    path: &'static str,
    usage: &'static str,
    about: &'static str,
) -> Command {
    Command { inherited: COMMON, dialect: Dialect::Go, ..Command::new(&ETCD, path, usage, about) }
}

/// Runs a subcommand, and prints its report or error in the format of `--output`.
pub(crate) fn perform(
    run: fn(&Args, &Context) -> Result<Report, CommandError>,
    parsed: &mut Parsed,
    env: &Environment,
) -> Result<(), Failure> {
    perform_as("etcd cert", run, parsed, env)
}

/// Like [`perform`], with another prefix for errors.
pub(crate) fn perform_as(
    program: &str,
    run: fn(&Args, &Context) -> Result<Report, CommandError>,
    parsed: &mut Parsed,
    env: &Environment,
) -> Result<(), Failure> {
    if let Some(dir) = env.get("ETCD_PKI_DIR") {
        parsed.values.set_default(&PKI_DIR, dir.clone());
    }
    let args = Args::from(std::mem::take(parsed));
    let output = match Output::of(args.get(&OUTPUT)) {
        Ok(output) => output,
        Err(message) => {
            return show_exit(&CommandError::Usage(message).finish(program, Output::Text));
        }
    };
    let context = Context { now: unix_time(), env: env.clone().into_iter().collect() };
    show_exit(&match run(&args, &context) {
        Ok(report) if args.declares(&VERBOSE) && args.on(&VERBOSE) => {
            report.with_details().finish(output)
        }
        Ok(report) => report.finish(output),
        // Only commands that work on certificates have a `--pki-dir`.
        Err(error @ CommandError::Repairable(..)) => match args.layout() {
            Ok(layout) => error.with_advice(layout.dir()).finish(program, output),
            Err(_) => error.finish(program, output),
        },
        Err(error) => error.finish(program, output),
    })
}

/// Warns of the variables that are named like a flag of the command, and not read. It cannot refuse
/// them: `ETCD_*` variables belong to the server, whose units run these commands.
pub(crate) fn warn_of_variables(command: &Command, values: &Values, env: &Environment) {
    // `--data-dir` defaults to the server's setting.
    let is_read = |flag: &Spec| {
        [PKI_DIR.name, "data-dir"].contains(&flag.name)
            || (command.takes_server_flags
                && etcd_config::server_flags().any(|it| it.name == flag.name))
    };
    for flag in command.flags.iter().chain(command.inherited).filter(|flag| !is_read(flag)) {
        let name = variables::name("etcd", flag.name);
        let long = flag.name;
        if !values.is_given(flag) && env.get(&name).is_some_and(|text| !text.is_empty()) {
            eprintln!(
                "warning: {name} has no effect on `etcd {}`; use --{long} instead",
                command.path
            );
        }
    }
}
