//! Splits a command line into flags with their values and positional arguments.

use std::ffi::{OsStr, OsString};

use super::flag::{Kind, Spec};

/// The Go flag library whose command-line syntax and error messages apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The standard `flag` package: `-name` and `--name` are the same.
    Go,
    /// spf13/pflag: `--name`, and one-letter flags that can be joined, as in `-pwjson`.
    Pflag,
}

/// The flags that a command accepts.
pub trait FlagSet {
    type Flag;

    fn by_name(&self, name: &str) -> Option<Self::Flag>;

    fn by_letter(&self, _letter: char) -> Option<Self::Flag> {
        None
    }

    /// Whether the flag alone means `true`, and so never consumes the next word.
    fn is_bool(flag: &Self::Flag) -> bool;
}

impl FlagSet for [Spec] {
    type Flag = Spec;

    fn by_name(&self, name: &str) -> Option<Spec> {
        self.iter().find(|flag| flag.name == name).copied()
    }

    fn by_letter(&self, letter: char) -> Option<Spec> {
        self.iter().find(|flag| flag.short == Some(letter)).copied()
    }

    fn is_bool(flag: &Spec) -> bool {
        flag.kind == Kind::Bool
    }
}

#[derive(Debug)]
pub enum Token<F> {
    /// A parsed flag. `name` is as typed, without dashes; `value` has not been validated.
    Flag {
        flag: F,
        name: String,
        value: String,
    },
    Argument(OsString),
    /// The `--` that ends the flags. The words after it are in [`Tokenizer::rest`].
    Separator,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyntaxErrorKind {
    /// Invalid flag syntax, such as `---x` or `--=x`.
    Malformed,
    UnknownFlag,
    MissingValue,
}

/// A word that cannot be read as a flag. The tokenizer can continue with the next word.
#[derive(Debug)]
pub struct SyntaxError {
    pub kind: SyntaxErrorKind,
    pub word: OsString,
    /// The flag's name as typed, without dashes.
    pub name: String,
    /// The error message, worded as by Go's `flag` or pflag.
    pub message: String,
}

/// Whether a word looks like a flag. A single dash is an argument.
pub fn is_flag(word: &OsStr) -> bool {
    word.len() > 1 && word.as_encoded_bytes().starts_with(b"-")
}

/// Yields one token at a time, so that the caller decides where flags end and may change the set
/// of flags after a subcommand's name.
#[derive(Debug)]
pub struct Tokenizer<'a> {
    dialect: Dialect,
    words: std::slice::Iter<'a, OsString>,
    /// The letters not yet parsed of joined one-letter flags such as `-pw`.
    letters: String,
}

impl<'a> Tokenizer<'a> {
    pub fn new(dialect: Dialect, words: &'a [OsString]) -> Self {
        Self { dialect, words: words.iter(), letters: String::new() }
    }

    /// The command-line words that have not been read yet.
    pub fn rest(&self) -> &'a [OsString] {
        self.words.as_slice()
    }

    pub fn next_token<S: FlagSet + ?Sized>(
        &mut self,
        flags: &S,
    ) -> Option<Result<Token<S::Flag>, SyntaxError>> {
        if self.letters.is_empty() {
            let word = self.words.next()?;
            if word == "--" {
                return Some(Ok(Token::Separator));
            }
            if !is_flag(word) {
                return Some(Ok(Token::Argument(word.clone())));
            }
            let text = word.to_string_lossy();
            let after_dash = text.get(1..).unwrap_or_default();
            match (after_dash.strip_prefix('-'), self.dialect) {
                (Some(body), _) => return Some(self.named_flag(word, body, flags)),
                (None, Dialect::Go) => return Some(self.named_flag(word, after_dash, flags)),
                (None, Dialect::Pflag) => after_dash.clone_into(&mut self.letters),
            }
        }
        Some(self.letter_flag(flags))
    }

    /// Parses a long flag: `word` is as typed, and `body` is its `name` or `name=value` part.
    fn named_flag<S: FlagSet + ?Sized>(
        &mut self,
        word: &OsStr,
        body: &str,
        flags: &S,
    ) -> Result<Token<S::Flag>, SyntaxError> {
        let (name, value) = body.split_once('=').map_or((body, None), |(n, v)| (n, Some(v)));
        let error =
            |kind, message| SyntaxError { kind, word: word.into(), name: name.into(), message };
        if name.is_empty() || name.starts_with('-') {
            let message = format!("bad flag syntax: {}", word.to_string_lossy());
            return Err(error(SyntaxErrorKind::Malformed, message));
        }
        let (dashes, unknown, letter) = match self.dialect {
            Dialect::Go => ("-", "flag provided but not defined", name.parse::<char>().ok()),
            Dialect::Pflag => ("--", "unknown flag", None),
        };
        let Some(flag) = flags.by_name(name).or_else(|| flags.by_letter(letter?)) else {
            return Err(error(SyntaxErrorKind::UnknownFlag, format!("{unknown}: {dashes}{name}")));
        };
        let value = value.or(S::is_bool(&flag).then_some("true")).map(str::to_owned);
        let Some(value) = value.or_else(|| self.next_value()) else {
            let message = format!("flag needs an argument: {dashes}{name}");
            return Err(error(SyntaxErrorKind::MissingValue, message));
        };
        Ok(Token::Flag { flag, name: name.to_owned(), value })
    }

    /// Parses the first flag of a group of one-letter flags: `-p`, `-w json`, `-wjson`, `-w=json`.
    fn letter_flag<S: FlagSet + ?Sized>(
        &mut self,
        flags: &S,
    ) -> Result<Token<S::Flag>, SyntaxError> {
        let letters = std::mem::take(&mut self.letters);
        let mut after = letters.chars();
        let letter = after.next().unwrap_or_default();
        let after = after.as_str();
        let error = |kind, reason: &str| SyntaxError {
            kind,
            word: format!("-{letters}").into(),
            name: letter.into(),
            message: format!("{reason}: '{letter}' in -{letters}"),
        };
        let unknown = || error(SyntaxErrorKind::UnknownFlag, "unknown shorthand flag");
        let flag = flags.by_letter(letter).ok_or_else(unknown)?;
        let value = if let Some(value) = after.strip_prefix('=') {
            value.to_owned()
        } else if S::is_bool(&flag) {
            after.clone_into(&mut self.letters);
            "true".to_owned()
        } else if after.is_empty() {
            let missing = || error(SyntaxErrorKind::MissingValue, "flag needs an argument");
            self.next_value().ok_or_else(missing)?
        } else {
            after.to_owned()
        };
        Ok(Token::Flag { flag, name: letter.into(), value })
    }

    fn next_value(&mut self) -> Option<String> {
        self.words.next().map(|word| word.to_string_lossy().into_owned())
    }
}
