//! The subcommands of `etcd cert`. Each file has a command's flags, help and code.

pub(crate) mod csr;
pub(crate) mod export_trust;
pub(crate) mod init;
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

use crate::daemon::ETCD;
use etcd_base::args::Dialect;
use etcd_command::Command;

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
