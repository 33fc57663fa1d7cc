//! The commands of API version 3. Each is defined with its flags and help, and listed in
//! [`COMMANDS`].

mod alarm;
pub(super) mod archive;
mod auth;
mod check;
mod defrag;
mod doctor;
mod downgrade;
mod du;
mod elect;
mod endpoint;
pub(super) mod exec_command;
mod help;
pub(super) mod kv;
mod lease;
mod limit;
mod lock;
mod ls;
mod man;
mod member;
mod migration;
mod move_leader;
mod role;
mod snapshot;
mod top;
mod undo;
mod user;
mod watch;

use super::ETCDCTL;
use etcd_base::args::Parsed;
use etcd_command::Command;
use etcd_command::failure::Failure;

/// All commands and command groups, in the Go `etcdctl`'s order, which "did you mean" hints follow.
pub(super) static COMMANDS: &[&Command] = &[
    &ROOT,
    &kv::get::COMMAND,
    &kv::put::COMMAND,
    &kv::del::COMMAND,
    &kv::txn::COMMAND,
    &kv::compaction::COMMAND,
    &alarm::GROUP,
    &alarm::LIST,
    &alarm::DISARM,
    &defrag::COMMAND,
    &endpoint::GROUP,
    &endpoint::health::COMMAND,
    &endpoint::status::COMMAND,
    &endpoint::hashkv::COMMAND,
    &endpoint::encryption::COMMAND,
    &move_leader::COMMAND,
    &watch::COMMAND,
    &help::VERSION,
    &lease::GROUP,
    &lease::GRANT,
    &lease::REVOKE,
    &lease::TIMETOLIVE,
    &lease::LIST,
    &lease::KEEP_ALIVE,
    &member::GROUP,
    &member::ADD,
    &member::REMOVE,
    &member::UPDATE,
    &member::LIST,
    &member::PROMOTE,
    &member::REPLACE,
    &snapshot::GROUP,
    &snapshot::save::COMMAND,
    &snapshot::backup::COMMAND,
    &snapshot::RESTORE,
    &snapshot::STATUS,
    &archive::GROUP,
    &archive::run::COMMAND,
    &archive::list::COMMAND,
    &archive::restore::COMMAND,
    &archive::export::COMMAND,
    &archive::history::COMMAND,
    &archive::attachments::COMMAND,
    &archive::snapshot::COMMAND,
    &archive::verify::COMMAND,
    &archive::prune::COMMAND,
    &archive::configure::COMMAND,
    &archive::keygen::COMMAND,
    &undo::COMMAND,
    &top::COMMAND,
    &doctor::COMMAND,
    &du::COMMAND,
    &ls::COMMAND,
    &limit::GROUP,
    &limit::SET,
    &limit::LIST,
    &limit::DELETE,
    &migration::make_mirror::COMMAND,
    &migration::follow::COMMAND,
    &migration::freeze::COMMAND,
    &lock::COMMAND,
    &elect::COMMAND,
    &auth::GROUP,
    &auth::ENABLE,
    &auth::DISABLE,
    &auth::STATUS,
    &auth::apply::COMMAND,
    &auth::init::COMMAND,
    &user::GROUP,
    &user::ADD,
    &user::DELETE,
    &user::GET,
    &user::LIST,
    &user::PASSWD,
    &user::GRANT_ROLE,
    &user::REVOKE_ROLE,
    &role::GROUP,
    &role::ADD,
    &role::DELETE,
    &role::GET,
    &role::LIST,
    &role::GRANT_PERMISSION,
    &role::REVOKE_PERMISSION,
    &check::GROUP,
    &check::perf::COMMAND,
    &check::datascale::COMMAND,
    &help::COMPLETION,
    &help::BASH,
    &help::ZSH,
    &help::FISH,
    &help::POWERSHELL,
    &downgrade::GROUP,
    &downgrade::VALIDATE,
    &downgrade::ENABLE,
    &downgrade::CANCEL,
    &help::OPTIONS,
    &help::HELP,
    &man::COMMAND,
];

static ROOT: Command = command("", "[flags]", "Command line client for etcd");

const fn command(path: &'static str, usage: &'static str, about: &'static str) -> Command {
    Command::new(&ETCDCTL, path, usage, about)
}

/// The positional arguments as text.
pub(super) fn texts(parsed: &Parsed) -> Vec<String> {
    parsed.arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect()
}

/// The positional arguments if there are exactly `N`; otherwise fails with the text `error`.
fn exactly<const N: usize>(parsed: &Parsed, error: &str) -> Result<[String; N], Failure> {
    texts(parsed).try_into().map_err(|_| Failure::bad_args(error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcdutl::ETCDUTL;

    #[test]
    fn every_command_is_explained_with_an_example() {
        for command in ETCDCTL.commands.iter().chain(ETCDUTL.commands) {
            // The help of a command group lists its subcommands instead of an example.
            let shown = match command.run {
                None => !command.children().is_empty(),
                Some(_) => !command.example.is_empty(),
            };
            assert!(shown, "`{}` has no example", command.path);
        }
    }

    #[test]
    fn no_two_commands_share_their_words() {
        for command in ETCDCTL.commands {
            let same = ETCDCTL.commands.iter().filter(|other| other.path == command.path);
            assert_eq!(same.count(), 1, "{}", command.path);
        }
    }
}
