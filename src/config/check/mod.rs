//! Validation across settings. Every error is reported, in etcd's wording where etcd has one.

mod listeners;
mod statefulset;

use serde::Deserialize;

use super::settings::audit::{Audit, AuditOutput};
use super::settings::auth::{self, Auth};
use super::settings::cluster::Cluster;
use super::settings::compaction::CorruptionChecks;
use super::settings::discovery::{Discovery, DiscoveryFlags, ProxyMode};
use super::settings::encryption::{Encryption, KeySource};
use super::settings::features::Features;
use super::settings::logging::{Log, LogLevel, Tracing};
use super::settings::member::Member;
use super::settings::process::General;
use super::settings::tls::{TlsFlags, TlsVersion};
use super::settings::{Config, cipher_suites, log_outputs};
use super::stack::{Entry, Layer, Stack};
use super::{invisible, settings};
use etcd_base::args::suggest::nearest;

#[derive(Debug, Default)]
pub(super) struct Diagnostics {
    pub(super) errors: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The position in `errors` of a missing advertise URL, which etcd logs a second time.
    pub(super) unadvertised: Option<usize>,
    /// Whether an error is an unknown log level, on which etcd panics.
    pub(super) is_level_unknown: bool,
}

impl Diagnostics {
    pub(super) fn new(errors: Vec<String>, warnings: Vec<String>) -> Self {
        Self { errors, warnings, ..Self::default() }
    }

    fn error(&mut self, text: impl Into<String>) {
        self.errors.push(text.into());
    }

    fn warn(&mut self, text: impl Into<String>) {
        self.warnings.push(text.into());
    }
}

/// Runs all checks, in etcd's order.
pub(super) fn check(stack: &Stack, config: &Config, found: &mut Diagnostics) {
    unused_initial_cluster(config, found);
    logs(stack, config, found);
    audit(config, found);
    encryption(config, found);
    listeners::check(stack, config, found);
    discovery(stack, found);
    statefulset::check(stack, config, found);
    timers(config, found);
    advertised(stack, config, found);
    leases(stack, config, found);
    if config.comparisons.kept_pause.is_zero() {
        let name = CorruptionChecks::COMPACT_HASH_INTERVAL.spelling(stack);
        found.error(format!("--{name} must be >0 (set to 0s)"));
    }
    tls(config, found);
    unused_client_certificate(config, found);
    suites(stack, config, found);
    limits(config, found);
    let stage = General::V2_DEPRECATION.get(stack);
    if config.member.enable_v2 && !General::V2_DEPRECATION.has_default(stack) {
        found.error(format!("--enable-v2 and --v2-deprecation={stage} are mutually exclusive"));
    }
    if !config.member.v2_prefix.is_empty() {
        found.warn(
            "experimental-enable-v2v3 applies only when migrating from the Go etcd, to find the \
             existing v2 keys; etcd in Rust always stores v2 keys under the prefix /_etcd/v2/",
        );
    }
    found.warnings.extend(auth::cost(Auth::BCRYPT_COST.get(stack)).1);
    tracing(stack, config, found);
    explicit_values(stack, found);
}

/// A member that discovery may turn into a proxy can still need it.
fn unused_client_certificate(config: &Config, found: &mut Diagnostics) {
    let may_fall_back = config.proxying.falls_back && config.cluster.discovery != Discovery::Static;
    let may_be_proxy = config.proxying.mode != ProxyMode::Off || may_fall_back;
    if config.client_tls.client_cert_file.is_some() && !may_be_proxy {
        found.warn("client-cert-file changes nothing on a member: only a proxy dials client ports");
    }
}

/// As in etcd, the tracing settings are validated only if tracing is enabled.
fn tracing(stack: &Stack, config: &Config, found: &mut Diagnostics) {
    let key = Tracing::SAMPLING_RATE;
    let tracing = &config.tracing;
    let rate = key.get(stack);
    if tracing.enabled && rate != i64::from(tracing.sampling_rate) {
        let name = key.spelling(stack);
        let origin = stack.describe(key.name);
        found.error(format!("{name} ({origin}) is {rate}; it must be between 0 and 1000000"));
    }
    if !tracing.enabled && (*tracing != Tracing::default() || rate != 0) {
        found.warn(
            "the distributed tracing settings change nothing without --enable-distributed-tracing",
        );
    }
}

