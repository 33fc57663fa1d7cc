//! The command that caps the busiest client.

use super::summary::{BYTES_PER_REQUEST, MemberRow, Order, Rates, Summary};
use etcd_base::types::shell::shell_word;
use etcd_proto::load::{ActivityResponse, Client};

/// A sentence, and the command that it introduces; either may be empty.
pub(super) fn cap_busiest(summary: &Summary, order: Order) -> (&'static str, String) {
    let clients = summary.clients.busiest(order, 1);
    let Some(client) = clients.first() else { return ("", String::new()) };
    let (kind, name) = match (client.user.as_str(), client.certificate.as_str()) {
        ("root", _) => {
            let text = "The busiest client is root, which is exempt from `etcdctl limit set`.";
            return (text, String::new());
        }
        ("", "") => {
            let text = "The busiest client has no user or certificate, so `etcdctl limit set` \
                cannot limit that client.";
            return (text, String::new());
        }
        ("", certificate) => ("certificate", certificate),
        (user, _) => ("user", user),
    };
    let is_capped = |other: &Client| {
        let own = if kind == "user" { &other.user } else { &other.certificate };
        own == name
    };
    let word = shell_word(name);
    let rate = half_rate(peak(summary, &is_capped), order);
    let command = if name.starts_with('-') {
        format!("etcdctl limit set {rate} -- {kind} {word}")
    } else {
        format!("etcdctl limit set {kind} {word} {rate}")
    };
    ("To cap the busiest client:", command)
}

/// The highest rates on any one member: each applies a limit by itself, to all addresses together.
fn peak(summary: &Summary, is_capped: &dyn Fn(&Client) -> bool) -> Rates {
    let on_member = |report: &ActivityResponse| {
        let mut sum = Rates::default();
        for one in report.clients.iter().filter(|one| one.client.as_ref().is_some_and(is_capped)) {
            sum.add(Rates::of(report, one.traffic.as_ref()));
        }
        sum
    };
    let sums = summary.members.iter().filter_map(MemberRow::report).map(on_member);
    sums.max_by(|a, b| a.weight(Order::Load).total_cmp(&b.weight(Order::Load))).unwrap_or_default()
}

/// The flag for half of what weighs more, requests or bytes.
fn half_rate(peak: Rates, order: Order) -> String {
    let by_bytes = match order {
        Order::Load => peak.bytes() / BYTES_PER_REQUEST > peak.requests,
        Order::Requests => false,
        Order::Bytes => true,
    };
    if !by_bytes {
        return format!("--requests {}", round(peak.requests / 2.0));
    }
    match round(peak.bytes() / 2e3) {
        kilobytes @ ..1000 => format!("--bytes {kilobytes}kB"),
        kilobytes => format!("--bytes {}MB", kilobytes / 1000),
    }
}

/// Rounds down to one significant digit, so that the command stays the same from frame to frame.
fn round(value: f64) -> u64 {
    let value = (value as u64).max(1);
    value - value % 10_u64.pow(value.ilog10())
}
