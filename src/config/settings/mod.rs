//! The declarations of all settings, the [`Config`] that they make up, and lookup by name.
//!
//! To add a setting, add a field to one of the `settings!` blocks in this directory. Then
//! `ETCD_WRITE_DOCS=1 cargo test -p etcd-config generated` updates the manual and the sample file.

pub(super) mod audit;
pub(super) mod auth;
pub(super) mod cipher_suites;
pub(super) mod cluster;
pub(super) mod compaction;
pub(super) mod discovery;
pub(super) mod encryption;
pub(super) mod features;
pub(super) mod former;
pub(super) mod initial_cluster;
pub(super) mod log_outputs;
pub(super) mod logging;
pub(super) mod member;
pub(super) mod obsolete;
pub(super) mod process;
pub(super) mod statefulset;
pub(super) mod tls;

use std::path::PathBuf;
use std::sync::LazyLock;

use figment::value::Value;

use super::invisible;
use super::schema::{self, Setting};
use super::stack::{Entry, Origin, Stack};
use super::value::Kind;
use crate::data_dir::Inspect;
use audit::Audit;
use auth::Auth;
use cluster::Cluster;
use compaction::{AutoCompaction, CorruptionChecks, RetentionFlags};
use discovery::{DiscoveryFlags, Proxying};
use encryption::Encryption;
use etcd_base::types::url::{mask_login, mask_logins};
use etcd_lifecycle::Contents;
use features::Features;
use logging::{Log, Tracing};
use member::Member;
use process::{General, Hardening, LooseDirectories};
use statefulset::StatefulSet;
use tls::{ClientTls, PeerTls, Tls, TlsFlags, TlsLimits};

/// The configuration of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This member's name, directories, URLs, limits and timers.
    pub member: Member,
    /// How the cluster is bootstrapped and reconfigured.
    pub cluster: Cluster,
    /// How a pod of a StatefulSet finds its cluster and gets its certificates.
    pub statefulset: StatefulSet,
    /// The legacy proxy mode of `--proxy`.
    pub proxying: Proxying,
    /// TLS for client connections.
    pub client_tls: Tls,
    /// TLS for peer connections.
    pub peer_tls: Tls,
    /// TLS versions and cipher suites of all listeners.
    pub tls: TlsLimits,
    /// A directory made by `etcd cert`, which provides the TLS files that are not configured.
    pub pki_dir: Option<PathBuf>,
    /// Log level, format and outputs.
    pub log: Log,
    /// The audit log.
    pub audit: Audit,
    /// Distributed tracing.
    pub tracing: Tracing,
    /// Automatic compaction, and the pace of all compactions.
    pub compaction: AutoCompaction,
    /// Feature gates and unsafe options.
    pub features: Features,
    /// When members compare hashes of their data.
    pub comparisons: CorruptionChecks,
    /// Restrictions that the process places on itself.
    pub hardening: Hardening,
    /// Authentication tokens and password hashing.
    pub auth: Auth,
    /// The master keys of encryption at rest.
    pub encryption: Encryption,
}

const SECTIONS: &[&[Setting]] = &[
    Member::SETTINGS,
    Cluster::SETTINGS,
    DiscoveryFlags::SETTINGS,
    Proxying::SETTINGS,
    StatefulSet::SETTINGS,
    ClientTls::SETTINGS,
    PeerTls::SETTINGS,
    TlsFlags::SETTINGS,
    Log::SETTINGS,
    Audit::SETTINGS,
    Tracing::SETTINGS,
    General::SETTINGS,
    Hardening::SETTINGS,
    Auth::SETTINGS,
    Encryption::SETTINGS,
    RetentionFlags::SETTINGS,
    AutoCompaction::SETTINGS,
    Features::SETTINGS,
    CorruptionChecks::SETTINGS,
    former::Former::SETTINGS,
    obsolete::SETTINGS,
];

