//! Help in the default layout of Go's cobra library.

use super::Command;
use etcd_base::args::HELP;
use etcd_base::args::help::{Padding, columns, sorted_flag_table};

/// cobra pads command names to at least this width.
const MIN_NAME_WIDTH: usize = 11;

/// The description of a command, followed by its [`usage`].
pub fn render(command: &Command) -> String {
    match command.description {
        "" => usage(command),
        description => format!("{description}\n\n{}", usage(command)),
    }
}

/// The usage line, examples, subcommands and flags. Also printed after a command-line error.
pub fn usage(command: &Command) -> String {
    let tool = command.tool.name;
    let is_root = command.path.is_empty();
    let is_group = command.run.is_none();
    let full_name = format!("{tool} {}", command.path);
    let full_name = full_name.trim_end();
    let mut sections =
        vec![format!("Usage:\n  {full_name} {}", command.usage).trim_end().to_owned() + "\n"];
    if !command.example.is_empty() {
        let lines = command.examples().into_iter().map(|line| format!("  {line}\n"));
        sections.push(format!("Examples:\n{}", lines.collect::<String>()));
    }
    if is_group {
        let visible = command.visible_subcommands().into_iter();
        let rows = visible.map(|sub| (format!("{:MIN_NAME_WIDTH$}", sub.name()), sub.about.into()));
        sections.push(format!("Available Commands:\n{}", columns("  ", Padding::Spaces(1), rows)));
    }
    let (name, own) =
        if is_root { (tool, command.tool.global) } else { (command.name(), command.flags) };
    sections.push(format!("Flags:\n{}", sorted_flag_table(own.iter().chain([&HELP.spec]), name)));
    if !is_root && !command.tool.global.is_empty() {
        sections.push(format!("Global Flags:\n{}", sorted_flag_table(command.tool.global, name)));
    }
    if is_group {
        let hint = "for more information about a command";
        sections.push(format!("Use \"{full_name} [command] --help\" {hint}.\n"));
    }
    sections.join("\n")
}
