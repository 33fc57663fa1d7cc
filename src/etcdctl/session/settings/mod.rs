//! Resolves the global flags of `etcdctl` on the figment stack that the server uses.
//!
//! From the highest precedence to the lowest: flags, `ETCDCTL_*` variables, the user's file
//! (`$XDG_CONFIG_HOME/etcdctl/config.yml`), `/etc/etcd/etcdctl.yml`, this machine's certificates
//! ([`local_certificates`]), defaults. etcd's `etcdctl` instead fails if a flag and its variable are
//! both set.

mod file;
mod local_certificates;
pub(crate) mod local_member;

use std::path::Path;

pub(crate) use local_certificates::renew_own;

use crate::commands::archive;
use crate::global_flags::{
    AUTH_JWT_TOKEN, CACERT, CERT, DISCOVERY_SRV, DISCOVERY_SRV_NAME, EMULATED_VERSION, ENDPOINTS,
    GLOBAL, INSECURE_SKIP_TLS_VERIFY, INSECURE_TRANSPORT, KEY, PASSWORD, USER,
};
use crate::session::client_log::log;
use etcd_base::args::{Flag, Spec, Values, secret};
use etcd_base::types::version::Level;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::{Command, Environment, variables};
use etcd_config::stack::{Entry, Layer, Origin, Stack};

pub(crate) const SERVICE: Flag<bool> = Flag::new(
    "service",
    "read the endpoints and TLS files from etcd.service if no endpoints are set",
);

/// If any of these flags is set, `etcdctl` does not use this machine's certificates by default.
const CONNECTION: [&str; 8] = [
    CACERT.spec.name,
    CERT.spec.name,
    DISCOVERY_SRV.spec.name,
    DISCOVERY_SRV_NAME.spec.name,
    ENDPOINTS.spec.name,
    INSECURE_SKIP_TLS_VERIFY.spec.name,
    INSECURE_TRANSPORT.spec.name,
    KEY.spec.name,
];

/// The value of an unknown variable is not shown if its name, which may be mistyped, has one of these.
const SECRET_WORDS: [&str; 8] = ["CERT", "IDEN", "KEY", "PAS", "PWD", "SECR", "TOK", "USER"];

/// The merged settings. Values are validated text, in the canonical form of [`Spec::check`].
pub(crate) struct Settings(Stack);

impl Settings {
    /// Merges all sources of `etcdctl` settings into `values`, where files only change defaults.
    /// `root` is `/` outside of tests. Fails with every error of the files.
    pub(crate) fn resolve(
        values: &mut Values,
        environment: &Environment,
        root: &Path,
    ) -> Result<Self, Failure> {
        let (mut entries, errors) = file::read_all(environment, root);
        if !errors.is_empty() {
            return Err(Failure::bad_args(errors.join("\n")));
        }
        entries.extend(variables(environment));
        entries.extend(GLOBAL.iter().filter_map(|flag| {
            Some(Entry::new(flag.name, values.given(flag)?, Origin::flag(flag.name)))
        }));
        let mut stack = Stack::default();
        let is_service = values.declares(&SERVICE) && values.get(&SERVICE);
        stack.merge(connection_defaults(&entries, is_service, environment, root)?);
        stack.merge(entries);
        let effective = stack.values();
        for flag in GLOBAL {
            let Some(text) = effective.get(flag.name).and_then(|value| value.as_str()) else {
                continue;
            };
            secret::check(flag.name, text).map_err(|why| {
                Failure::bad_args(format!("{}: {why}", stack.describe(flag.name)))
            })?;
            match stack.origin(flag.name).map(|origin| origin.layer) {
                Some(Layer::Flag | Layer::Environment) => values.put(flag, text.to_owned()),
                _ => values.set_default(flag, text.to_owned()),
            }
        }
        Ok(Self(stack))
    }

    /// The lines of `--debug`: each setting as a variable assignment, with its origin in a comment.
    /// Unlike etcd's, they hide passwords and tokens.
    pub(crate) fn show(&self, values: &Values) -> Vec<String> {
        let line = |flag: &Spec| {
            let is_secret = [AUTH_JWT_TOKEN.name, PASSWORD.name].contains(&flag.name);
            let value = match values.text(flag) {
                _ if flag.name == ENDPOINTS.name => {
                    format!("[{}]", values.get(&ENDPOINTS).join(","))
                }
                text if flag.name == USER.name => {
                    text.split(':').next().unwrap_or_default().to_owned()
                }
                text if is_secret && !text.is_empty() => "***".to_owned(),
                text => text.to_owned(),
            };
            format!("{}={value} # {}", variable(flag.name), self.0.describe(flag.name))
        };
        GLOBAL.iter().map(line).collect()
    }
}

