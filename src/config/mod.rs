//! Configuration as plain data: defaults, file, environment, flags.
//!
//! [`load`] lays four layers on top of each other and lets the uppermost hold: the defaults of the
//! table, the YAML file (`--config-file`, `ETCD_CONFIG_FILE`, or the one beside the directory that
//! `--pki-dir` names from outside any file), variables `ETCD_*`, flags. Every
//! value keeps the place it came from, every fault is reported, not only the first.
//!
//! This is on purpose kinder than etcd, which
//! * ignores all variables and all other flags when it is given a file: here they go on top of it;
//! * dies when a variable and a flag set the same thing: here the flag holds;
//! * ignores keys of the file it does not know: here that is a warning, with line and nearest name,
//!   and a misplaced or misspelt `client-cert-auth` never starts an open server;
//! * accepts in the file only durations in nanoseconds, lists or comma-separated texts but never
//!   both, and numbers or quoted numbers but never both: here all of these are understood;
//! * keeps the last of two equal keys in silence: here with a warning.
//!
//! What is covered by a higher layer is logged once, in [`Loaded::notes`].
//!
//! The module reads files and, to learn what to advertise, asks the kernel for the default route;
//! it writes nothing and starts nothing.

mod auth;
mod check;
mod cipher_suites;
mod cluster;
mod derive;
mod discovery;
mod discovery_service;
mod env;
mod exit;
mod file;
mod flags;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod help;
mod invisible;
mod launch;
mod layers;
mod log_outputs;
#[cfg(test)]
mod manual;
mod member;
mod overrides;
mod pki;
mod proxy_mode;
mod sections;
mod service;
mod table;
mod tree;
mod value;
pub(crate) mod yaml;

use std::ffi::OsString;
use std::path::PathBuf;

pub use auth::{Auth, Jwt, Token};
pub use cluster::{InitialMember, members as initial_members};
pub use discovery::{Discovery, Password, Registry};
pub use exit::Exit;
pub use member::{Member, MetricsMode};
pub use proxy_mode::{ProxyMode, Proxying};
pub use sections::{
    AutoCompaction, Cluster, ClusterState, Comparisons, Features, Gate, Hardening, Log, LogFormat,
    LogLevel, LooseDirectories, Retention, Tls, TlsLimits, TlsVersion,
};

pub use cipher_suites::SPOKEN as SPOKEN_SUITES;
pub(crate) use cipher_suites::spoken as spoken_suite;
pub(crate) use launch::Launch;
pub(crate) use service::Service;
pub(crate) use table::nearest;

pub(crate) use crate::types::go_formats::syntax as go_syntax;

use check::Findings;
use layers::Settings;
use table::Status;

/// The configuration of the daemon; each module takes its branch by value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// This member alone.
    pub member: Member,
    /// The cluster it founds or joins.
    pub cluster: Cluster,
    /// When it is a proxy instead.
    pub proxying: Proxying,
    /// TLS towards clients.
    pub client_tls: Tls,
    /// TLS towards other members.
    pub peer_tls: Tls,
    /// What every TLS listener allows.
    pub tls: TlsLimits,
    /// Directory of certificates in the layout of `etcd cert`, that provides the TLS files which are not
    /// named.
    pub pki_dir: Option<PathBuf>,
    /// Logs.
    pub log: Log,
    /// Compaction.
    pub compaction: AutoCompaction,
    /// Switches.
    pub features: Features,
    /// Comparisons between members.
    pub comparisons: Comparisons,
    /// What the process gives up.
    pub hardening: Hardening,
    /// Users and their tokens.
    pub auth: Auth,
}

/// A configuration that is good to start with, and what is to be said about it.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The configuration.
    pub config: Config,
    /// Every setting with its value and the place it came from, in the order of the help.
    pub provenance: Vec<Provenance>,
    /// Lines the daemon logs once as warnings.
    pub warnings: Vec<String>,
    /// Lines the daemon logs once as information: where settings came from, what was covered.
    pub notes: Vec<String>,
}

/// One setting, its value, and who gave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// Name of the flag or of the feature gate.
    pub name: &'static str,
    /// Value as a flag would take it; secrets are hidden.
    pub value: String,
    /// `default`, `file PATH:LINE`, `environment NAME`, `flag --NAME` or `follows from …`.
    pub origin: String,
    /// Whether this version serves the setting, so that it has an effect.
    pub serves: bool,
}

/// Everything a person may want to know about the flags.
pub fn help() -> String {
    help::text()
}

/// Reads the configuration from `args` (without the program's name) and the environment `env`.
///
/// # Errors
/// An [`Exit`] for `--help` and `--version`, and for any fault, with etcd's texts and exit codes.
pub fn load(
    args: &[OsString],
    env: impl IntoIterator<Item = (String, String)>,
) -> Result<Loaded, Exit> {
    load_launch(&Launch::here(args, env))
}

