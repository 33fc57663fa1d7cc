//! The server's command line, in the syntax of Go's `flag` package.

use std::ffi::OsString;

use super::schema::Setting;
use super::stack::{Entry, Origin};
use super::value::Kind;
use super::{invisible, settings};
use etcd_base::args::suggest::nearest;
use etcd_base::args::{self, Dialect, FlagSet, Spec, SyntaxErrorKind, Token, Tokenizer};

#[derive(Debug, Default)]
pub(super) struct CommandLine {
    pub(super) entries: Vec<Entry>,
    /// The arguments after the flags, which etcd refuses.
    pub(super) rest: Vec<String>,
    pub(super) help: bool,
    pub(super) warnings: Vec<String>,
}

struct ServerFlags;

impl FlagSet for ServerFlags {
    type Flag = &'static Setting;

    fn by_name(&self, name: &str) -> Option<Self::Flag> {
        settings::by_flag(name)
    }

    fn is_bool(flag: &Self::Flag) -> bool {
        matches!(flag.kind, Kind::Bool | Kind::Gate(_) | Kind::Removed)
    }
}

/// The server's flags that have an effect, for shell completion. Their values are not typed.
pub fn server_flags() -> impl Iterator<Item = Spec> {
    let flags = settings::all().filter(|flag| flag.is_documented_flag());
    flags.map(|flag| {
        let kind = if ServerFlags::is_bool(&flag) { args::Kind::Bool } else { args::Kind::String };
        let Setting { name, default, help, .. } = *flag;
        Spec { name, short: None, kind, default, placeholder: "", help }
    })
}

/// Separates the server's flags with their values from the positional arguments among them.
pub fn split_server_flags(words: &[String]) -> (Vec<String>, Vec<String>) {
    let mut flags = Vec::new();
    let mut arguments = Vec::new();
    let mut words = words.iter().cloned();
    while let Some(word) = words.next() {
        if !word.starts_with('-') || word == "-" {
            arguments.push(word);
            continue;
        }
        let setting = settings::by_flag(word.trim_start_matches('-'));
        flags.push(word);
        if setting.is_some_and(|setting| !ServerFlags::is_bool(&setting)) {
            flags.extend(words.next());
        }
    }
    (flags, arguments)
}

/// Parses flags up to the first positional argument. The error is the first one, in Go's wording.
pub(super) fn parse(args: &[OsString]) -> Result<CommandLine, String> {
    let mut line = CommandLine::default();
    let mut tokenizer = Tokenizer::new(Dialect::Go, args);
    while let Some(token) = tokenizer.next_token(&ServerFlags) {
        match token {
            Ok(Token::Flag { flag, name, value }) => {
                line.warnings.extend(flag.kind.octal_warning(&format!("--{name}"), &value));
                line.entries.extend(entries(flag, &name, &value)?)
            }
            Ok(Token::Argument(word)) => {
                line.rest.push(word.to_string_lossy().into_owned());
                break;
            }
            Ok(Token::Separator) => break,
            Err(error) if error.kind != SyntaxErrorKind::UnknownFlag => return Err(error.message),
            Err(error) if matches!(error.name.as_str(), "h" | "help") => {
                return Ok(CommandLine { help: true, ..line });
            }
            Err(error) => {
                let similar = nearest(&error.name, settings::all().flat_map(Setting::flags));
                let hint = similar.map(|flag| format!("\ndid you mean --{flag}?"));
                let invisible = invisible::hint(&error.name);
                return Err(format!("{}{invisible}{}", error.message, hint.unwrap_or_default()));
            }
        }
    }
    line.rest.extend(tokenizer.rest().iter().map(|word| word.to_string_lossy().into_owned()));
    Ok(line)
}

