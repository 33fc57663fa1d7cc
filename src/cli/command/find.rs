//! Finds the command in a command line, as cobra does: by name or unique prefix, skipping flags.

use std::ffi::OsString;

use super::{Command, Tool};
use crate::args::{FlagSet, HELP, Kind, Spec, is_flag, suggest};

pub(in crate::cli) enum Found {
    /// A command, and the command line without the command's name.
    Command(&'static Command, Vec<OsString>),
    /// No command matches the first positional argument, which this holds.
    Unknown(String),
}

pub(in crate::cli) fn find(tool: &'static Tool, arguments: &[OsString]) -> Found {
    let Some(mut command) = tool.find("") else { return Found::Unknown(String::new()) };
    let mut words = arguments.to_vec();
    while command.run.is_none() {
        let Some(index) = first_argument(&words, command) else { break };
        let typed = words.remove(index).to_string_lossy().into_owned();
        match complete(&typed, &command.subcommands()) {
            Some(next) => command = next,
            None if command.path.is_empty() => return Found::Unknown(typed),
            None => {
                // As in etcd's tools, an unknown word after a group's name leads to the group's
                // help.
                words.insert(index, typed.into());
                break;
            }
        }
    }
    Found::Command(command, words)
}

/// The index of the first word that is neither a flag nor a flag's value.
fn first_argument(words: &[OsString], command: &'static Command) -> Option<usize> {
    let mut flags = command.all_flags();
    flags.push(HELP.spec);
    let mut index = 0;
    while let Some(word) = words.get(index) {
        if word == "--" {
            return None;
        }
        if !is_flag(word) {
            return Some(index);
        }
        index += if takes_next(&word.to_string_lossy(), &flags) { 2 } else { 1 };
    }
    None
}

fn takes_next(word: &str, flags: &[Spec]) -> bool {
    let flag = match word.strip_prefix("--") {
        Some(long) if long.contains('=') => return false,
        Some(long) => flags.by_name(long),
        // A short flag such as `-wjson` includes its value, so it does not consume the next word.
        None if word.chars().count() > 2 => return false,
        None => word.chars().nth(1).and_then(|letter| flags.by_letter(letter)),
    };
    // An unknown flag may belong to the subcommand that follows, so assume that it takes a value.
    flag.is_none_or(|flag| flag.kind != Kind::Bool)
}

/// The command named `typed`, or else the only visible command that starts with it.
fn complete(typed: &str, known: &[&'static Command]) -> Option<&'static Command> {
    if let Some(named) = known.iter().copied().find(|command| command.name() == typed) {
        return Some(named);
    }
    let visible = known.iter().copied().filter(|command| !command.hidden);
    let mut candidates = visible
        .filter(|command| command.name().starts_with(typed) && typed.len() >= command.min_prefix);
    match (candidates.next(), candidates.next()) {
        (Some(only), None) => Some(only),
        _ => None,
    }
}

/// cobra's error for an unknown command, with its suggestions.
pub(in crate::cli) fn unknown(tool: &Tool, word: &str) -> String {
    let mut text = format!("unknown command \"{word}\" for \"{}\"", tool.name);
    let known = tool.find("").map(Command::subcommands).unwrap_or_default();
    let visible = known.into_iter().filter(|command| !command.hidden);
    // Every short word is within two edits of a name with two letters.
    let is_similar = |name: &&str| name.len() > 2 || word.get(..1) == name.get(..1);
    let suggested = suggest::commands(word, visible.map(Command::name).filter(is_similar));
    if !suggested.is_empty() {
        text.push_str(&format!("\n\nDid you mean this?\n\t{}\n", suggested.join("\n\t")));
    }
    text
}

#[cfg(feature = "tools")]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::ctl::ETCDCTL;
    use crate::cli::utl::ETCDUTL;

    fn find(line: &str) -> (String, Vec<String>) {
        let words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        match super::find(&ETCDCTL, &words) {
            Found::Command(command, words) => {
                let words = words.iter().map(|word| word.to_string_lossy().into_owned());
                (command.path.to_owned(), words.collect())
            }
            Found::Unknown(word) => (unknown(&ETCDCTL, &word), Vec::new()),
        }
    }

    #[test]
    fn commands_are_found_after_flags_and_by_prefix() {
        assert_eq!(find("--endpoints x -w json get a").0, "get");
        assert_eq!(find("--endpoints=x --hex p a b").1, ["--endpoints=x", "--hex", "a", "b"]);
        assert_eq!(find("end --cluster heal").0, "endpoint health");
        assert_eq!(find("endpoint bogus").0, "endpoint");
        assert_eq!(find("-wjson g a").0, "get");
        assert_eq!(find("memb li -w table").0, "member list");
        assert_eq!(find("member re 1").0, "member", "remove or replace");
        assert_eq!([find("u list").0, find("un a").0], ["user list", "undo"]);
        assert_eq!(find("man").0, "man");
        assert_eq!(find("follow --data-dir x").0, "follow");
        assert_eq!(find("--debug").0, "");
        assert_eq!(find("-h get").0, "get");
    }

    #[test]
    fn every_command_is_found_by_its_name() {
        for tool in [&ETCDCTL, &ETCDUTL] {
            for command in tool.commands {
                let words: Vec<OsString> = command.path.split(' ').map(OsString::from).collect();
                let words = if command.path.is_empty() { Vec::new() } else { words };
                match super::find(tool, &words) {
                    Found::Command(found, rest) => {
                        assert_eq!((found.path, rest.len()), (command.path, 0));
                    }
                    Found::Unknown(word) => panic!("{}: unknown {word}", command.path),
                }
            }
        }
    }

    #[test]
    fn an_unknown_command_gets_suggestions() {
        assert_eq!(find("nonsense").0, "unknown command \"nonsense\" for \"etcdctl\"");
        assert!(find("gte").0.ends_with("Did you mean this?\n\tget\n"));
        assert_eq!(find("rm").0, "unknown command \"rm\" for \"etcdctl\"");
        assert!(find("lss").0.ends_with("\tls\n"));
    }
}