/// Warns of settings that have no effect, and of values with characters that were hardly meant.
fn explicit_values(stack: &Stack, found: &mut Diagnostics) {
    for (setting, entry) in settings::effective(stack) {
        let Entry { spelling, origin, .. } = &entry;
        if let Some(reason) = setting.no_effect.filter(|_| !settings::is_default(&entry)) {
            let is_listed_gate = setting.is_gate() && spelling == General::FEATURE_GATES.name;
            let name = if is_listed_gate { setting.name } else { spelling };
            found.warn(format!("{name} ({origin}) changes nothing: {reason}"));
        }
        let value = settings::display(&entry);
        let character = invisible::find(&value).or_else(|| invisible::punctuation(&value));
        if let Some(character) = character.filter(|_| origin.layer != Layer::Derived) {
            found.warn(format!("the value of {spelling} ({origin}) contains {character}"));
        }
    }
}

/// An error for each setting that one layer sets under two of its names.
pub(super) fn alias_conflicts(entries: &[Entry]) -> Vec<String> {
    let is_alias = |entry: &Entry| {
        settings::named(entry.key)
            .is_some_and(|setting| setting.aliases.contains(&&*entry.spelling))
    };
    let conflict = |(position, old): (usize, &Entry)| {
        let (_, new) = entries.iter().enumerate().find(|(at, new)| {
            let is_other_name = new.key == old.key && new.spelling != old.spelling;
            is_other_name
                && new.origin.layer == old.origin.layer
                && (!is_alias(new) || *at > position)
        })?;
        let old_name = &old.spelling;
        let new_name = &new.spelling;
        let key = old.key;
        let old_value = settings::display(old);
        let new_value = settings::display(new);
        Some(if settings::named(key)?.is_gate() {
            format!(
                "cannot specify both flags: --{old_name}={old_value} and \
                 --feature-gates={key}={new_value} at the same time, please just use \
                 --feature-gates={key}={new_value}"
            )
        } else if key == Member::WARNING_UNARY_REQUEST_DURATION.name {
            format!("both --{old_name} and --{new_name} flags are set. Use only --{new_name}")
        } else {
            format!(
                "cannot set --{old_name} and --{new_name} at the same time, please use \
                 --{new_name} only"
            )
        })
    };
    entries.iter().enumerate().filter(|(_, entry)| is_alias(entry)).filter_map(conflict).collect()
}

fn logs(stack: &Stack, config: &Config, found: &mut Diagnostics) {
    match config.log.logger.as_str() {
        "zap" | "capnslog" => {}
        other => found.error(format!("unknown logger option {other:?}")),
    }
    let outputs = &config.log.outputs;
    let has = |name: &str| outputs.iter().any(|output| output == name);
    if outputs.len() > 1 && has("default") {
        found.error("multi logoutput for \"default\" is not supported yet");
    }
    if outputs.len() > 1 && has("systemd/journal") {
        let quoted: Vec<String> = outputs.iter().map(|output| format!("{output:?}")).collect();
        found.error(format!(
            "running with systemd/journal but other '--log-outputs' values ([{}]) are configured \
             with 'default'; override 'default' value with something else",
            quoted.join(" ")
        ));
    }
    if config.log.enable_rotation {
        rotation(config, found);
    }
    found.warnings.extend(unknown_rotation_keys(stack));
    found.is_level_unknown = LogLevel::parse(&Log::LEVEL.get(stack)).is_err();
}

/// A warning for each unknown key in the settings of log rotation, if that is on.
pub(super) fn unknown_rotation_keys(stack: &Stack) -> Vec<String> {
    if !Log::ENABLE_ROTATION.get(stack) {
        return Vec::new();
    }
    let keys = log_outputs::rotation(Log::ROTATION.get(stack)).1.into_iter();
    keys.map(|key| format!("log-rotation-config-json: unknown key {key} is ignored")).collect()
}

fn encryption(config: &Config, found: &mut Diagnostics) {
    let Encryption { key, old_keys, kms_timeout } = &config.encryption;
    let has_service = key.iter().chain(old_keys).any(|key| matches!(key, KeySource::Kms(_)));
    if !has_service && *kms_timeout != Encryption::default().kms_timeout {
        found.warn("--encryption-kms-timeout changes nothing: no key is of the form kms:SOCKET");
    }
    if key.is_none() && !old_keys.is_empty() {
        found.warn(
            "--encryption-old-keys is set without --encryption-key, so the data will be in plaintext",
        );
    }
}

