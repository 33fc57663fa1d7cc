//! The help of the `etcdctl` commands for the v2 API.

use super::args::flags_of;
use etcd_base::args::help::flag_table;
use etcd_command::Command;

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
    let name = if path.is_empty() { "etcdctl" } else { command.name() };
    let title = if path.is_empty() { "Global flags" } else { "Flags" };
    format!("{text}\n{title}:\n{}", flag_table(&flags_of(command), name))
}