/// As [`load`], for a server that another process starts.
pub(crate) fn load_launch(launch: &Launch) -> Result<Loaded, Exit> {
    let args = launch.args.as_slice();
    let service = discovery_service::asked(args)?;
    let line = flags::parse(service.unwrap_or(args)).map_err(|fault| Exit::misuse(&fault))?;
    if line.help {
        return Err(Exit::help(help::text()));
    }
    if let Some(word) = line.rest.first() {
        return Err(Exit::faults(&[format!(
            "'{word}' is not a valid flag{}",
            invisible::hint(word)
        )]));
    }
    let mut settings = Settings::defaults();
    settings.lay(line.given.iter().filter(|given| given.setting.name == "version").cloned());
    if settings.get("version") {
        return Err(Exit::told(exit::version()));
    }
    let environment = environment(launch);
    let path = file_path(launch, &line, &environment);
    let mut found = Findings { faults: environment.faults, warnings: environment.warnings };
    let mut notes = Vec::new();
    settings = Settings::defaults();
    if service.is_some() {
        discovery_service::lay(&mut settings);
    }
    if let Some(path) = path {
        let contents = file::read(&path);
        notes.push(format!("loaded server configuration from {path}"));
        found.faults.splice(0..0, contents.faults);
        found.warnings.splice(0..0, contents.mistakes.into_iter().chain(contents.warnings));
        settings.lay(contents.given);
    }
    for given in environment.given.iter().filter(|given| given.setting.has_flag()) {
        let shown = value::show(given.setting, &given.value);
        let variable = table::variable(&given.spelt);
        notes.push(format!("recognized and used environment {variable}={shown}"));
    }
    let of_file = settings.clone();
    settings.lay(environment.given);
    settings.lay(line.given);
    found.warnings.extend(overrides::find(&of_file, &settings, &launch.directory));
    let mut loaded =
        finish(settings, found, notes).map_err(|findings| Exit::faults(&findings.faults))?;
    if service.is_some() {
        discovery_service::apply(&mut loaded.config);
    }
    Ok(loaded)
}

fn environment(launch: &Launch) -> env::Environment {
    let mut environment = env::parse(launch.variables.iter().cloned());
    environment.locate(&launch.sources);
    environment
}

/// The configuration file that a flag or a variable names, or the one beside the certificates.
fn file_path(
    launch: &Launch,
    line: &flags::CommandLine,
    environment: &env::Environment,
) -> Option<String> {
    let named = line.given.iter().rfind(|given| given.setting.name == "config-file");
    let named = named.and_then(|given| given.value.as_str()).filter(|path| !path.is_empty());
    let named = named.or(environment.file.as_deref()).map(str::to_owned);
    let path = named.or_else(|| pki::configuration(line, environment))?;
    Some(launch.directory.join(path).display().to_string())
}

/// Whether the server of `launch` reads the file at `path`.
pub(crate) fn reads(launch: &Launch, path: &str) -> bool {
    let line = flags::parse(&launch.args).unwrap_or_default();
    let read = file_path(launch, &line, &environment(launch));
    let read = read.and_then(|read| std::fs::canonicalize(read).ok());
    read.is_some() && read == std::fs::canonicalize(path).ok()
}

/// A line for each variable of `launch` that weakens the TLS of the file at `path`, or leads away from its data.
pub(crate) fn overrides(launch: &Launch, path: &str) -> Vec<String> {
    let mut of_file = Settings::defaults();
    of_file.lay(file::read(path).given);
    let mut all = of_file.clone();
    all.lay(environment(launch).given);
    all.lay(flags::parse(&launch.args).unwrap_or_default().given);
    overrides::find(&of_file, &all, &launch.directory)
}

/// What [`check_file`] found.
#[derive(Clone, Debug, Default)]
pub struct Checked {
    /// Reasons why no server would start, and keys that it would ignore.
    pub faults: Vec<String>,
    /// What a server would warn of.
    pub warnings: Vec<String>,
    /// What the file says, if a server would start with it.
    pub config: Option<Config>,
}

/// Every fault and every warning of the file at `path`, as if it were all there is. No other file
/// is opened.
pub fn check_file(path: &str) -> Checked {
    let contents = file::read(path);
    let mut settings = Settings::defaults();
    settings.lay(contents.given);
    let found = Findings { faults: contents.faults, warnings: contents.warnings };
    match finish(settings, found, Vec::new()) {
        Ok(Loaded { config, warnings, .. }) => {
            Checked { faults: contents.mistakes, warnings, config: Some(config) }
        }
        Err(Findings { faults, warnings }) => {
            Checked { faults: [contents.mistakes, faults].concat(), warnings, config: None }
        }
    }
}

/// Derives, builds and checks; reports the faults found before together with the new ones.
fn finish(
    mut settings: Settings,
    mut found: Findings,
    mut notes: Vec<String>,
) -> Result<Loaded, Findings> {
    notes.extend(settings.shadowed());
    notes.extend(derive::derive(&mut settings, derive::default_host));
    let config = tree::build(&settings, &mut found.faults);
    check::check(&settings, &config, &mut found);
    if !found.faults.is_empty() {
        return Err(found);
    }
    let provenance =
        table::all().filter(|setting| setting.name != "version").filter_map(|setting| {
            let value = settings.value(setting.name)?;
            let value = value::show(setting, &value);
            let (name, origin) = (setting.name, settings.origin(setting.name));
            Some(Provenance { name, value, origin, serves: setting.status == Status::Live })
        });
    Ok(Loaded { config, provenance: provenance.collect(), warnings: found.warnings, notes })
}

#[cfg(test)]
mod tests;
