//! The subcommands of `etcd cert`. Each file has a command's flags, help and code.

mod csr;
mod export_trust;
pub(super) mod init;
mod issue;
mod join;
mod renew;
mod revoke;
mod rotate_ca;
mod serve;
mod status;
mod token;
mod verify;

use std::fmt::Write as _;

use super::command::Command;

pub(super) fn find(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.name == name)
}

/// The text of `etcd cert --help`.
pub(super) fn overview() -> String {
    let mut out = String::from(
        "Issues, checks, renews and revokes certificates for etcd, its members and its clients.\n\n\
         Usage:\n\n  etcd cert COMMAND [flags]\n\nCommands:\n\n",
    );
    for command in COMMANDS {
        // Writing to a string cannot fail.
        let _ = writeln!(out, "  {:13} {}.", command.name, command.about);
    }
    out.push_str(
        "\nOne directory (--pki-dir, /etc/etcd/pki if not given) holds everything:\n\n\
         \x20 ca.crt                  the root: what clients trust\n\
         \x20 client-ca.crt           signs servers and clients: what client ports trust\n\
         \x20 peer-ca.crt             signs members: what peer ports trust\n\
         \x20 client.crl, peer.crl    revoked certificates\n\
         \x20 server.crt, server.key  what this machine shows to clients\n\
         \x20 peer.crt, peer.key      what it shows to other members\n\
         \x20 clients/NAME.crt, .key  what clients show\n\
         \x20 nodes/NAME/             the same for another machine, to be copied there\n\
         \x20 ca/                     keys of the CAs; nobody else may read them\n\n\
         No command replaces a file unless it says so, each may be run again, and\n\
         `etcd cert COMMAND --help` explains it. Exit codes: 0 success, 1 failed or needs attention,\n\
         2 expired (status), or a wrong command line.\n",
    );
    out
}

/// The subcommands, in the order in which `etcd cert --help` lists them.
pub(super) static COMMANDS: &[Command] = &[
    init::COMMAND,
    serve::COMMAND,
    token::COMMAND,
    join::COMMAND,
    issue::COMMAND,
    status::COMMAND,
    verify::COMMAND,
    csr::CSR,
    csr::SIGN,
    renew::COMMAND,
    rotate_ca::COMMAND,
    revoke::COMMAND,
    export_trust::COMMAND,
];
