//! The help of `etcdctl` in the layout of etcd 3.7: cobra's default template, with the top-level
//! commands in groups and the global flags listed only by `etcdctl options`.

use std::ffi::OsString;

use super::ETCDCTL;
use etcd_base::args::help::sorted_flag_table;
use etcd_base::args::help::{Padding, columns};
use etcd_base::args::{self, HELP};
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::find::{Found, find};

/// The headings of the top-level help, with their commands. All others are utility commands.
const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Key-value commands",
        &["compaction", "del", "du", "get", "lease", "ls", "put", "txn", "undo", "watch"],
    ),
    (
        "Cluster maintenance commands",
        &[
            "alarm",
            "archive",
            "defrag",
            "doctor",
            "downgrade",
            "endpoint",
            "limit",
            "member",
            "move-leader",
            "snapshot",
            "top",
        ],
    ),
    ("Concurrency commands", &["elect", "lock"]),
    ("Authentication commands", &["auth", "role", "user"]),
];
const OTHERS: &str = "Utility commands";

/// In etcd 3.7 `completion` is not a group, but one command that takes the shell as its argument.
const COMPLETION_USAGE: &str = "Usage:\n  etcdctl completion [bash|zsh|fish|powershell]\n\nFlags:\n  -h, --help   help for completion\n";

/// The description of a command, followed by its [`usage`].
pub(super) fn render(command: &Command) -> String {
    let description = format!("{}.\n\n{}", command.about, command.description);
    format!(
        "{}\n\n{}Use \"etcdctl options\" for a list of global command-line options (applies to all \
         commands).\n",
        description.trim_end(),
        usage(command)
    )
}

/// The usage line, example, subcommands and flags. Also printed after a command-line error.
pub(super) fn usage(command: &Command) -> String {
    if is_completion(command) {
        return COMPLETION_USAGE.to_owned();
    }
    let full_name = format!("etcdctl {}", command.path);
    let full_name = full_name.trim_end();
    let is_group = command.run.is_none();
    let arguments = if is_group { "[command]" } else { command.usage };
    let mut sections = vec![format!("Usage:\n  {full_name} {arguments}\n")];
    if !command.example.is_empty() {
        sections.push(format!("Examples:\n  etcdctl {}\n", command.example));
    }
    if command.path.is_empty() {
        let headings = GROUPS.iter().map(|(heading, _)| *heading).chain([OTHERS]);
        sections.extend(headings.map(|heading| {
            format!("{heading}\n{}", subcommands(command, |name| heading_of(name) == heading))
        }));
    } else {
        if is_group {
            sections.push(format!("Available Commands:\n{}", subcommands(command, |_| true)));
        }
        let flags = [command.flags, command.inherited, &[HELP.spec]].concat();
        sections.push(format!("Flags:\n{}", sorted_flag_table(&flags, command.name())));
    }
    if let Some(parent) = command.parent().filter(|parent| !parent.inherited.is_empty()) {
        sections.push(format!("Global Flags:\n{}", sorted_flag_table(parent.inherited, "")));
    }
    if is_group {
        let hint = "for more information about a command";
        sections.push(format!("Use \"{full_name} [command] --help\" {hint}.\n"));
    }
    sections.join("\n")
}

/// The output of `etcdctl options`.
pub(super) fn options() -> String {
    let flags = sorted_flag_table(ETCDCTL.global, "");
    format!("The following options can be passed to any command:\n\n{flags}")
}

/// Rejects `completion` unless it has exactly one argument, a known shell, with cobra's errors.
pub(super) fn check_completion(arguments: &[OsString]) -> Result<(), Failure> {
    let Found::Command(command, words) = find(&ETCDCTL, arguments) else { return Ok(()) };
    if !is_completion(command) {
        return Ok(());
    }
    let parsed = args::parse(&words, &[command.all_flags(), vec![HELP.spec]].concat());
    let Some(parsed) = parsed.ok().filter(|parsed| !parsed.values.get(&HELP)) else {
        return Ok(());
    };
    let shells = usize::from(command.run.is_some());
    let error = match (shells, parsed.arguments.as_slice()) {
        (1, []) => return Ok(()),
        (0, [word]) => format!("invalid argument {word:?} for \"etcdctl completion\""),
        (_, others) => format!("accepts 1 arg(s), received {}", shells + others.len()),
    };
    eprintln!("Error: {error}\n{COMPLETION_USAGE}");
    Err(Failure::silent(ExitKind::Error))
}

fn is_completion(command: &Command) -> bool {
    command.path.split(' ').next() == Some("completion")
}

fn heading_of(name: &str) -> &'static str {
    GROUPS.iter().find(|(_, names)| names.contains(&name)).map_or(OTHERS, |(heading, _)| heading)
}

/// Lists the selected subcommands in alphabetical order. cobra pads names to at least 11 columns.
fn subcommands(group: &Command, is_selected: impl Fn(&str) -> bool) -> String {
    let mut commands = group.subcommands();
    commands.retain(|command| !command.hidden && is_selected(command.name()));
    commands.sort_by_key(|command| command.path);
    let rows = commands.iter().map(|one| (format!("{:11}", one.name()), one.about.to_owned()));
    columns("  ", Padding::Spaces(1), rows)
}
