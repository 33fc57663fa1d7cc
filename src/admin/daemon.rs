//! The command tree of `etcd`, from which its help, shell completion and manual pages are generated.
//!
//! A command without a handler here parses its own command line, with the syntax and the error
//! messages of the Go etcd or of the server.

use std::ffi::OsString;
use std::process::ExitCode;

use super::commands::cert::{self, explain};
use super::commands::handler::warn_of_variables;
use super::commands::{config, init, join, leave, prepare, rejoin, setup_unit, token_input};
use super::preflight;
use etcd_base::args::Dialect;
use etcd_base::types::version::Level;
use etcd_command::completion::{Shell, script};
use etcd_command::dispatch::{finish, parse, resolve, usage_error};
use etcd_command::find::find_exact;
use etcd_command::proxy_flags;
use etcd_command::{Arguments, Command, Environment, Tool, help};

pub(crate) static ETCD: Tool = Tool {
    name: "etcd",
    commands: COMMANDS,
    global: &[],
    help: |command, _| help::render(command),
    show_usage: |command, _| {
        eprint!("{}", help::usage(command));
        Ok(())
    },
    hint: |_| None,
};

/// `etcd help` and `etcd cert --help` list the commands in this order.
static COMMANDS: &[&Command] = &[
    &Command { takes_server_flags: true, ..command("", "Starts a server") },
    &Command { path: "init", ..init::COMMAND },
    &Command { path: "join", ..join::COMMAND },
    &Command { path: "leave", ..leave::COMMAND },
    &rejoin::COMMAND,
    #[cfg(feature = "tools")]
    &super::commands::recover::COMMAND,
    &prepare::COMMAND,
    &cert::GROUP,
    &init::COMMAND,
    &cert::serve::COMMAND,
    &cert::token::COMMAND,
    &join::COMMAND,
    &leave::COMMAND,
    &cert::issue::COMMAND,
    &cert::status::COMMAND,
    &cert::list::COMMAND,
    &cert::verify::COMMAND,
    &cert::csr::CSR,
    &cert::csr::SIGN,
    &cert::renew::COMMAND,
    &cert::names::COMMAND,
    &cert::rotate_ca::COMMAND,
    &cert::transition::COMMAND,
    &cert::revoke::COMMAND,
    &cert::export_trust::COMMAND,
    &cert::recover::COMMAND,
    &cert::setup::COMMAND,
    &Command {
        arguments: Arguments::Subcommand,
        ..Command::new(&ETCD, "completion", "[command]", "Generates completion scripts for shells")
    },
    &Command {
        example: "completion bash > /etc/bash_completion.d/etcd",
        ..script(&ETCD, Shell::Bash)
    },
    &Command {
        example: "completion fish > ~/.config/fish/completions/etcd.fish",
        ..script(&ETCD, Shell::Fish)
    },
    &Command {
        example: "completion zsh > /usr/share/zsh/site-functions/_etcd",
        ..script(&ETCD, Shell::Zsh)
    },
    &command("config", "Shows, checks, sets and unsets settings"),
    &command("config check", "Lists the errors of the service or of a configuration file"),
    &Command {
        takes_server_flags: true,
        ..command("config show", "Shows every setting, its value and its origin")
    },
    &config::SET,
    &config::UNSET,
    &setup_unit::COMMAND,
    &super::commands::survey::COMMAND,
    &command("discovery", "Runs the discovery service"),
    &Command {
        takes_server_flags: true,
        ..command("discovery serve", "Starts the discovery service")
    },
    &command("gateway", "Runs the TCP proxy"),
    &Command { flags: proxy_flags::tcp::FLAGS, ..command("gateway start", "Starts the TCP proxy") },
    &command("grpc-proxy", "Runs the gRPC proxy"),
    &Command {
        flags: proxy_flags::grpc::FLAGS,
        ..command("grpc-proxy start", "Starts the gRPC proxy")
    },
    &command("help", "Lists the commands, or shows the help of a command"),
    &Command {
        hidden: true,
        ..command("label-pods", "Lets the Job of the Helm chart 1.0.2 succeed")
    },
    &Command {
        flags: preflight::FLAGS,
        takes_server_flags: true,
        ..command("preflight", "Checks whether this binary can replace a Go etcd")
    },
    &command("reload", "Makes a server reread its certificates and reopen its logs"),
];

const fn command(path: &'static str, about: &'static str) -> Command {
    Command::new(&ETCD, path, "", about)
}

/// The commands that change a machine's part in a cluster: `init`, `join`, `leave`, `rejoin`,
/// `recover` and `prepare`.
pub fn member_commands() -> impl Iterator<Item = &'static Command> {
    COMMANDS.iter().copied().filter(|command| command.run.is_some() && command.parent().is_none())
}

/// Runs the command that `arguments` name. `None` for the server, for [`completion`], and for the
/// commands without a handler.
pub fn run(
    arguments: &[OsString],
    env: impl IntoIterator<Item = (String, String)>,
) -> Option<ExitCode> {
    let (command, words) = find_exact(ETCD.find("")?, arguments);
    if command.dialect != Dialect::Go {
        return None;
    }
    if command.path == cert::GROUP.path {
        return Some(finish(explain(words)));
    }
    Some(finish(parse(command, Level::default(), words).and_then(|found| {
        let Some((command, run, mut parsed)) = found else { return Ok(()) };
        token_input::hide_argument(&parsed, arguments)
            .map_err(|error| usage_error(command, Level::default(), words, error))?;
        let env = env.into_iter().collect();
        warn_of_variables(command, &parsed.values, &env);
        run(command, &mut parsed, &env)
    })))
}

/// Runs `etcd completion …`. `arguments` begins with the word `completion`.
pub fn completion(arguments: &[OsString]) -> ExitCode {
    finish(resolve(&ETCD, Level::default(), arguments).and_then(|found| match found {
        Some((command, run, mut parsed)) => run(command, &mut parsed, &Environment::new()),
        None => Ok(()),
    }))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use etcd_base::args::Kind;

    /// The completion scripts have one list of the flags that take a value.
    #[test]
    fn no_flag_is_a_switch_in_one_command_and_takes_a_value_in_another() {
        let mut switches = BTreeMap::new();
        for flag in COMMANDS.iter().flat_map(|command| command.all_flags()) {
            let is_switch = flag.kind == Kind::Bool;
            assert_eq!(*switches.entry(flag.name).or_insert(is_switch), is_switch, "{}", flag.name);
        }
    }

    #[test]
    fn a_command_takes_both_names_of_the_output_format_or_neither() {
        for command in COMMANDS {
            let takes = |name| command.all_flags().iter().any(|flag| flag.name == name);
            assert_eq!(takes("output"), takes("write-out"), "{}", command.path);
        }
    }
}
