//! The report as JSON.

use std::fmt::Write as _;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::probe::State;
use super::summary::{Entry, List, MemberRow, Order, Rates, Summary};
use etcd_base::types::go_formats::escape;
use etcd_proto::load::SlowWatcher;

/// One line, with at most `limit` entries in each list. Keys are in base64, as in all JSON output.
pub(super) fn render(summary: &Summary, limit: usize) -> String {
    let list = |list: &List, names: &dyn Fn(&Entry) -> Value| -> Value {
        let entries = list.busiest(Order::Load, limit);
        entries.into_iter().map(|entry| with_rates(names(entry), entry.rates)).collect()
    };
    let key = |entry: &Entry| {
        let key = STANDARD.encode(&entry.name);
        let text = escape(&entry.name);
        json!({ "key": key, "text": text, "truncated": entry.is_truncated })
    };
    let client = |entry: &Entry| {
        let address = String::from_utf8_lossy(&entry.name);
        json!({ "user": entry.user, "certificate": entry.certificate, "address": address })
    };
    let method = |entry: &Entry| json!({ "method": String::from_utf8_lossy(&entry.name) });
    let members: Value = summary.members.iter().map(member).collect();
    let slowest: Value = summary.slowest.iter().take(limit).map(watcher).collect();
    let report = json!({
        "members": members,
        "total": with_rates(json!({}), summary.total),
        "clients": list(&summary.clients, &client),
        "methods": list(&summary.methods, &method),
        "prefixes": list(&summary.prefixes, &key),
        "keys": list(&summary.keys, &key),
        "watchers": { "count": summary.watchers, "slow": summary.slow_watchers, "slowest": slowest },
        "leases": {
            "count": summary.leases.count,
            "granted_per_second": rounded(summary.leases.granted),
            "renewed_per_second": rounded(summary.leases.renewed),
            "expired_per_second": rounded(summary.leases.expired),
        },
    });
    in_ascii(&report.to_string()) + "\n"
}

fn member(member: &MemberRow) -> Value {
    let (state, error) = match &member.state {
        State::Connecting => ("connecting", None),
        State::Reporting(_) => ("reporting", None),
        State::Unsupported => ("unsupported", None),
        State::Denied(reason) => ("denied", Some(reason)),
        State::Unresponsive => ("unresponsive", None),
        State::Down(reason) => ("down", Some(reason)),
    };
    let report = member.report();
    let value = json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "endpoint": member.url,
        "state": state,
        "error": error,
        "role": member.role(),
        "lag": member.position.map(|_| member.lag),
        "sync_us": report.map(|report| report.sync_us).filter(|sync_us| *sync_us > 0),
        "watchers": report.map(|report| report.watchers),
    });
    match report {
        Some(report) => with_rates(value, Rates::of(report, report.total.as_ref())),
        None => value,
    }
}

fn watcher((member, watcher): &(String, SlowWatcher)) -> Value {
    let client = watcher.client.clone().unwrap_or_default();
    json!({
        "member": member,
        "user": client.user,
        "certificate": client.certificate,
        "address": client.address,
        "key": STANDARD.encode(&watcher.key),
        "range_end": STANDARD.encode(&watcher.range_end),
        "revisions_behind": watcher.revisions_behind,
    })
}

fn with_rates(mut object: Value, rates: Rates) -> Value {
    object["requests_per_second"] = rounded(rates.requests);
    object["received_bytes_per_second"] = rounded(rates.received);
    object["sent_bytes_per_second"] = rounded(rates.sent);
    object["limited_per_second"] = rounded(rates.limited);
    object
}

fn rounded(rate: f64) -> Value {
    ((rate * 100.0).round() / 100.0).into()
}

/// JSON itself lets DEL, the C1 controls and bidirectional overrides through.
fn in_ascii(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ ..0x7f) => text.push(byte.into()),
            // Writing to a string cannot fail.
            _ => _ = write!(text, "\\u{unit:04x}"),
        }
    }
    text
}
