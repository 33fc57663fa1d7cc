//! The command tree of `etcd`.

use super::cert::commands as cert;
use super::command::{Command, Tool, help};

pub(in crate::cli) static ETCD: Tool = Tool {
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

/// `etcd cert --help` lists its subcommands in this order.
static COMMANDS: &[&Command] = &[
    &cert::GROUP,
    &cert::init::COMMAND,
    &cert::serve::COMMAND,
    &cert::token::COMMAND,
    &cert::join::COMMAND,
    &cert::issue::COMMAND,
    &cert::status::COMMAND,
    &cert::verify::COMMAND,
    &cert::csr::CSR,
    &cert::csr::SIGN,
    &cert::renew::COMMAND,
    &cert::rotate_ca::COMMAND,
    &cert::revoke::COMMAND,
    &cert::export_trust::COMMAND,
];
