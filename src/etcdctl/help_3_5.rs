//! The help of `etcdctl` in the layout of etcd 3.5.

use crate::global_flags::GLOBAL;
use etcd_base::args::help::{Padding, columns, flag_help, flag_names};
use etcd_base::args::{HELP, Kind, Spec};
use etcd_base::types::version::Level;
use etcd_command::Command;

pub(crate) fn render(command: &Command) -> String {
    let mut out = String::new();
    let name = if command.path.is_empty() { "etcdctl" } else { command.path };
    let words = format!("etcdctl {} {}", command.path, command.usage).replace("  ", " ");
    let words = words.trim_end();
    out.push_str(&format!("NAME:\n\t{name} - {}\n\nUSAGE:\n\t{words}\n\n", command.about));
    if !command.description.is_empty() {
        let text = command.description.replace('\n', "\n\t");
        out.push_str(&format!("DESCRIPTION:\n\t{text}\n\n"));
    }
    if !command.example.is_empty() {
        let lines = command.example.lines().map(|line| format!("\tetcdctl {line}\n"));
        out.push_str(&format!("EXAMPLE:\n{}\n", lines.collect::<String>()));
    }
    if command.run.is_none() {
        push_commands(&mut out, command);
    }
    let local = if command.path.is_empty() { GLOBAL } else { command.flags };
    let local = [local, command.inherited, &[HELP.spec]].concat();
    out.push_str("OPTIONS:\n");
    push_flags(&mut out, &local, name);
    if !command.path.is_empty() {
        let inherited = command.parent().map_or(&[][..], |parent| parent.inherited);
        let global = [inherited, GLOBAL].concat();
        out.push_str("\nGLOBAL OPTIONS:\n");
        push_flags(&mut out, &global, name);
    }
    out.push('\n');
    out
}

pub(crate) fn options() -> String {
    let mut out = String::from("GLOBAL OPTIONS:\n");
    push_flags(&mut out, GLOBAL, "");
    out
}

fn push_commands(out: &mut String, group: &Command) {
    let api = Level::V3_5.minor();
    if group.path.is_empty() {
        out.push_str(&format!("VERSION:\n\t{}\n\n", Level::V3_5.release()));
    }
    out.push_str(&format!("API VERSION:\n\t{api}\n\n\nCOMMANDS:\n"));
    let skip = if group.path.is_empty() { 0 } else { group.path.len() + 1 };
    let rows = group.children().into_iter().map(|child| {
        (child.path.get(skip..).unwrap_or_default().to_owned(), child.about.to_owned())
    });
    out.push_str(&columns("\t", Padding::Tabs, rows));
    out.push('\n');
}

fn push_flags(out: &mut String, flags: &[Spec], command: &str) {
    let mut flags = flags.to_vec();
    flags.sort_by_key(|flag| flag.name);
    let rows = flags.iter().map(|flag| {
        let default = match flag.kind {
            Kind::Bool => format!("[={}]", flag.default),
            Kind::String => format!("=\"{}\"", flag.default),
            Kind::List => format!("=[{}]", flag.default),
            Kind::Int | Kind::Uint | Kind::Duration => format!("={}", flag.default),
        };
        let last_word = command.rsplit(' ').next().unwrap_or(command);
        (format!("  {}{default}", flag_names(flag)), flag_help(flag, last_word))
    });
    out.push_str(&columns("", Padding::Tabs, rows));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ETCDCTL;

    #[test]
    fn help_has_the_sections_that_scripts_parse() {
        let root = render(ETCDCTL.find("").unwrap());
        assert!(root.starts_with("NAME:\n\tetcdctl - "), "{root}");
        assert!(root.contains("\nCOMMANDS:\n\talarm disarm\t"), "{root}");
        assert!(root.contains("\n\tendpoint health\t\tChecks"), "{root}");
        let get = render(ETCDCTL.find("get").unwrap());
        assert!(
            get.contains("USAGE:\n\tetcdctl get [options] <key> [range_end] [flags]\n"),
            "{get}"
        );
        assert!(get.contains("EXAMPLE:\n\tetcdctl get "), "{get}");
        assert!(!root.contains("\tman\t"), "hidden: {root}");
        assert!(get.contains("\n  -h, --help[=false]\t\t\thelp for get\n"), "{get}");
        assert!(get.contains("\n      --consistency=\"l\"\t\t\t"), "{get}");
        let health = render(ETCDCTL.find("endpoint health").unwrap());
        assert!(health.contains("GLOBAL OPTIONS:\n      --auth-jwt-token=\"\""), "{health}");
        assert!(health.contains("      --cluster[=false]"), "{health}");
    }
}
