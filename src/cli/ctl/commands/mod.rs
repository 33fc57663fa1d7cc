//! The commands: each is a file with its flags, its help and its code, and a row of [`COMMANDS`].

mod alarm;
mod auth;
mod check;
mod compaction;
mod completion;
mod defrag;
mod del;
mod downgrade;
mod elect;
mod endpoint;
pub(super) mod exec_command;
mod follow;
mod freeze;
mod get;
mod help;
pub(super) mod interactive_words;
mod key_range;
mod lease;
mod lock;
mod make_mirror;
mod man;
mod member;
mod move_leader;
mod options;
mod put;
mod role;
mod snapshot;
pub(super) mod txn;
mod user;
mod version;
mod watch;

use super::ETCDCTL;
use crate::cli::command::Command;

/// All there is, in the order of the original.
pub(super) static COMMANDS: &[&Command] = &[
    &ROOT,
    &get::COMMAND,
    &put::COMMAND,
    &del::COMMAND,
    &txn::COMMAND,
    &compaction::COMMAND,
    &alarm::GROUP,
    &alarm::list::COMMAND,
    &alarm::disarm::COMMAND,
    &defrag::COMMAND,
    &endpoint::GROUP,
    &endpoint::health::COMMAND,
    &endpoint::status::COMMAND,
    &endpoint::hashkv::COMMAND,
    &move_leader::COMMAND,
    &watch::COMMAND,
    &version::COMMAND,
    &lease::GROUP,
    &lease::grant::COMMAND,
    &lease::revoke::COMMAND,
    &lease::timetolive::COMMAND,
    &lease::list::COMMAND,
    &lease::keep_alive::COMMAND,
    &member::GROUP,
    &member::add::COMMAND,
    &member::remove::COMMAND,
    &member::update::COMMAND,
    &member::list::COMMAND,
    &member::promote::COMMAND,
    &member::replace::COMMAND,
    &snapshot::GROUP,
    &snapshot::save::COMMAND,
    &snapshot::restore::COMMAND,
    &snapshot::status::COMMAND,
    &make_mirror::COMMAND,
    &follow::COMMAND,
    &freeze::COMMAND,
    &lock::COMMAND,
    &elect::COMMAND,
    &auth::GROUP,
    &auth::enable::COMMAND,
    &auth::disable::COMMAND,
    &auth::status::COMMAND,
    &user::GROUP,
    &user::add::COMMAND,
    &user::delete::COMMAND,
    &user::get::COMMAND,
    &user::list::COMMAND,
    &user::passwd::COMMAND,
    &user::grant_role::COMMAND,
    &user::revoke_role::COMMAND,
    &role::GROUP,
    &role::add::COMMAND,
    &role::delete::COMMAND,
    &role::get::COMMAND,
    &role::list::COMMAND,
    &role::grant_permission::COMMAND,
    &role::revoke_permission::COMMAND,
    &check::GROUP,
    &check::perf::COMMAND,
    &check::datascale::COMMAND,
    &completion::GROUP,
    &completion::BASH,
    &completion::ZSH,
    &completion::FISH,
    &completion::POWERSHELL,
    &downgrade::GROUP,
    &downgrade::validate::COMMAND,
    &downgrade::enable::COMMAND,
    &downgrade::cancel::COMMAND,
    &options::COMMAND,
    &help::COMMAND,
    &man::COMMAND,
];

static ROOT: Command = command("", "[flags]", "Command line client for etcd");

const fn command(path: &'static str, usage: &'static str, about: &'static str) -> Command {
    Command::new(&ETCDCTL, path, usage, about)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::utl::ETCDUTL;

    #[test]
    fn every_command_is_explained_with_an_example() {
        for command in ETCDCTL.commands.iter().chain(ETCDUTL.commands) {
            // Groups show their commands.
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
