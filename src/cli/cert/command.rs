//! A subcommand of `etcd cert`: its declaration, its help and its parsed command line.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::time::Duration;

use super::context::Context;
use super::report::{CommandError, Report};
use crate::args::{
    Dialect, Flag, HELP, Kind, Spec, SyntaxErrorKind, Token, Tokenizer, Values, flags,
};
use crate::types::{duration, go_formats};

flags! { pub(super) COMMON;
    PKI_DIR: String = "pki-dir", "Directory of certificates and keys; /etc/etcd/pki if not given.",
        placeholder("DIR");
    OUTPUT: String = "output", "Output format.", placeholder("text|json");
}

pub(super) const FORCE: Flag<bool> = Flag::new("force", "Replace existing files.");
pub(super) const SAN: Flag<Vec<String>> =
    Flag::new("san", "More host names and addresses for the certificate.").placeholder("NAME,…");
pub(super) const TTL: Flag<String> =
    Flag::new("ttl", "Validity in days, years (10y) or hours (12h).").placeholder("90d");
pub(super) const CACERT: Flag<String> =
    Flag::new("cacert", "Trusted CA bundle; ca.crt of the directory if not given.")
        .placeholder("FILE");
pub(super) const TIMEOUT: Flag<String> =
    Flag::new("timeout", "Timeout for connecting, and again for the handshake.").placeholder("5s");
pub(super) const ENDPOINTS: Flag<Vec<String>> =
    Flag::new("endpoints", "Client URLs of the cluster.")
        .default("https://127.0.0.1:2379")
        .placeholder("URL,…");

pub(super) struct Command {
    pub(super) name: &'static str,
    /// The positional arguments in the usage line, with a leading space.
    pub(super) usage: &'static str,
    pub(super) about: &'static str,
    pub(super) description: &'static str,
    pub(super) example: &'static str,
    pub(super) flags: &'static [Spec],
    /// Whether unknown flags are left in [`Args::rest`] for the server's configuration loader.
    pub(super) takes_server_flags: bool,
    pub(super) run: fn(&Args, &Context) -> Result<Report, CommandError>,
}

impl Command {
    /// Parses the words after the command's name. Flags have one dash or two, like the server's.
    pub(super) fn parse(&self, words: &[OsString]) -> Result<Args, String> {
        let flags = [self.flags, COMMON, &[HELP.spec]].concat();
        let mut args = Args { values: Values::new(&flags), rest: Vec::new() };
        let text = |word: &OsString| word.to_string_lossy().into_owned();
        let mut tokens = Tokenizer::new(Dialect::Go, words);
        while let Some(token) = tokens.next_token(flags.as_slice()) {
            match token {
                // Only boolean flags can fail validation: the others are strings or lists.
                Ok(Token::Flag { flag, value, .. }) => {
                    args.values.set(&flag, &value).map_err(|_| {
                        format!("--{} is a switch; it is true or false, not {value:?}", flag.name)
                    })?
                }
                Ok(Token::Argument(word)) => args.rest.push(text(&word)),
                Ok(Token::Separator) => {
                    args.rest.extend(tokens.rest().iter().map(text));
                    break;
                }
                Err(error) if error.kind == SyntaxErrorKind::MissingValue => {
                    let flag = flags.iter().find(|flag| flag.name == error.name);
                    let expected = flag.map_or("", |flag| flag.placeholder);
                    return Err(format!("--{} needs a value: {expected}", error.name));
                }
                Err(error) if self.takes_server_flags => args.rest.push(text(&error.word)),
                Err(error) => {
                    let (word, name) = (text(&error.word), self.name);
                    return Err(format!("unknown flag {word}; `etcd cert {name} --help` has all"));
                }
            }
        }
        Ok(args)
    }

