//! The command line of API version 2, in the dialect of Go's `flag` package. Global flags precede
//! the command; the command's own flags may be anywhere after it.

use std::ffi::OsString;

use etcd_base::args::{
    Dialect, Flag, HELP, Parsed, Spec, SyntaxErrorKind, Token, Tokenizer, Values, secret,
};
use etcd_command::Command;

pub(super) const VERSION: Flag<bool> = Flag::new("version", "print the version").short('v');

/// The flags that are accepted directly after a command, or a command group such as `member`.
pub(super) fn flags_of(command: &Command) -> Vec<Spec> {
    let global = command.tool.global.iter().copied().chain([VERSION.spec]);
    let global = global.filter(|_| command.path.is_empty());
    command.flags.iter().copied().chain(global).chain([HELP.spec]).collect()
}

/// A command line that is parsed one command word at a time.
pub(super) struct Line<'a> {
    tokens: Tokenizer<'a>,
    pub(super) values: Values,
}

impl<'a> Line<'a> {
    pub(super) fn new(words: &'a [OsString]) -> Self {
        Self { tokens: Tokenizer::new(Dialect::Go, words), values: Values::default() }
    }

    /// Parses the flags of a command group, and returns the subcommand name that follows them.
    pub(super) fn next_command(&mut self, group: &Command) -> Result<Option<String>, String> {
        let flags = flags_of(group);
        self.values.declare(&flags);
        while let Some(token) = self.tokens.next_token(flags.as_slice()) {
            match token.map_err(|error| error.message)? {
                Token::Flag { flag, name, value } => self.set(&flag, &name, &value)?,
                Token::Argument(word) => return Ok(Some(word.to_string_lossy().into_owned())),
                Token::Separator => {}
            }
        }
        Ok(None)
    }

    /// Parses the rest of the command line: the flags and arguments of the final subcommand.
    pub(super) fn finish(mut self, command: &Command) -> Result<Parsed, String> {
        let flags = flags_of(command);
        let mut parsed = Parsed::default();
        self.values.declare(&flags);
        while let Some(token) = self.tokens.next_token(flags.as_slice()) {
            match token {
                Ok(Token::Flag { flag, name, value }) => self.set(&flag, &name, &value)?,
                Ok(Token::Argument(word)) => parsed.arguments.push(word),
                Ok(Token::Separator) => {
                    parsed.before_dashes = Some(parsed.arguments.len());
                    parsed.arguments.extend_from_slice(self.tokens.rest());
                    break;
                }
                Err(error)
                    if parsed.arguments.is_empty()
                        || error.kind == SyntaxErrorKind::MissingValue =>
                {
                    return Err(error.message);
                }
                // After the key argument, an unknown flag such as `-5` is the value to store.
                Err(error) => parsed.arguments.push(error.word),
            }
        }
        Ok(Parsed { values: self.values, ..parsed })
    }

    fn set(&mut self, flag: &Spec, name: &str, value: &str) -> Result<(), String> {
        secret::check(flag.name, value)?;
        let invalid = |_| format!("invalid value {value:?} for flag -{name}: parse error");
        flag.warn_of_octal(value);
        self.values.put(flag, flag.check(value).map_err(invalid)?);
        Ok(())
    }
}
