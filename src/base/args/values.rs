//! The values of a command's flags, and the parser for a whole command line.

use std::collections::BTreeMap;
use std::ffi::OsString;

use super::flag::{Flag, Kind, Spec, Value};
use super::secret;
use super::tokenizer::{Dialect, Token, Tokenizer};
use crate::types::go_formats;

#[derive(Clone, Debug, Default)]
pub struct Parsed {
    pub values: Values,
    /// The positional arguments, byte for byte: keys need not be UTF-8.
    pub arguments: Vec<OsString>,
    /// How many arguments precede `--`; `None` if there is no `--`.
    pub before_dashes: Option<usize>,
}

/// Parses as pflag does, with its error messages: flags may be anywhere before `--`.
pub fn parse(words: &[OsString], flags: &[Spec]) -> Result<Parsed, String> {
    let mut parsed = Parsed { values: Values::new(flags), ..Parsed::default() };
    let mut tokens = Tokenizer::new(Dialect::Pflag, words);
    while let Some(token) = tokens.next_token(flags) {
        match token.map_err(|error| error.message)? {
            Token::Flag { flag, value, .. } => parsed.values.set(&flag, &value)?,
            Token::Argument(word) => parsed.arguments.push(word),
            Token::Separator => {
                parsed.before_dashes = Some(parsed.arguments.len());
                parsed.arguments.extend_from_slice(tokens.rest());
                break;
            }
        }
    }
    Ok(parsed)
}

/// Validated flag values in canonical form (see [`Spec::check`]).
///
/// Reading a flag that the command has not declared is a bug, and panics in debug builds.
#[derive(Clone, Debug, Default)]
pub struct Values {
    given: BTreeMap<&'static str, String>,
    /// The default value of every declared flag, by name.
    defaults: BTreeMap<&'static str, String>,
}

impl Values {
    pub fn new(flags: &[Spec]) -> Self {
        let mut values = Self::default();
        values.declare(flags);
        values
    }

    /// Adds flags. The first declaration of a name sets its default.
    pub fn declare(&mut self, flags: &[Spec]) {
        for flag in flags {
            self.defaults.entry(flag.name).or_insert_with(|| flag.default.to_owned());
        }
    }

    pub fn declares(&self, flag: &Spec) -> bool {
        self.defaults.contains_key(flag.name)
    }

    /// Validates and stores a value, appending if the flag is a list. The error is pflag's message.
    pub fn set(&mut self, flag: &Spec, value: &str) -> Result<(), String> {
        secret::check(flag.name, value)?;
        let checked = flag.check(value).map_err(|reason| {
            let short = flag.short.map(|letter| format!("-{letter}, ")).unwrap_or_default();
            let value = go_formats::quote(value.as_bytes());
            let name = flag.name;
            format!("invalid argument {value} for \"{short}--{name}\" flag: {reason}")
        })?;
        flag.warn_of_octal(value);
        match self.given.get(flag.name).filter(|_| flag.kind == Kind::List) {
            Some(earlier) => self.put(flag, format!("{earlier},{checked}")),
            None => self.put(flag, checked),
        }
        Ok(())
    }

    /// Stores a flag value that is already validated, replacing any earlier one.
    pub fn put(&mut self, flag: &Spec, checked: String) {
        self.given.insert(flag.name, checked);
    }

    /// Replaces a flag's default with a validated value. The flag still counts as not given.
    pub fn set_default(&mut self, flag: &Spec, checked: String) {
        self.defaults.insert(flag.name, checked);
    }

    pub fn get<T: Value>(&self, flag: &Flag<T>) -> T {
        T::from_checked(self.text(flag))
    }

    /// The flag's value or default in canonical form.
    pub fn text(&self, flag: &Spec) -> &str {
        let default = self.defaults.get(flag.name).map_or(flag.default, String::as_str);
        self.given(flag).unwrap_or(default)
    }

    /// The flag's value in canonical form, if it was given explicitly.
    pub fn given(&self, flag: &Spec) -> Option<&str> {
        debug_assert!(self.declares(flag), "the command does not declare --{}", flag.name);
        self.given.get(flag.name).map(String::as_str)
    }

    pub fn is_given(&self, flag: &Spec) -> bool {
        self.given(flag).is_some()
    }

    /// A string flag's value or default; `None` if that is empty.
    pub fn non_empty(&self, flag: &Flag<String>) -> Option<&str> {
        Some(self.text(flag)).filter(|text| !text.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{HELP, flags};

    flags! { FLAGS;
        PREFIX: bool = "prefix", "", short('p');
        LIMIT: i64 = "limit", "", default("7");
        FORMAT: String = "format", "", short('w');
        ENDPOINTS: Vec<String> = "endpoints", "";
    }

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    fn read(line: &str) -> Result<Parsed, String> {
        parse(&words(line), FLAGS)
    }

    #[test]
    fn pflag_flags_are_accepted_anywhere_and_in_every_form() {
        let line = "a --limit 3 b --prefix -wjson --endpoints=x,y --endpoints z -- --limit c";
        let parsed = read(line).unwrap();
        assert_eq!(parsed.arguments, ["a", "b", "--limit", "c"]);
        assert_eq!(parsed.before_dashes, Some(2));
        assert_eq!(parsed.values.get(&LIMIT), 3);
        assert!(parsed.values.get(&PREFIX));
        assert_eq!(parsed.values.get(&FORMAT), "json");
        assert_eq!(parsed.values.get(&ENDPOINTS), ["x", "y", "z"]);
        assert_eq!(read("-pw=fields -").unwrap().values.text(&FORMAT), "fields");
        let values = read("--prefix=false").unwrap().values;
        assert!(!values.get(&PREFIX) && !values.is_given(&LIMIT));
        assert_eq!(values.get(&LIMIT), 7);
    }

    #[test]
    fn errors_have_the_messages_of_pflag() {
        for (line, message) in [
            ("--bogus", "unknown flag: --bogus"),
            ("--w", "unknown flag: --w"),
            ("-x", "unknown shorthand flag: 'x' in -x"),
            ("-px", "unknown shorthand flag: 'x' in -x"),
            ("--limit", "flag needs an argument: --limit"),
            ("-w", "flag needs an argument: 'w' in -w"),
            ("--=x", "bad flag syntax: --=x"),
            (
                "--prefix=maybe",
                "invalid argument \"maybe\" for \"-p, --prefix\" flag: strconv.ParseBool: parsing \
                 \"maybe\": invalid syntax",
            ),
        ] {
            assert_eq!(read(line).unwrap_err(), message, "{line}");
        }
    }

    #[test]
    fn the_go_dialect_takes_one_dash_or_two_and_joins_no_letters() {
        let words = words("-limit 3 --w=json -prefix false -pw ---x -- -limit");
        let mut tokens = Tokenizer::new(Dialect::Go, &words);
        let read = std::iter::from_fn(|| tokens.next_token(FLAGS)).map(|token| match token {
            Ok(Token::Flag { flag, value, .. }) => format!("{}={value}", flag.name),
            Ok(Token::Argument(word)) => word.into_string().unwrap(),
            Ok(Token::Separator) => "--".to_owned(),
            Err(error) => error.message,
        });
        let expected = [
            "limit=3",
            "format=json",
            "prefix=true",
            "false",
            "flag provided but not defined: -pw",
            "bad flag syntax: ---x",
            "--",
            "flag needs an argument: -limit",
        ];
        assert_eq!(read.collect::<Vec<_>>(), expected);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic = "the command does not declare --help"]
    fn reading_an_undeclared_flag_panics_in_debug_builds() {
        Values::new(FLAGS).get(&HELP);
    }
}
