//! Finds the command in a command line, as cobra does: by name or unique prefix, skipping flags.

use std::ffi::OsString;

use super::{Command, Tool};
use etcd_base::args::{FlagSet, HELP, Kind, Spec, is_flag, suggest};

pub enum Found {
    /// A command, and the command line without the command's name.
    Command(&'static Command, Vec<OsString>),
    /// No command matches the first positional argument, which this holds.
    Unknown(String),
}

pub fn find(tool: &'static Tool, arguments: &[OsString]) -> Found {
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

/// The command whose full name begins `arguments`, and the remaining words.
pub fn find_exact<'a>(
    root: &'static Command,
    arguments: &'a [OsString],
) -> (&'static Command, &'a [OsString]) {
    let next = arguments.split_first().and_then(|(word, rest)| {
        Some((root.subcommands().into_iter().find(|command| word == command.name())?, rest))
    });
    next.map_or((root, arguments), |(command, rest)| find_exact(command, rest))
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
pub fn unknown(tool: &Tool, word: &str) -> String {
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
