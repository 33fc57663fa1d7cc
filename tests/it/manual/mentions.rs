//! Every command line, flag and variable in the manual's inline code is one that the programs
//! accept. Words in capitals stand for values.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};

use crate::manual::{SOURCE, pages, sources};
use crate::support::command::text;
use crate::support::server::Kind;

/// The inline code spans of a page.
pub(super) fn spans(page: &str) -> Vec<String> {
    let mut is_fenced = false;
    let outside = page.lines().filter(|line| {
        let fence = line.starts_with("```");
        is_fenced ^= fence;
        !fence && !is_fenced
    });
    let text = outside.collect::<Vec<_>>().join(" ");
    let parts: Vec<&str> = text.split('`').collect();
    assert!(parts.len() % 2 == 1, "a backtick without another");
    parts.into_iter().skip(1).step_by(2).map(|span| span.trim().to_owned()).collect()
}

/// Runs a shell line with our programs in `PATH`, under a timeout in case one starts serving.
fn shell(line: &str) -> Output {
    let home = tempfile::tempdir().unwrap();
    let daemon = Kind::Ours.program("etcd");
    let mut command = Command::new("timeout");
    command
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", daemon.parent().unwrap().display()));
    command.current_dir(home.path()).args(["20", "sh", "-c", line]).output().unwrap()
}

/// The error if a program rejects the line. The programs parse all of it before they act on
/// `--help`.
fn rejection(line: &str) -> Option<String> {
    let ended = shell(&format!("{} --help", line.replace(" COMMAND", "")));
    if !ended.status.success() {
        return Some(text(&ended.stderr).lines().next().unwrap_or("no help").to_owned());
    }
    // For an unknown subcommand, a command group prints its own help and succeeds.
    let (group, word) = line.split(" -").next()?.rsplit_once(' ')?;
    let help = text(&ended.stdout);
    let is_group =
        ["<subcommand>", "[command]"].iter().any(|rest| help.contains(&format!("{group} {rest}")));
    (is_group && group.contains(' ')).then(|| format!("{group} has no command {word}"))
}

/// The flags of all programs and commands.
fn flags() -> BTreeSet<String> {
    let commands = text(&shell("etcd cert --help").stdout);
    let commands = commands.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let mut line = "etcdctl man . && cat etcd.1 etcdctl.1 etcdutl.1; etcd gateway start --help; \
                    etcd grpc-proxy start --help; etcd cert --help"
        .to_owned();
    commands.for_each(|name| line.push_str(&format!("; etcd cert '{name}' --help")));
    let help = text(&shell(&line).stdout).replace('\\', "");
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
    let names = help.split("--").skip(1).map(|rest| rest.split(|letter| !is_part(letter)).next());
    names.flatten().map(|name| format!("--{}", name.trim_end_matches('.'))).collect()
}

/// Whether `name` is among the known ones; `--initial-*` and `ETCD_…` stand for all that begin so.
fn is_known(name: &str, known: &BTreeSet<String>) -> bool {
    match name.strip_suffix(['*', '…']) {
        Some(start) => known.iter().any(|one| one.starts_with(start)),
        None => known.contains(name),
    }
}

#[test]
fn every_command_flag_and_variable_in_the_manual_exists() {
    let flags = flags();
    assert!(flags.len() > 200, "{flags:?}");
    let mut code = String::new();
    for dir in ["src", "tests"] {
        sources(&Path::new(SOURCE).join(dir), &mut code);
    }
    let is_part =
        |letter: char| letter.is_ascii_uppercase() || letter.is_ascii_digit() || letter == '_';
    let mut variables: BTreeSet<String> = code
        .split(|letter| !is_part(letter))
        .filter(|word| word.starts_with("ETCD"))
        .map(str::to_owned)
        .collect();
    for flag in &flags {
        let name = flag.trim_start_matches('-').replace('-', "_").to_uppercase();
        variables.extend([format!("ETCD_{name}"), format!("ETCDCTL_{name}")]);
    }
    let mut errors = Vec::new();
    let mut lines = BTreeSet::new();
    for (path, page) in pages() {
        for span in spans(&page) {
            let is_line = span.split_once(' ').is_some_and(|(program, rest)| {
                ["etcd", "etcdctl", "etcdutl"].contains(&program)
                    && rest.starts_with(|letter: char| letter.is_lowercase() || letter == '-')
            });
            let unknown = if is_line {
                lines.insert(span.clone()).then(|| rejection(&span)).flatten()
            } else if span.starts_with("--") {
                let words = span.split(' ').filter(|word| word.starts_with("--"));
                let names = words.map(|word| word.split('=').next().unwrap_or(word));
                let mut unknown = names.filter(|name| !is_known(name, &flags));
                unknown.next().map(|name| format!("no flag {name}"))
            } else if span.starts_with("ETCD") {
                let name = span.split(['=', ' ']).next().unwrap_or(&span);
                (!is_known(name, &variables)).then(|| format!("no variable {name}"))
            } else {
                None
            };
            errors.extend(unknown.map(|reason| format!("{}: `{span}`: {reason}", path.display())));
        }
    }
    assert!(lines.len() > 50, "{lines:?}");
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
fn an_invalid_command_line_is_detected() {
    for line in [
        "etcd --nam=x",
        "etcdctl member bogus",
        "etcdctl get --strem a",
        "etcdutl snapshot bogus",
        "etcd cert bogus",
    ] {
        assert!(rejection(line).is_some(), "{line}");
    }
    let page = "a `b` c\n```sh\n`d\n```\n| `etcdctl\nget` |";
    assert_eq!(spans(page), ["b", "etcdctl get"]);
}
