//! The commands that describe the program itself: `help`, `options`, `version` and `completion`.

use crate::commands::command;
use crate::global_flags::level;
use crate::{ETCDCTL, help_3_5, help_3_7};
use etcd_base::types::version::Level;
use etcd_command::Command;
use etcd_command::completion::{Shell, script};
use etcd_command::dispatch::explain;
use etcd_command::failure::Failure;
use etcd_command::output::show_help;

pub(super) static HELP: Command = Command {
    run: Some(|command, parsed, _| explain(command.tool, level(&parsed.values), &parsed.arguments)),
    example: "help member add",
    ..command("help", "[command] [flags]", "Shows the help of a command")
};

pub(super) static OPTIONS: Command = Command {
    run: Some(|_, parsed, _| match level(&parsed.values) {
        Level::V3_5 => show_help(&help_3_5::options()),
        Level::V3_7 => show_help(&help_3_7::options()),
    }),
    example: "options",
    ..command("options", "[flags]", "Lists the global flags")
};

pub(super) static VERSION: Command = Command {
    run: Some(|_, parsed, _| version(level(&parsed.values))),
    description: "Prints the release of etcd that this binary emulates, and the version\n\
                  of the API. --emulated-version selects the release.",
    example: "version",
    ..command("version", "[flags]", "Prints the version")
};

fn version(level: Level) -> Result<(), Failure> {
    let release = level.release();
    let api = level.minor();
    show_help(&format!("etcdctl version: {release}\nAPI version: {api}\n"))
}

pub(super) static COMPLETION: Command =
    command("completion", "[flags]", "Generates completion scripts for shells");

pub(super) static BASH: Command = Command {
    usage: "",
    description: "To enable completion in every new shell:\n\n    etcdctl completion bash > \
                  /etc/bash_completion.d/etcdctl",
    example: "completion bash > ~/.local/share/bash-completion/completions/etcdctl",
    ..script(&ETCDCTL, Shell::Bash)
};

pub(super) static ZSH: Command = Command {
    description: "Save the completion script in a directory that is listed in $fpath.",
    example: "completion zsh > /usr/share/zsh/site-functions/_etcdctl",
    ..script(&ETCDCTL, Shell::Zsh)
};

pub(super) static FISH: Command = Command {
    example: "completion fish > ~/.config/fish/completions/etcdctl.fish",
    ..script(&ETCDCTL, Shell::Fish)
};

pub(super) static POWERSHELL: Command = script(&ETCDCTL, Shell::Pwsh);
