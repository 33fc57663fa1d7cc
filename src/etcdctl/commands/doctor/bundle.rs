//! What a bug report needs, as JSON. Only what is listed here goes in, so that no key, value,
//! password or token does.

use serde_json::{Value, json};

use super::members::version;
use super::report::Report;
use super::service::LocalService;
use super::survey::{Probe, Survey};
use etcd_base::telemetry::metrics::Sample;
use etcd_base::types::clock::{rfc3339, unix_time};
use etcd_base::types::version::{OURS, commit};
use etcd_config::Provenance;

/// A series with any other label is left out: it may name a prefix of keys, or a user.
const LABELS: &str = "From Local Remote To action cluster_version code commit file grpc_code \
    grpc_method grpc_service grpc_type group issuer kind le listener quantile reason result \
    server_go_version server_id server_version setting success type value version";

/// The settings whose values are shown, beside the switches.
const SETTINGS: &str = "advertise-client-urls auto-compaction-mode auto-compaction-retention \
    cert-file data-dir election-timeout emulated-version feature-gates heartbeat-interval \
    initial-advertise-peer-urls initial-cluster initial-cluster-state listen-client-urls \
    listen-metrics-urls listen-peer-urls log-level max-concurrent-streams max-request-bytes \
    max-txn-ops name peer-cert-file peer-trusted-ca-file quota-backend-bytes snapshot-count \
    trusted-ca-file wal-dir";

fn lists(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

pub(super) fn contents(
    report: &Report,
    survey: &Survey,
    service: Option<&LocalService>,
    log: Option<&str>,
) -> String {
    let findings = report.findings().map(|finding| {
        json!({"id": finding.id, "severity": finding.severity.name(), "summary": finding.summary})
    });
    let members = survey.members.iter().map(|member| {
        json!({"id": format!("{:x}", member.id), "name": member.name, "learner": member.is_learner,
            "peer_urls": member.peer_ur_ls, "client_urls": member.client_ur_ls})
    });
    let settings = service.and_then(|service| service.loaded.as_ref()).map(|loaded| {
        let chosen = loaded.provenance.iter().filter(|setting| setting.layer().is_some());
        chosen.map(setting).collect::<Vec<_>>()
    });
    let system = rustix::system::uname();
    let servers = survey.seen().into_iter().map(|seen| server(&seen.name, seen.probe));
    let bundle = json!({
        "time": rfc3339(unix_time().as_secs().cast_signed()),
        "etcdctl": {"version": OURS, "commit": commit()},
        "system": {"kernel": system.release().to_string_lossy(), "machine": system.machine().to_string_lossy()},
        "summary": report.headline,
        "findings": findings.collect::<Vec<_>>(),
        "members": members.collect::<Vec<_>>(),
        "servers": servers.collect::<Vec<_>>(),
        "settings": settings,
        "log": log.map(|log| log.lines().filter_map(log_line).collect::<Vec<_>>()),
    });
    format!("{bundle:#}\n")
}

fn setting(Provenance { name, value, origin, .. }: &Provenance) -> Value {
    let is_shown = lists(SETTINGS, name) || lists("true false", value);
    json!({"name": name, "value": is_shown.then_some(value), "from": origin})
}

fn server(name: &str, probe: &Probe) -> Value {
    let status = probe.status.as_ref().map(|status| {
        json!({"leader": format!("{:x}", status.leader), "term": status.raft_term,
            "committed": status.raft_index, "applied": status.raft_applied_index,
            "revision": probe.revision(), "size": status.db_size, "size_in_use": status.db_size_in_use,
            "errors": status.errors})
    });
    let hash = probe.hashes.taken.first();
    json!({"name": name, "version": version(probe), "status": status,
        "hash": hash.map(|hash| json!({"hash": hash.value, "compacted": hash.compacted})),
        "metrics": probe.metrics.0.iter().filter_map(series).collect::<Vec<_>>()})
}

fn series(Sample { name, labels, value }: &Sample) -> Option<String> {
    let labels = labels
        .iter()
        .map(|(label, text)| lists(LABELS, label).then(|| format!("{label}={text:?}")));
    let labels = labels.collect::<Option<Vec<_>>>()?;
    // The Go etcd has a series for every code of every method.
    (*value != 0.0 || !name.starts_with("grpc_"))
        .then(|| format!("{name}{{{}}} {value}", labels.join(",")))
}

/// The time, level, source and first words of a line. Its other fields may hold keys.
fn log_line(line: &str) -> Option<String> {
    let line: Value = serde_json::from_str(line).ok()?;
    let text = |field: &str| line.get(field).and_then(Value::as_str).unwrap_or_default();
    let is_prose = |character: char| character.is_ascii_alphabetic() || " ,;-'".contains(character);
    let message = text("msg").split(|character| !is_prose(character)).next()?;
    Some(format!("{} {} {} {message}", text("ts"), text("level"), text("caller")))
}
