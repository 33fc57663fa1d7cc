//! Help in the default layout of Go's cobra library, or in that of the server's help.

use std::fmt::Write as _;

use super::Command;
use etcd_base::args::help::{Padding, columns, sorted_flag_table};
use etcd_base::args::{Dialect, HELP, Kind, Spec};

/// cobra pads command names to at least this width.
const MIN_NAME_WIDTH: usize = 11;

pub fn render(command: &Command) -> String {
    match (command.dialect, command.description) {
        (Dialect::Pflag, "") => usage(command),
        (Dialect::Pflag, description) => format!("{description}\n\n{}", usage(command)),
        (Dialect::Go, _) if command.run.is_none() => go_group(command),
        (Dialect::Go, _) => go_command(command),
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

fn go_group(group: &Command) -> String {
    let Command { path, about, usage, description, .. } = group;
    let mut out = format!("{about}.\n\nUsage:\n\n  etcd {path} {usage}\n\nCommands:\n\n");
    for command in group.visible_subcommands() {
        // Writing to a `String` cannot fail.
        let _ = writeln!(out, "  {:13} {}.", command.name(), command.about);
    }
    format!("{out}\n{description}\n")
}

fn go_command(command: &Command) -> String {
    let Command { path, usage, about, description, .. } = command;
    let example = command.examples().join("\n  ");
    let more = if command.takes_server_flags { " [flags of the server]" } else { "" };
    let mut out = format!(
        "{about}.\n\nUsage:\n\n  etcd {path} {usage}{more}\n\n{description}\n\n\
         Example:\n\n  {example}\n\nFlags:\n\n"
    );
    for flag in command.flags.iter().chain(command.inherited) {
        let gap = if flag.kind == Kind::Bool { "" } else { " " };
        let Spec { name, placeholder, help, .. } = flag;
        let default = match flag.default {
            "" | "false" => String::new(),
            default => format!(" Default: {default}"),
        };
        let short = flag.short.map(|letter| format!("-{letter}, ")).unwrap_or_default();
        // Writing to a `String` cannot fail.
        let _ = writeln!(out, "  {short}--{name}{gap}{placeholder}\n    {help}{default}");
    }
    out + "  --help\n    Show this help.\n"
}
