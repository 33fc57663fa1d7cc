//! The values of a command's flags, as the types that the commands need.

use std::time::Duration;

use crate::commands::flags::KEY_TYPE;
use crate::error::CommandError;
use crate::report::{self, Report};
use etcd_base::args::{Flag, Parsed, Spec, Values};
use etcd_base::types::duration::parse_ttl;
use etcd_base::types::go_formats;
use etcd_command::guard::{Consent, Plan};
use etcd_pki::certs::KeyType;

/// The parsed command line of a subcommand. An empty value counts as not given.
#[derive(Clone, Debug)]
pub(crate) struct Args {
    values: Values,
    /// The command-line words that are not flags of the subcommand, in order.
    pub(crate) rest: Vec<String>,
}

impl From<Parsed> for Args {
    fn from(parsed: Parsed) -> Self {
        let rest = parsed.arguments.iter().map(|word| word.to_string_lossy().into_owned());
        Self { values: parsed.values, rest: rest.collect() }
    }
}

impl Args {
    pub(crate) fn get(&self, flag: &Flag<String>) -> Option<&str> {
        self.values.non_empty(flag)
    }

    /// The words that are neither flags of the server nor their values.
    pub(crate) fn arguments(&self) -> Vec<String> {
        etcd_config::split_server_flags(&self.rest).1
    }

    /// The server's flags. If there are any, they include those that the command has itself.
    pub(crate) fn server_flags(&self) -> Vec<String> {
        let mut flags = etcd_config::split_server_flags(&self.rest).0;
        if !flags.is_empty() {
            let shared = etcd_config::server_flags()
                .filter(|flag| flag.name != "config-file" && self.values.declares(flag));
            flags.extend(
                shared.filter_map(|flag| {
                    Some(format!("--{}={}", flag.name, self.values.given(&flag)?))
                }),
            );
        }
        flags
    }

    /// Submits the plan to the guard. For a dry run it returns the command's whole report.
    pub(crate) fn guard(&self, plan: &Plan) -> Result<Option<Report>, CommandError> {
        report::guard(plan, &self.consent()?)
    }

    pub(crate) fn consent(&self) -> Result<Consent, CommandError> {
        Ok(Consent::of(&self.values)?)
    }

    pub(crate) fn declares(&self, flag: &Spec) -> bool {
        self.values.declares(flag)
    }

    pub(crate) fn is_given(&self, flag: &Spec) -> bool {
        self.values.is_given(flag)
    }

    /// Warns of flags that have no effect in this form of the command; `when` says which that is.
    pub(crate) fn warn_of(&self, flags: &[Spec], when: &str) {
        let is_set = |flag: &&Spec| {
            self.values.given(flag).is_some_and(|text| !text.is_empty() && text != flag.default)
        };
        for flag in flags.iter().filter(is_set) {
            eprintln!("warning: --{} has no effect {when}", flag.name);
        }
    }

    pub(crate) fn on(&self, flag: &Flag<bool>) -> bool {
        self.values.get(flag)
    }

    pub(crate) fn key_type(&self) -> Result<Option<KeyType>, CommandError> {
        let unknown =
            |name| CommandError::Usage(format!("--key-type must be ecdsa or rsa, not {name:?}"));
        self.get(&KEY_TYPE)
            .map(|name| KeyType::parse(name).ok_or_else(|| unknown(name)))
            .transpose()
    }

    pub(crate) fn list(&self, flag: &Flag<Vec<String>>) -> Vec<String> {
        let items = self.values.get(flag);
        if items.is_empty() && !flag.spec.default.is_empty() {
            return vec![flag.spec.default.to_owned()];
        }
        items
    }

    /// Reads a flag as a certificate validity period, such as `90d`; see [`parse_ttl`].
    pub(crate) fn ttl(&self, flag: &Flag<String>) -> Result<Option<Duration>, CommandError> {
        let ttl = self.get(flag).map(parse_ttl).transpose();
        ttl.map_err(|error| CommandError::Usage(format!("--{}: {error}", flag.name)))
    }

    /// Reads a flag as a duration in Go's syntax, such as `1m30s`.
    pub(crate) fn duration(
        &self,
        flag: &Flag<String>,
        default: Duration,
    ) -> Result<Duration, CommandError> {
        let duration = self.get(flag).map_or(Ok(default), go_formats::parse_duration);
        duration.map_err(|error| CommandError::Usage(format!("--{}: {error}", flag.name)))
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::commands::flags::{FORCE, SAN, TTL};
    use crate::daemon::ETCD;
    use etcd_base::args::HELP;
    use etcd_command::go_flags;

    fn parse(command: &str, words: &[&str]) -> Result<Args, String> {
        let words: Vec<_> = words.iter().map(OsString::from).collect();
        go_flags::parse(ETCD.find(&format!("cert {command}")).unwrap(), &words).map(Args::from)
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
            (&["--force=maybe"], "--force must be true or false"),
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
