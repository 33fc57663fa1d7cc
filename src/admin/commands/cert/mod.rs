//! The subcommands of `etcd cert`. Each file has a command's flags, help and code.

mod checks;
pub(crate) mod csr;
pub(crate) mod export_trust;
mod handshake;
pub(crate) mod issue;
pub(crate) mod list;
pub(crate) mod names;
pub(crate) mod recover;
pub(crate) mod renew;
pub(crate) mod revoke;
pub(crate) mod rotate_ca;
pub(crate) mod serve;
pub(crate) mod setup;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod transition;
pub(crate) mod verify;

use std::ffi::OsString;

use crate::daemon::ETCD;
use crate::daemon_help::is_help_word;
use etcd_base::args::Dialect;
use etcd_base::types::version::Level;
use etcd_command::Command;
use etcd_command::dispatch::usage_error;
use etcd_command::failure::Failure;
use etcd_command::find::find_exact;
use etcd_command::go_flags::USAGE_EXIT_CODE;
use etcd_command::help;
use etcd_command::output::{show_exit, show_help};
use etcd_config::Exit;

pub static GROUP: Command = Command {
    description: "\
One directory (--pki-dir, else ETCD_PKI_DIR, else /etc/etcd/pki) holds everything:

  ca.crt                  the root CA, which clients trust
  client-ca.crt           the CA of servers and clients, which client ports trust
  peer-ca.crt             the CA of members, which peer ports trust
  client.crl, peer.crl    revoked certificates
  server.crt, server.key  the certificate that this machine presents to clients
  peer.crt, peer.key      the certificate that it presents to other members
  clients/NAME.crt, .key  client certificates
  nodes/NAME/             the files for another machine, to be copied there
  ca/                     keys of the CAs; nobody else may read them

The package keeps ca/ in /etc/etcd/pki-issuer instead, where only root and the issuer can read it.

`etcd cert init`, `join` and `leave` are other names for `etcd init`, `etcd join` and `etcd leave`.
No command replaces a file unless its help says so, and every command may be run again.
`etcd cert COMMAND --help` explains a command. Exit codes: 0 success, 1 failed or needs attention,
2 expired (status), or a wrong command line.",
    dialect: Dialect::Go,
    ..Command::new(
        &ETCD,
        "cert",
        "COMMAND [flags]",
        "Issues, checks, renews and revokes certificates",
    )
};

/// Responds to the `words` after `etcd cert` if they do not begin with a subcommand.
pub(crate) fn explain(words: &[OsString]) -> Result<(), Failure> {
    let unknown = match words {
        [] => {
            let stderr = help::render(&GROUP);
            return show_exit(&Exit { code: USAGE_EXIT_CODE, stdout: String::new(), stderr });
        }
        _ if words.iter().all(|word| is_help_word(word)) => {
            return show_help(&help::render(&GROUP));
        }
        [word, name] if word == "help" => match find_exact(&GROUP, &words[1..]) {
            (command, []) => return show_help(&help::render(command)),
            _ => name,
        },
        [name, ..] => name,
    };
    let known: Vec<&str> =
        GROUP.visible_subcommands().iter().map(|command| command.name()).collect();
    let name = unknown.to_string_lossy();
    let error = format!("there is no command {name:?}; the commands are {}", known.join(", "));
    Err(usage_error(&GROUP, Level::default(), words, error))
}