fn audit(config: &Config, found: &mut Diagnostics) {
    let audit = &config.audit;
    if audit.output.is_none() && *audit != Audit::default() {
        found.error(
            "the audit log settings need --audit-log-output; without it nothing is recorded",
        );
    }
    let is_stdout = |output: &String| matches!(output.as_str(), "stdout" | "/dev/stdout");
    if audit.output == Some(AuditOutput::Stdout) && config.log.outputs.iter().any(is_stdout) {
        found.error(
            "stdout is among --log-outputs; reserve stdout for the audit log, and log to stderr",
        );
    }
    let Some(file) = audit.file() else {
        if audit.output.is_some()
            && audit.rotation_config_json != Audit::default().rotation_config_json
        {
            found
                .warn("--audit-log-rotation-config-json changes nothing: the output is not a file");
        }
        return;
    };
    if config.log.outputs.iter().any(|output| file == std::path::Path::new(output)) {
        found.error("--audit-log-output is among --log-outputs; give the audit log its own file");
    }
    if let Err(error) = serde_json::from_str::<Rotation>(&audit.rotation_config_json) {
        found.error(format!("invalid --audit-log-rotation-config-json: {error}"));
    }
}

/// The schema of `--log-rotation-config-json`, deserialized here only to validate it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rotation {
    #[serde(default, rename = "maxsize")]
    _size: u64,
    #[serde(default, rename = "maxage")]
    _age: u64,
    #[serde(default, rename = "maxbackups")]
    _backups: usize,
    #[serde(default, rename = "localtime")]
    _local_time: bool,
    #[serde(default, rename = "compress")]
    _compress: bool,
}

fn rotation(config: &Config, found: &mut Diagnostics) {
    let files = config.log.outputs.iter().filter(|output| {
        !matches!(output.as_str(), "default" | "stderr" | "stdout" | "systemd/journal")
    });
    if files.count() != 1 {
        found.error(
            "--log-outputs requires a single file path when --log-rotate-config-json is defined",
        );
    }
    let text = &config.log.rotation_config_json;
    match serde_json::from_str::<Rotation>(text) {
        Ok(_) if !text.trim_start().starts_with('{') => {
            found.error(
                "invalid log rotation config: expected a JSON object with fields such as maxsize",
            );
        }
        Err(error) if error.is_data() => {
            found.error(format!("invalid log rotation config: {error}"))
        }
        Err(error) if error.is_eof() => {
            found.error("improperly formatted log rotation config: unexpected end of JSON input");
        }
        Err(error) => found.error(format!("improperly formatted log rotation config: {error}")),
        Ok(_) => {}
    }
}

/// At most one bootstrap method may be configured.
fn discovery(stack: &Stack, found: &mut Diagnostics) {
    let endpoints = DiscoveryFlags::ENDPOINTS.get(stack);
    let methods = [
        Cluster::is_explicit(stack) && !Cluster::INITIAL_CLUSTER.get(stack).is_empty(),
        !DiscoveryFlags::URL.get(stack).is_empty(),
        !DiscoveryFlags::DOMAIN.get(stack).is_empty(),
        !endpoints.is_empty(),
    ];
    if methods.into_iter().filter(|is_set| *is_set).count() > 1 {
        found.error(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery\", \"discovery-endpoints\" or \"discovery-srv\"",
        );
    }
    if DiscoveryFlags::TOKEN.get(stack).is_empty() != endpoints.is_empty() {
        found.error("both --discovery-token and --discovery-endpoints must be set");
    }
    if endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        found.error("--discovery-endpoints must not contain empty endpoints");
    }
}

/// Warns of a malformed `--initial-cluster` that was tolerated because the member has data.
fn unused_initial_cluster(config: &Config, found: &mut Diagnostics) {
    if found.errors.is_empty()
        && let Err(error) = super::initial_members(&config.cluster.initial_cluster)
    {
        found.warn(format!(
            "--initial-cluster is not a list of NAME=URL; the flag is ignored now, but startup \
             would fail if the data directory were empty ({error})"
        ));
    }
}