impl Config {
    /// Builds the configuration from merged settings, with the fields that depend on several.
    pub(super) fn extract(stack: &Stack, inspect: Inspect, errors: &mut Vec<String>) -> Self {
        let mut member = Member::extract(stack, errors);
        member.data_dir_follows = Member::DATA_DIR.is_derived(stack);
        member.enable_v2_is_set =
            Member::ENABLE_V2.is_set(stack) || !General::V2_DEPRECATION.has_default(stack);
        member.cors_is_set = Member::CORS.is_set(stack);
        let discovery = DiscoveryFlags::extract(stack, errors);
        let proxying = Proxying::extract(stack, errors).with_fallback_for(&discovery, stack);
        let has_data = || {
            let contents = inspect(&member.data_dir);
            proxying.mode == discovery::ProxyMode::Off && !matches!(contents, Ok(Contents::EMPTY))
        };
        let cluster =
            Cluster::extract(stack, errors).with_members(discovery.into(), has_data, stack, errors);
        let tls = TlsLimits::from(TlsFlags::extract(stack, errors));
        let log = Log::extract(stack, errors).with_resolved_outputs(errors);
        let mut compaction = AutoCompaction::extract(stack, errors);
        compaction.near_quota_if_new &= !AutoCompaction::NEAR_QUOTA.is_set(stack);
        let retention = RetentionFlags::extract(stack, errors);
        compaction.retention = schema::convert(&retention, RetentionFlags::parse, errors);
        let mut hardening = Hardening::extract(stack, errors);
        hardening.loose_directories = LooseDirectories::of(stack);
        Self {
            member,
            cluster,
            statefulset: StatefulSet::extract(stack, errors),
            proxying,
            client_tls: ClientTls::extract(stack, errors).into(),
            peer_tls: PeerTls::extract(stack, errors).into(),
            tls,
            pki_dir: General::extract(stack, errors).pki_dir,
            log,
            audit: Audit::extract(stack, errors),
            tracing: Tracing::extract(stack, errors),
            compaction,
            features: Features {
                gates: features::gates(stack),
                priority_request_disabled: Features::PRIORITY_REQUEST.is_set(stack)
                    && !Features::PRIORITY_REQUEST.get(stack),
                ..Features::extract(stack, errors)
            },
            comparisons: CorruptionChecks::extract(stack, errors),
            hardening,
            auth: Auth::extract(stack, errors),
            encryption: Encryption::extract(stack, errors),
        }
    }
}

/// Every setting, feature gates included, in the order of the help.
pub(super) fn all() -> impl Iterator<Item = &'static Setting> {
    static ALL: LazyLock<Vec<&Setting>> = LazyLock::new(|| {
        let mut all: Vec<&Setting> = SECTIONS.iter().copied().flatten().collect();
        all.sort_by_key(|setting| (setting.is_gate(), setting.topic));
        all
    });
    ALL.iter().copied()
}

pub(super) fn defaults() -> Stack {
    schema::defaults(all())
}

/// Finds a setting by its current name, which is also its key in the merged settings.
pub(super) fn named(name: &str) -> Option<&'static Setting> {
    all().find(|setting| setting.name == name)
}

/// Finds a setting by any of its flags.
pub(super) fn by_flag(flag: &str) -> Option<&'static Setting> {
    all().find(|setting| setting.flags().any(|known| known == flag))
}

/// The name of a flag's environment variable.
pub(super) fn variable(flag: &str) -> String {
    format!("ETCD_{}", flag.to_ascii_uppercase().replace('-', "_"))
}

/// Finds a setting by an environment variable; also returns the corresponding flag.
pub(super) fn by_variable(name: &str) -> Option<(&'static Setting, &'static str)> {
    all().find_map(|setting| {
        setting.flags().find(|flag| variable(flag) == name).map(|flag| (setting, flag))
    })
}

/// Finds a setting by a path in the file, ignoring case as etcd does; also returns the path's
/// canonical spelling.
pub(super) fn by_path(path: &str) -> Option<(&'static Setting, &'static str)> {
    all().find_map(|setting| {
        setting.paths().find(|known| known.eq_ignore_ascii_case(path)).map(|path| (setting, path))
    })
}

/// Parses `text` as the value of `setting`. `--feature-gates` also yields an entry for each gate.
pub(super) fn parse(
    setting: &'static Setting,
    spelling: &str,
    text: &str,
    origin: &Origin,
) -> Result<Vec<Entry>, String> {
    // As in etcd, an empty URL list keeps the default, because a server needs a port.
    let text = if setting.kind == Kind::Urls && text.is_empty() { setting.default } else { text };
    let with_hint = |reason: String| reason + &invisible::hint(text);
    let mut values = vec![(setting.name, setting.kind.parse(text).map_err(with_hint)?)];
    if setting.name == General::FEATURE_GATES.name {
        let gates = features::parse_gates(text).map_err(with_hint)?;
        values.extend(gates.into_iter().map(|(gate, on)| (gate, Value::from(on))));
    }
    let entry =
        |(key, value)| Entry { key, spelling: spelling.into(), value, origin: origin.clone() };
    Ok(values.into_iter().map(entry).collect())
}