/// What this machine suggests where the `configured` settings do not say how to connect.
fn connection_defaults(
    configured: &[Entry],
    is_service: bool,
    environment: &Environment,
    root: &Path,
) -> Result<Vec<Entry>, Failure> {
    const REMEDY: &str = "set ETCDCTL_ENDPOINTS, ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY in \
        /etc/etcd/backup.conf or /etc/etcd/archive.conf; the backup or archive service must be \
        able to read the TLS files";
    let is_set = |names: &[&str]| configured.iter().any(|entry| names.contains(&entry.key));
    let mut chosen = configured.iter().filter(|entry| CONNECTION.contains(&entry.key)).peekable();
    let usual = if chosen.peek().is_none() {
        local_certificates::find(environment, root)
    } else {
        local_certificates::for_own_cluster(chosen, environment)
    };
    if !is_service || is_set(&[ENDPOINTS.name, DISCOVERY_SRV.name]) {
        return Ok(usual);
    }
    let why = match local_member::config(environment) {
        Ok(None) => return Ok(usual),
        Ok(Some(config)) => match local_member::entries(&config, is_set(&[CERT.name])) {
            Ok(entries) => return Ok(entries),
            Err(why) if usual.is_empty() && !is_set(&CONNECTION) => {
                let text = format!("cannot connect to etcd.service: {why}; {REMEDY}");
                return Err(Failure::new(ExitKind::BadConnection, text));
            }
            Err(why) => why,
        },
        Err(why) => why,
    };
    let message = format!(
        "cannot take the endpoints and TLS files from etcd.service; if no member \
             responds, {REMEDY}"
    );
    log("warn", &[("msg", &message), ("error", &why)]);
    Ok(usual)
}

/// Resolves `--emulated-version` on its own, because it also shapes the help and the errors of a
/// command line that does not parse. Errors in other settings are left to [`Settings::resolve`].
pub(crate) fn emulated_version(
    flag: Option<String>,
    environment: &Environment,
    root: &Path,
) -> Result<Level, Failure> {
    let key = EMULATED_VERSION.name;
    let name = variable(EMULATED_VERSION.name);
    let from_variable = environment.get(&name).filter(|text| !text.is_empty());
    let mut stack = Stack::default();
    stack.merge(file::read_all(environment, root).0);
    stack.merge(from_variable.map(|text| Entry::new(key, text.as_str(), Origin::variable(&name))));
    stack.merge(flag.map(|text| Entry::new(key, text, Origin::flag(key))));
    let values = stack.values();
    let text =
        values.get(key).and_then(|value| value.as_str()).unwrap_or(EMULATED_VERSION.spec.default);
    Level::parse(text).ok_or_else(|| {
        let origin = stack.describe(key);
        Failure::bad_args(format!("{key} must be 3.5 or 3.7, not {text:?} ({origin})"))
    })
}

/// Sets the flags that are not global from their variables: all of a command of our own, and the
/// keys and [`archive::settings`] of any other. Returns the remaining variables.
pub(crate) fn apply_command_variables(
    command: &Command,
    values: &mut Values,
    environment: &Environment,
) -> Result<Environment, Failure> {
    let has_variable = |flag: &Spec| {
        let is_same = |other: &Spec| other.name == flag.name;
        !GLOBAL.iter().any(is_same)
            && (variables::is_own(command)
                || variables::is_key(flag)
                || archive::settings().any(is_same))
    };
    variables::apply(command, has_variable, values, environment)
}

fn variable(flag: &str) -> String {
    variables::name("etcdctl", flag)
}

/// For a command that resolves no [`Settings`], so that a mistyped variable is not passed over.
pub(crate) fn warn_of_unknown_variables(environment: &Environment) {
    variables(environment);
}

/// Settings from `ETCDCTL_*` variables. Invalid ones get a warning and are ignored, as in etcd.
fn variables(environment: &Environment) -> Vec<Entry> {
    let mut given = Vec::new();
    for (name, text) in environment {
        if !name.starts_with("ETCDCTL_") || name == "ETCDCTL_API" {
            continue;
        }
        if archive::settings().any(|flag| variable(flag.name) == *name) {
            continue;
        }
        let Some(flag) = GLOBAL.iter().find(|flag| variable(flag.name) == *name) else {
            let is_secret = SECRET_WORDS.iter().any(|word| name.contains(word))
                || secret::is_key(Path::new(""), text);
            let variable = format!("{name}={}", if is_secret { "***" } else { text });
            let message = ("msg", "unrecognized environment variable");
            log("warn", &[message, ("environment-variable", &variable)]);
            continue;
        };
        if text.is_empty() {
            continue;
        }
        flag.warn_of_octal(text);
        match flag.check(text) {
            Ok(text) => given.push(Entry::new(flag.name, text, Origin::variable(name))),
            Err(why) => {
                let message = ("msg", "ignored an invalid environment variable");
                log("warn", &[message, ("environment-variable", name), ("error", &why)]);
            }
        }
    }
    given
}

/// Parses a settings file and discards the result, for fuzzing.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn parse_file(path: &Path, text: &str) {
    file::parse(path, text, &mut Vec::new(), &mut Vec::new());
}

#[cfg(test)]
mod tests;