fn timers(config: &Config, found: &mut Diagnostics) {
    let heartbeat = config.member.heartbeat_interval.as_millis();
    let election = config.member.election_timeout.as_millis();
    for (name, time) in [("heartbeat-interval", heartbeat), ("election-timeout", election)] {
        if time == 0 {
            found.error(format!("--{name} must be >0 (set to 0ms)"));
        }
    }
    if heartbeat == 0 || election == 0 {
        return;
    }
    if heartbeat.saturating_mul(5) > election {
        found.error(format!(
            "--election-timeout[{election}ms] should be at least as 5 times as \
             --heartbeat-interval[{heartbeat}ms]"
        ));
    }
    if election > 50_000 {
        found.error(format!(
            "--election-timeout[{election}ms] is too long, and should be set less than 50000ms"
        ));
    }
}

/// As in etcd, listen URLs require advertise URLs only if a flag or variable sets them, not the
/// file.
fn advertised(stack: &Stack, config: &Config, found: &mut Diagnostics) {
    if config.proxying.mode != ProxyMode::Off {
        return;
    }
    let layer = Member::LISTEN_CLIENT_URLS.layer(stack);
    if matches!(layer, Some(Layer::Flag | Layer::Environment))
        && !Member::ADVERTISE_CLIENT_URLS.is_set(stack)
    {
        found.unadvertised = Some(found.errors.len());
        found.error(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        );
    }
}

fn leases(stack: &Stack, config: &Config, found: &mut Diagnostics) {
    if config.features.lease_checkpoint || !config.features.lease_checkpoint_persist {
        return;
    }
    let spelling = Features::LEASE_CHECKPOINT_PERSIST.spelling(stack);
    found.error(if spelling.starts_with("experimental") {
        "setting experimental-enable-lease-checkpoint-persist requires \
         experimental-enable-lease-checkpoint"
    } else {
        "enabling feature gate LeaseCheckpointPersist requires enabling feature gate \
         LeaseCheckpoint"
    });
}

fn tls(config: &Config, found: &mut Diagnostics) {
    let limits = &config.tls;
    if limits.max.is_some_and(|max| limits.min > max) {
        found.error("min version (TLS1.3) is greater than max version (TLS1.2)");
    }
    for side in [&config.client_tls, &config.peer_tls] {
        if !side.allowed_cn.is_empty() && !side.allowed_hostname.is_empty() {
            found.error(format!(
                "AllowedCN and AllowedHostname are mutually exclusive (cn={:?}, hostname={:?})",
                side.allowed_cn.join(","),
                side.allowed_hostname.join(",")
            ));
        }
    }
}

/// As in etcd, cipher suites are validated even if no listener uses TLS.
fn suites(stack: &Stack, config: &Config, found: &mut Diagnostics) {
    let names = TlsFlags::CIPHER_SUITES.get(stack);
    if config.tls.min == TlsVersion::V13 && !names.is_empty() {
        found.error("cipher suites cannot be configured when only TLS1.3 is enabled");
        return;
    }
    let (retired, rest): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| cipher_suites::is_retired(name));
    for name in rest.iter().filter(|name| cipher_suites::supported(name).is_none()) {
        let near = nearest(name, cipher_suites::SUPPORTED.into_iter());
        let hint = near.map(|near| format!("; did you mean {near}?")).unwrap_or_default();
        found.error(format!("unexpected TLS cipher suite {name:?}{hint}"));
    }
    match (retired.is_empty(), rest.is_empty()) {
        (true, _) => {}
        (false, true) => found.error(format!(
            "none of the cipher suites {} is available here: all use CBC, RC4, 3DES or static RSA; \
             name at least one ECDHE suite with GCM or CHACHA20",
            retired.join(",")
        )),
        (false, false) => {
            found.warn(format!("cipher suites not available here, left out: {}", retired.join(",")))
        }
    }
}

fn limits(config: &Config, found: &mut Diagnostics) {
    const REQUEST: usize = 10 << 20;
    const QUOTA: i64 = 8 << 30;
    let request = config.member.max_request_bytes;
    if request > REQUEST {
        found.warn(format!(
            "exceeded recommended request limit: max-request-bytes is {request}, recommended is \
             at most {REQUEST}"
        ));
    }
    let quota = config.member.quota_backend_bytes;
    if quota > QUOTA {
        found.warn(format!(
            "quota-backend-bytes is {quota}, more than the recommended maximum {QUOTA}"
        ));
    }
    if config.features.unsafe_no_fsync {
        found.warn("unsafe-no-fsync is set: a power failure loses acknowledged writes");
    }
}
