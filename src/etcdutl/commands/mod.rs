//! The command table of `etcdutl`, and the commands that need no file.

mod audit;
mod du;
mod encryption;
mod import;
mod revert;
pub(super) mod snapshot;
pub(super) mod stopped_member;
mod wal;

use super::ETCDUTL;
use super::global_flags::{WRITE_OUT, level};
use etcd_command::completion::{Shell, script};
use etcd_command::dispatch::explain;
use etcd_command::output::show_help;
use etcd_command::{Arguments, Command};

/// The commands of `etcdutl` in alphabetical order, which is how the help lists them.
pub(super) static COMMANDS: &[&Command] = &[
    &ROOT,
    &audit::GROUP,
    &audit::VERIFY,
    &stopped_member::BACKUP,
    &stopped_member::CHECK,
    &stopped_member::CHECK_V2_STORE,
    &COMPLETION,
    &BASH,
    &FISH,
    &POWERSHELL,
    &ZSH,
    &stopped_member::DEFRAG,
    &du::COMMAND,
    &encryption::GROUP,
    &encryption::KEYGEN,
    &encryption::STATUS,
    &snapshot::HASHKV,
    &HELP,
    &import::COMMAND,
    &stopped_member::MIGRATE,
    &revert::COMMAND,
    &snapshot::GROUP,
    &snapshot::RESTORE,
    &snapshot::SAVE,
    &snapshot::STATUS,
    &VERSION,
    &wal::GROUP,
    &wal::DUMP,
    &wal::VERIFY,
];

const fn command(path: &'static str, usage: &'static str, about: &'static str) -> Command {
    Command::new(&ETCDUTL, path, usage, about)
}

static ROOT: Command = command("", "[command]", "Works on data directories and snapshots of etcd");

static HELP: Command = Command {
    run: Some(|command, parsed, _| explain(command.tool, level(parsed), &parsed.arguments)),
    example: "help snapshot restore",
    ..command("help", "[command]", "Shows the help of a command")
};

static VERSION: Command = Command {
    run: Some(|_, parsed, _| {
        let level = level(parsed);
        show_help(&format!("etcdutl version: {}\nAPI version: {level}\n", level.release()))
    }),
    example: "version",
    ..command("version", "[flags]", "Prints the version")
};

static COMPLETION: Command = Command {
    arguments: Arguments::Subcommand,
    ..command("completion", "[command]", "Generates completion scripts for shells")
};

static BASH: Command = Command {
    example: "completion bash > /etc/bash_completion.d/etcdutl",
    ..script(&ETCDUTL, Shell::Bash)
};

static FISH: Command = Command {
    example: "completion fish > ~/.config/fish/completions/etcdutl.fish",
    ..script(&ETCDUTL, Shell::Fish)
};

static POWERSHELL: Command = script(&ETCDUTL, Shell::Pwsh);

static ZSH: Command = Command {
    example: "completion zsh > /usr/share/zsh/site-functions/_etcdutl",
    ..script(&ETCDUTL, Shell::Zsh)
};