/// The winning value and origin of every setting that has one, in the order of `--help`.
pub(super) fn effective(stack: &Stack) -> Vec<(&'static Setting, Entry)> {
    let mut values = stack.values();
    let entry = |setting: &'static Setting| {
        let (spelling, origin) = stack.origins(setting.name).last()?;
        let value = values.remove(setting.name)?;
        Some((setting, Entry { key: setting.name, spelling, value, origin }))
    };
    all().filter_map(entry).collect()
}

/// A setting's value as written on the command line, with secrets hidden.
pub(super) fn display(entry: &Entry) -> String {
    named(entry.key)
        .map(|setting| mask(setting, &setting.kind.display(&entry.value)))
        .unwrap_or_default()
}

/// A setting's value without its secrets. Only a proxy's URL can lack the scheme by which
/// [`mask_logins`] finds a login.
pub(super) fn mask(setting: &Setting, text: &str) -> String {
    match (setting.name, text.split_once(':')) {
        _ if setting.kind == Kind::Secret => setting.kind.display(&text.into()),
        ("discovery", _) => discovery::mask_discovery_url(text),
        ("discovery-proxy", _) => mask_login(text),
        // The Go etcd's help offers the form `user:password`.
        ("discovery-user", Some((user, _))) => format!("{user}:***"),
        _ => text.to_owned(),
    }
}

/// The command line of this process without its secrets, for everything that shows it.
pub fn masked_command_line() -> Vec<String> {
    let arguments: Vec<String> =
        std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let setting = |word: &str| by_flag(word.strip_prefix('-')?.trim_start_matches('-'));
    let previous = [""].into_iter().chain(arguments.iter().map(String::as_str));
    let masked = previous.zip(&arguments).map(|(previous, word)| {
        let word = setting(previous).map_or_else(|| word.clone(), |setting| mask(setting, word));
        let joined = word.split_once('=');
        let joined =
            joined.and_then(|(flag, text)| Some(format!("{flag}={}", mask(setting(flag)?, text))));
        mask_logins(&joined.unwrap_or(word)).into_owned()
    });
    masked.collect()
}

/// Whether a value that the user gave equals its setting's default.
pub(super) fn is_default(entry: &Entry) -> bool {
    named(entry.key).and_then(Setting::default_value).as_ref() == Some(&entry.value)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use etcd_base::args::suggest::nearest;

    #[test]
    fn no_two_settings_share_a_flag_or_a_path() {
        let mut flags = HashSet::new();
        let mut paths = HashSet::new();
        for setting in all() {
            for flag in setting.flags() {
                assert!(flags.insert(flag), "flag {flag}");
            }
            for path in setting.paths() {
                assert!(paths.insert(path.to_ascii_lowercase()), "path {path}");
            }
        }
    }

    #[test]
    fn every_default_parses_and_displays_as_declared() {
        for setting in all().filter(|setting| setting.kind != Kind::Removed) {
            let displayed = setting.default_value().map(|value| setting.kind.display(&value));
            assert_eq!(displayed.as_deref(), Some(setting.default), "{}", setting.name);
        }
    }

    #[test]
    fn the_defaults_extract_without_errors() {
        let mut errors = Vec::new();
        let config = Config::extract(&defaults(), etcd_storage::datadir::contents, &mut errors);
        assert_eq!(errors, Vec::<String>::new());
        assert_eq!((config.member.max_txn_ops, config.tls), (128, TlsLimits::default()));
    }

    /// Obsolete settings have no field in `Config`, so each must warn that it has no effect.
    #[test]
    fn every_setting_without_a_field_warns() {
        for setting in obsolete::SETTINGS {
            assert!(setting.no_effect.is_some(), "{}", setting.name);
        }
    }

    #[test]
    fn misspelt_flags_get_a_suggestion() {
        let flags = || all().flat_map(Setting::flags);
        assert_eq!(nearest("client-cert-auht", flags()), Some("client-cert-auth"));
        assert_eq!(nearest("lisen-client-url", flags()), Some("listen-client-urls"));
        assert_eq!(nearest("nmae", flags()), Some("name"));
        assert_eq!(nearest("zzzzzzzzzzzz", flags()), None);
    }
}