fn entries(setting: &'static Setting, flag: &str, text: &str) -> Result<Vec<Entry>, String> {
    settings::parse(setting, flag, text, &Origin::flag(flag)).map_err(|reason| {
        if ServerFlags::is_bool(&setting) {
            format!("invalid boolean value {text:?} for -{flag}: {reason}")
        } else {
            format!("invalid value {text:?} for flag -{flag}: {reason}")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(args: &[&str]) -> Result<CommandLine, String> {
        parse(&args.iter().map(OsString::from).collect::<Vec<_>>())
    }

    fn names(args: &[&str]) -> Vec<String> {
        let line = run(args).unwrap_or_default();
        line.entries
            .iter()
            .map(|entry| format!("{}={:?}", entry.spelling, entry.value.as_str()))
            .collect()
    }

    #[test]
    fn flags_take_one_or_two_dashes_and_a_joined_or_separate_value() {
        for args in [["-name", "x"].as_slice(), &["--name", "x"], &["-name=x"], &["--name=x"]] {
            assert_eq!(names(args), ["name=Some(\"x\")"], "{args:?}");
        }
        assert_eq!(names(&["--name="]), ["name=Some(\"\")"]);
        assert_eq!(names(&["--name", "--data-dir"]), ["name=Some(\"--data-dir\")"]);
        assert_eq!(names(&["--name=a=b"]), ["name=Some(\"a=b\")"]);
    }

    #[test]
    fn a_switch_takes_no_next_argument() {
        let line = run(&["--pre-vote", "true", "--name", "x"]).unwrap_or_default();
        assert_eq!(
            (line.entries.len(), line.rest),
            (1, vec!["true".into(), "--name".into(), "x".into()])
        );
        let line = run(&["--snapshot", "5"]).unwrap_or_default();
        assert_eq!((line.entries.len(), line.rest), (1, vec!["5".to_owned()]));
        assert_eq!(run(&["--snapshot=5"]).map(|line| line.rest), Ok(Vec::new()));
    }

    #[test]
    fn parsing_stops_at_the_first_positional_argument() {
        for (args, rest) in [
            (["--", "x"].as_slice(), ["x"].as_slice()),
            (&["-"], &["-"]),
            (&[""], &[""]),
            (&["bogus", "--bogus"], &["bogus", "--bogus"]),
            (&["--"], &[]),
        ] {
            assert_eq!(
                run(args).map(|line| line.rest),
                Ok(rest.iter().map(|r| (*r).to_owned()).collect())
            );
        }
    }

    #[test]
    fn invalid_flags_get_the_error_texts_of_go() {
        for (args, message) in [
            (["---x"].as_slice(), "bad flag syntax: ---x"),
            (&["-=x"], "bad flag syntax: -=x"),
            (&["--zzzzzzzzz"], "flag provided but not defined: -zzzzzzzzz"),
            (&["--nmae=x"], "flag provided but not defined: -nmae\ndid you mean --name?"),
            (&["--name"], "flag needs an argument: -name"),
            (
                &["--force-new-cluster="],
                "invalid boolean value \"\" for -force-new-cluster: parse error",
            ),
            (&["--pre-vote=maybe"], "invalid boolean value \"maybe\" for -pre-vote: parse error"),
            (
                &["--snapshot-count=-1"],
                "invalid value \"-1\" for flag -snapshot-count: parse error",
            ),
            (
                &["--proxy", "bogus"],
                "invalid value \"bogus\" for flag -proxy: invalid value (must be one of: off, readonly, on)",
            ),
            (
                &["--v2-deprecation=x"],
                "invalid value \"x\" for flag -v2-deprecation: invalid value \"x\" (must be one of: \
                 not-yet, write-only, write-only-skip-check, write-only-drop-data, gone)",
            ),
            (
                &["--listen-client-urls", "foo"],
                "invalid value \"foo\" for flag -listen-client-urls: \
                 URL scheme must be http, https, unix, or unixs: foo",
            ),
            (&["--LeaseCheckpoint"], "flag provided but not defined: -LeaseCheckpoint"),
        ] {
            assert_eq!(run(args).map(|_| ()), Err(message.to_owned()), "{args:?}");
        }
    }

    #[test]
    fn help_ends_parsing_but_earlier_errors_count() {
        assert_eq!(run(&["-h", "--bogus"]).map(|line| line.help), Ok(true));
        assert!(run(&["--zzzzzz", "--help"]).is_err());
    }
}
