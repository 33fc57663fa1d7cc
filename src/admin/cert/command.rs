//! What the subcommands of `etcd cert` share: flags, their values, and the frame of a handler.

use std::time::Duration;

use super::context::Context;
use super::report::{CommandError, Report};
use crate::daemon::ETCD;
use etcd_base::args::{Dialect, Flag, Parsed, Spec, Values};
use etcd_base::types::clock::unix_time;
use etcd_base::types::duration::parse_ttl;
use etcd_base::types::go_formats;
use etcd_command::failure::Failure;
use etcd_command::go_flags::{OUTPUT, Output, WRITE_OUT};
use etcd_command::guard::{Consent, Decision, Plan};
use etcd_command::output::show_exit;
use etcd_command::{Command, Environment, variables};
use etcd_pki::certs::KeyType;

pub(crate) const PKI_DIR: Flag<String> = Flag::new(
    "pki-dir",
    "Directory of certificates and keys; ETCD_PKI_DIR or /etc/etcd/pki if not given.",
)
.placeholder("DIR");
pub(crate) const COMMON: &[Spec] = &[PKI_DIR.spec, WRITE_OUT.spec, OUTPUT.spec];

pub(crate) const FORCE: Flag<bool> = Flag::new("force", "Replace existing files.");
pub(crate) const SAN: Flag<Vec<String>> =
    Flag::new("san", "Additional host names and IP addresses to include in the certificate.")
        .placeholder("NAME,…");
pub(crate) const TTL: Flag<String> =
    Flag::new("ttl", "Validity, such as 12h, 1d12h, 2w or 10y.").placeholder("90d");
pub(crate) const KEY_TYPE: Flag<String> = Flag::new(
    "key-type",
    "Algorithm of new private keys. Defaults to the existing key's type, or to ecdsa if\n    \
     there is no key. curl on CentOS 7 needs rsa.",
)
.placeholder("ecdsa|rsa");
pub(crate) const CACERT: Flag<String> =
    Flag::new("cacert", "Trusted CA bundle; ca.crt in --pki-dir if not given.").placeholder("FILE");
pub(crate) const TIMEOUT: Flag<String> =
    Flag::new("timeout", "Timeout for the TCP connection. The TLS handshake has the same timeout.")
        .placeholder("5s");
pub(crate) const ADDRESS: Flag<String> =
    Flag::new("address", "The address or host name at which other machines reach this machine.")
        .placeholder("HOST");
pub(crate) const NOW: Flag<bool> =
    Flag::new("now", "Enable and start etcd.service, and wait until the member is a voter.");
pub(crate) const ENDPOINTS: Flag<Vec<String>> =
    Flag::new("endpoints", "Client URLs of the cluster.")
        .default("https://127.0.0.1:2379")
        .placeholder("URL,…");

/// A subcommand without flags of its own or a handler, as the base for struct update syntax.
pub(crate) const fn command(
    path: &'static str,
    usage: &'static str,
    about: &'static str,
) -> Command {
    Command { inherited: COMMON, dialect: Dialect::Go, ..Command::new(&ETCD, path, usage, about) }
}

/// Runs a subcommand, and prints its report or error in the format of `--output`.
pub(crate) fn perform(
    run: fn(&Args, &Context) -> Result<Report, CommandError>,
    parsed: &mut Parsed,
    env: &Environment,
) -> Result<(), Failure> {
    perform_as("etcd cert", run, parsed, env)
}

/// Like [`perform`], with another prefix for errors.
pub(crate) fn perform_as(
    program: &str,
    run: fn(&Args, &Context) -> Result<Report, CommandError>,
    parsed: &mut Parsed,
    env: &Environment,
) -> Result<(), Failure> {
    if let Some(dir) = env.get("ETCD_PKI_DIR") {
        parsed.values.set_default(&PKI_DIR, dir.clone());
    }
    let args = Args::from(std::mem::take(parsed));
    let output = match Output::of(args.get(&OUTPUT)) {
        Ok(output) => output,
        Err(message) => {
            return show_exit(&CommandError::Usage(message).finish(program, Output::Text));
        }
    };
    let context = Context { now: unix_time(), env: env.clone().into_iter().collect() };
    show_exit(&match run(&args, &context) {
        Ok(report) => report.finish(output),
        // Only commands that work on certificates have a `--pki-dir`.
        Err(error @ CommandError::Repairable(..)) => match super::context::layout(&args) {
            Ok(layout) => error.with_advice(layout.dir()).finish(program, output),
            Err(_) => error.finish(program, output),
        },
        Err(error) => error.finish(program, output),
    })
}

/// Warns of the variables that are named like a flag of the command, and not read. It cannot refuse
/// them: `ETCD_*` variables belong to the server, whose units run these commands.
pub(crate) fn warn_of_variables(command: &Command, values: &Values, env: &Environment) {
    // `--data-dir` defaults to the server's setting.
    let is_read = |flag: &Spec| {
        [PKI_DIR.name, "data-dir"].contains(&flag.name)
            || (command.takes_server_flags
                && etcd_config::server_flags().any(|it| it.name == flag.name))
    };
    for flag in command.flags.iter().chain(command.inherited).filter(|flag| !is_read(flag)) {
        let name = variables::name("etcd", flag.name);
        let long = flag.name;
        if !values.is_given(flag) && env.get(&name).is_some_and(|text| !text.is_empty()) {
            eprintln!(
                "warning: {name} has no effect on `etcd {}`; use --{long} instead",
                command.path
            );
        }
    }
}

/// The parsed command line of a subcommand. An empty value counts as not given.
#[derive(Debug)]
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
        let is_dry_run = plan.decide(&self.consent()?)? != Decision::Proceed;
        Ok(is_dry_run.then(|| Report::preview(plan)))
    }

    pub(crate) fn consent(&self) -> Result<Consent, CommandError> {
        Ok(Consent::of(&self.values)?)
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
