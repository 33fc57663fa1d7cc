//! The manual's list of commands has the descriptions that the binaries print in their help.
//! `ETCD_WRITE_DOCS=1 cargo test --test it manual::commands` regenerates the list.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use crate::manual::SOURCE;
use crate::support::command::stdout_of;
use crate::support::server::Kind;

/// The description of each command and command group. The fish completion script has the texts of
/// the help, in one format for all binaries.
fn descriptions(binary: &str) -> BTreeMap<String, String> {
    let mut command = Command::new(Kind::Ours.program(binary));
    let script = stdout_of(command.env_clear().args(["completion", "fish"])).replace(r"'\''", "'");
    let prefix = format!("complete -c {binary} -f -n '__{binary}_at '");
    let entries = script.lines().filter_map(|line| {
        let (group, rest) = line.strip_prefix(prefix.as_str())?.split_once("'' -a ")?;
        let (name, description) = rest.strip_suffix('\'')?.split_once(" -d '")?;
        Some((format!("{binary}{group} {name}"), description.to_owned()))
    });
    entries.collect()
}

/// The description of a command of `etcdctl` that the completion leaves out, from its own help.
fn hidden_description(name: &str) -> String {
    let mut command = Command::new(Kind::Ours.program("etcdctl"));
    let help = stdout_of(command.env_clear().args([name, "--help"]));
    let prefix = format!("\t{name} - ");
    help.lines().find_map(|line| line.strip_prefix(prefix.as_str())).unwrap().to_owned()
}

fn section(binary: &str) -> String {
    let mut commands = descriptions(binary);
    if binary == "etcdctl" {
        commands.insert("etcdctl man".to_owned(), hidden_description("man"));
    }
    assert!(commands.len() > 15, "{commands:?}");
    let mut table = format!("\n## {binary}\n\n| Command | Description |\n|---|---|\n");
    for (name, description) in &commands {
        let is_group = commands.keys().any(|other| other.starts_with(&format!("{name} ")));
        if !is_group {
            writeln!(table, "| `{name}` | {description} |").unwrap();
        }
    }
    table
}

#[test]
fn the_list_of_commands_matches_the_help() {
    let path = Path::new(SOURCE).join("docs/reference/commands.md");
    let page = fs::read_to_string(&path).unwrap();
    let (introduction, _) = page.split_once("\n## ").unwrap();
    let sections = ["etcd", "etcdctl", "etcdutl"].map(section).concat();
    let expected = format!("{introduction}{sections}");
    if env::var_os("ETCD_WRITE_DOCS").is_some() {
        fs::write(&path, expected).unwrap();
    } else {
        assert_eq!(page, expected, "run this test with ETCD_WRITE_DOCS=1 to update the page");
    }
}
