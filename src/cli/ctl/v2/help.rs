//! The help of the commands of version 2.

use super::args::flags_of;
use crate::cli::command::{Command, go_flags};

pub(super) fn render(command: &Command) -> String {
    let Command { path, usage, about, description, .. } = command;
    let line = format!("ETCDCTL_API=2 etcdctl [global flags] {path}");
    let mut text = format!("{about}.\n\nUsage:\n  {} {usage}\n", line.trim_end());
    if !description.is_empty() {
        text += &format!("\n{description}\n");
    }
    let children = command.children();
    if !children.is_empty() {
        text += "\nCommands:\n";
        text.extend(children.iter().map(|child| format!("  {:<16}{}\n", child.path, child.about)));
    }
    let title = if path.is_empty() { "Global flags" } else { "Flags" };
    format!("{text}\n{title}:\n{}", go_flags::table(&flags_of(command)))
}
