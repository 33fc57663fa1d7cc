//! The command line of version 2, in the dialect of Go's package flag: one dash or two, and no letters run together.
//! Global flags stand before the command, its own anywhere behind it. Flags are respelt for the common parser.

use std::collections::VecDeque;
use std::ffi::OsString;

use super::short_switch;
use crate::cli::command::Command;
use crate::cli::command::flags::{self, Flag, Kind, Parsed, is_flag};
use crate::cli::command::go_flags::HELP;

static VERSION: Flag = short_switch("version", 'v', "print the version");

/// The flags that are taken right behind a command or a group.
pub(super) fn flags_of(command: &Command) -> Vec<&'static Flag> {
    let global = command.tool.global.iter().chain([&VERSION]).filter(|_| command.path.is_empty());
    command.flags.iter().chain(global).chain([&HELP]).collect()
}

/// A command line that is being read.
pub(super) struct Line {
    rest: VecDeque<OsString>,
    /// The flags so far, each as `--name=value`.
    flags: Vec<OsString>,
}

impl Line {
    pub(super) fn new(words: &[OsString]) -> Self {
        Self { rest: words.iter().cloned().collect(), flags: Vec::new() }
    }

    /// Whether a switch was given so far.
    pub(super) fn is_on(&self, name: &str) -> bool {
        self.flags.contains(&format!("--{name}=true").into())
    }

    /// Reads the flags of a group, and returns the word behind them.
    pub(super) fn next_command(&mut self, group: &Command) -> Result<Option<String>, String> {
        while let Some(word) = self.rest.pop_front() {
            if !is_flag(&word) {
                return Ok(Some(word.to_string_lossy().into_owned()));
            }
            if word != "--" && !self.take_flag(&word, group)? {
                return Err(undefined(&word));
            }
        }
        Ok(None)
    }

    /// Reads the flags and arguments of the command.
    pub(super) fn finish(mut self, command: &Command) -> Result<Parsed, String> {
        let (mut arguments, mut before_dashes) = (Vec::new(), None);
        while let Some(word) = self.rest.pop_front() {
            if word == "--" {
                before_dashes = Some(arguments.len());
                arguments.extend(self.rest.drain(..));
            } else if !is_flag(&word) {
                arguments.push(word);
            } else if !self.take_flag(&word, command)? {
                if arguments.is_empty() {
                    return Err(undefined(&word));
                }
                // Behind the key, `-5` is a value.
                arguments.push(word);
            }
        }
        let mut declared = command.all_flags();
        declared.extend([&HELP, &VERSION]);
        Ok(Parsed { arguments, before_dashes, ..flags::parse(&self.flags, &declared)? })
    }

    /// Takes a flag with its value; `false` if the command has no such flag.
    fn take_flag(&mut self, word: &OsString, command: &Command) -> Result<bool, String> {
        let (name, value) = split(word);
        let is_named = |flag: &&Flag| {
            flag.name == name || flag.short.is_some_and(|short| name.chars().eq([short]))
        };
        let Some(flag) = flags_of(command).into_iter().find(is_named) else { return Ok(false) };
        let value = match value {
            Some(value) => value,
            None if flag.kind == Kind::Switch => "true".to_owned(),
            None => {
                let next =
                    self.rest.pop_front().ok_or(format!("flag needs an argument: -{name}"))?;
                next.to_string_lossy().into_owned()
            }
        };
        let checked = flags::check(flag, &value);
        let checked = checked
            .map_err(|_| format!("invalid value {value:?} for flag -{name}: parse error"))?;
        self.flags.push(format!("--{}={checked}", flag.name).into());
        Ok(true)
    }
}

/// The name of a flag, and what stands behind `=`.
fn split(word: &OsString) -> (String, Option<String>) {
    let word = word.to_string_lossy();
    let bare = word.strip_prefix("--").or_else(|| word.strip_prefix('-')).unwrap_or(&word);
    match bare.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (bare.to_owned(), None),
    }
}

fn undefined(word: &OsString) -> String {
    format!("flag provided but not defined: -{}", split(word).0)
}