    pub(super) fn help(&self) -> String {
        let Self { name, usage, about, description, example, .. } = self;
        let more = if self.takes_server_flags { " [flags of the server]" } else { "" };
        let mut out = format!(
            "{about}.\n\nUsage:\n\n  etcd cert {name}{usage} [flags]{more}\n\n{description}\n\n\
             Example:\n\n{example}\n\nFlags:\n\n"
        );
        for flag in self.flags.iter().chain(COMMON) {
            let gap = if flag.kind == Kind::Bool { "" } else { " " };
            let Spec { name, placeholder, help, .. } = flag;
            let default = match flag.default {
                "" | "false" => String::new(),
                default => format!(" Default: {default}"),
            };
            // Writing to a `String` cannot fail.
            let _ = writeln!(out, "  --{name}{gap}{placeholder}\n    {help}{default}");
        }
        out + "  --help\n    Show this help.\n"
    }
}

/// The parsed command line of a subcommand. An empty value counts as not given.
#[derive(Debug)]
pub(super) struct Args {
    values: Values,
    /// The command-line words that are not flags of the subcommand, in order.
    pub(super) rest: Vec<String>,
}

impl Args {
    pub(super) fn get(&self, flag: &Flag<String>) -> Option<&str> {
        self.values.non_empty(flag)
    }

    pub(super) fn on(&self, flag: &Flag<bool>) -> bool {
        self.values.get(flag)
    }

    pub(super) fn list(&self, flag: &Flag<Vec<String>>) -> Vec<String> {
        let items = self.values.get(flag);
        if items.is_empty() && !flag.spec.default.is_empty() {
            return vec![flag.spec.default.to_owned()];
        }
        items
    }

    /// Reads a flag as a certificate validity period, such as `90d`; see [`parse_ttl`].
    pub(super) fn ttl(&self, flag: &Flag<String>) -> Result<Option<Duration>, CommandError> {
        let ttl = self.get(flag).map(parse_ttl).transpose();
        ttl.map_err(|error| CommandError::Usage(format!("--{}: {error}", flag.name)))
    }

    /// Reads a flag as a duration in Go's syntax, such as `1m30s`.
    pub(super) fn duration(
        &self,
        flag: &Flag<String>,
        default: Duration,
    ) -> Result<Duration, CommandError> {
        let duration = self.get(flag).map_or(Ok(default), go_formats::parse_duration);
        duration.map_err(|error| CommandError::Usage(format!("--{}: {error}", flag.name)))
    }
}

/// Parses a validity period, which is a length of time between a minute and 100 years.
pub(super) fn parse_ttl(text: &str) -> Result<Duration, String> {
    const DAY: u64 = 86_400;
    let life = duration::parse(text)?;
    if life < Duration::from_secs(60) || life > Duration::from_secs(100 * 365 * DAY) {
        return Err(format!("{text:?} is not between one minute and a hundred years"));
    }
    Ok(life)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::cert::commands::find;

    fn parse(command: &str, words: &[&str]) -> Result<Args, String> {
        find(command).unwrap().parse(&words.iter().map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn values_are_joined_or_separate_and_lists_accumulate() {
        let words = ["client", "--san=a,b", "--force", "--san", "c", "x", "--ttl=2d"];
        let args = parse("issue", &words).unwrap();
        assert_eq!(args.rest, ["client", "x"]);
        assert_eq!(args.list(&SAN), ["a", "b", "c"]);
        assert!(args.on(&FORCE) && !args.on(&HELP));
        assert_eq!(args.ttl(&TTL).unwrap(), Some(Duration::from_secs(172_800)));
    }

    #[test]
    fn invalid_flags_and_ttls_are_rejected() {
        for (words, expected) in [
            (["--bogus"].as_slice(), "unknown flag --bogus"),
            (&["--ttl"], "--ttl needs a value"),
            (&["--force=maybe"], "--force is a switch"),
        ] {
            let error = parse("issue", words).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
        for bad in ["5", "xd", "1s", "-3d", "1000y", "99999999999999999999d"] {
            assert!(parse_ttl(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_ttl("12h"), Ok(Duration::from_secs(43_200)));
        assert_eq!(parse_ttl("1d12h"), Ok(Duration::from_secs(129_600)));
        assert_eq!(parse_ttl("2w"), parse_ttl("14d"));
    }

    #[test]
    fn init_passes_the_flags_of_the_server_on() {
        let args = parse("init", &["--name", "x", "--force", "--listen-client-urls=y"]).unwrap();
        assert_eq!(args.rest, ["--name", "x", "--listen-client-urls=y"]);
    }
}
