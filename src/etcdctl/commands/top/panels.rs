//! What the screen and the printed report say. Everything that a server sent is escaped here.

use super::advice::cap_busiest;
use super::probe::State;
use super::summary::{Entry, List, MemberRow, Order, Rates, Summary};
use super::table::{GAP, Kind, Table, Tone};
use etcd_base::types::byte_size::byte_size;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::go_formats::escape;
use etcd_base::types::range::prefix_end;
use etcd_proto::load::SlowWatcher;

/// Longer printed lines have their names shortened.
const PRINTED_WIDTH: usize = 160;
/// Narrower panels have only the main columns.
const MEDIUM_WIDTH: usize = 58;
/// Wider panels have all columns.
const FULL_WIDTH: usize = 100;
const BAR_WIDTH: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Panel {
    Members,
    Clients,
    Methods,
    Prefixes,
    Keys,
    Watchers,
}

/// How much a panel shows.
#[derive(Clone, Copy)]
pub(super) struct Detail {
    pub(super) width: usize,
    pub(super) limit: usize,
    /// `None` in print, which is ordered by load and has no bars or marks.
    pub(super) order: Option<Order>,
}

impl Panel {
    pub(super) const ALL: [Self; 6] =
        [Self::Members, Self::Clients, Self::Methods, Self::Prefixes, Self::Keys, Self::Watchers];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Members => "Members",
            Self::Clients => "Clients",
            Self::Methods => "Methods",
            Self::Prefixes => "Prefixes",
            Self::Keys => "Keys",
            Self::Watchers => "Watchers",
        }
    }

    pub(super) fn table(self, summary: &Summary, detail: Detail) -> Table {
        match self {
            Self::Members => members(&summary.members, detail),
            Self::Clients => clients(summary, detail),
            Self::Methods => named(summary, &summary.methods, "METHOD", detail),
            Self::Prefixes => named(summary, &summary.prefixes, "PREFIX", detail),
            Self::Keys => named(summary, &summary.keys, "HOT KEY", detail),
            Self::Watchers => watchers(summary, detail),
        }
    }
}

/// The whole report as plain text, with at most `limit` rows in each list.
pub(super) fn print(summary: &Summary, limit: usize) -> String {
    let members = membership(summary);
    let traffic = totals(summary);
    let mut text = format!("{members}   {traffic}\n{}\n", watchers_and_leases(summary));
    for panel in Panel::ALL {
        let table = panel.table(summary, Detail { width: PRINTED_WIDTH, limit, order: None });
        if table.tones.is_empty() {
            continue;
        }
        text.push('\n');
        for line in table.lines(usize::MAX, 0, PRINTED_WIDTH) {
            let cells: Vec<String> = line.into_iter().map(|(_, cell)| cell).collect();
            text += cells.join(" ".repeat(GAP).as_str()).trim_end();
            text.push('\n');
        }
    }
    let (sentence, command) = cap_busiest(summary, Order::Load);
    if !sentence.is_empty() {
        text += format!("\n{sentence} {command}").trim_end();
        text.push('\n');
    }
    text
}

pub(super) fn membership(summary: &Summary) -> String {
    format!("{} of {} members", summary.reporting(), summary.members.len())
}

pub(super) fn totals(summary: &Summary) -> String {
    let Rates { requests, received, sent, .. } = summary.total;
    format!("{} req/s   in {}/s   out {}/s", count(requests), size(received), size(sent))
}

pub(super) fn watchers_and_leases(summary: &Summary) -> String {
    let watchers = summary.watchers;
    let slow = summary.slow_watchers;
    let leases = &summary.leases;
    let [granted, renewed, expired] = [leases.granted, leases.renewed, leases.expired].map(count);
    format!(
        "watchers {watchers} ({slow} slow)   \
         leases {} (granted {granted}/s, renewed {renewed}/s, expired {expired}/s)",
        leases.count
    )
}

fn members(all: &[MemberRow], detail: Detail) -> Table {
    let described: Vec<_> = all.iter().map(describe).collect();
    let mut table = Table::new(described.iter().map(|(tone, ..)| *tone).collect());
    table.column(Kind::Text, "MEMBER", &|row| escape(all[row].label().as_bytes()));
    table.column(Kind::Text, "STATE", &|row| format!("{:11}", described[row].1));
    table.column(Kind::Number, "LAG", &|row| {
        or_dash(all[row].position.map(|_| all[row].lag.to_string()))
    });
    table.column(Kind::Number, "SYNC", &|row| {
        let sync_us = all[row].report().map(|report| report.sync_us);
        or_dash(sync_us.filter(|sync_us| *sync_us > 0).map(latency))
    });
    table.column(Kind::Number, "REQ/s", &|row| {
        let rates = all[row].report().map(|report| Rates::of(report, report.total.as_ref()));
        or_dash(rates.map(|rates| count(rates.requests)))
    });
    if detail.width >= FULL_WIDTH {
        table.column(Kind::Number, "WATCHERS", &|row| {
            or_dash(all[row].report().map(|report| report.watchers.to_string()))
        });
    }
    if detail.width >= MEDIUM_WIDTH {
        table.column(Kind::Text, "ENDPOINT", &|row| escape(described[row].2.as_bytes()));
    }
    table
}

/// A member's tone, its state in a word, and its URL or what is wrong.
fn describe(member: &MemberRow) -> (Tone, &'static str, &str) {
    let role = member.role().unwrap_or_default();
    let url = member.url.as_str();
    match &member.state {
        State::Connecting => (Tone::Faint, "connecting", url),
        State::Reporting(_) => match member.position.unwrap_or_default().leader {
            0 => (Tone::Warning, role, url),
            leader if leader == member.id => (Tone::Good, role, url),
            _ => (Tone::Normal, role, url),
        },
        State::Unsupported => (Tone::Warning, role, "Go etcd: no data"),
        State::Denied(reason) if EtcdError::RoleDenied.is_in(reason) => {
            (Tone::Bad, "denied", "top needs another certificate")
        }
        State::Denied(_) => (Tone::Bad, "denied", "top needs the root role"),
        State::Unresponsive => (Tone::Bad, "no response", url),
        State::Down(reason) => (Tone::Bad, "down", reason.as_str()),
    }
}

fn clients(summary: &Summary, detail: Detail) -> Table {
    let entries = summary.clients.busiest(detail.order.unwrap_or(Order::Load), detail.limit);
    let mut table = Table::new(tones(&entries));
    let mut first = Some("CLIENT ");
    let mut title = |name: &str| format!("{}{name}", first.take().unwrap_or_default());
    if entries.iter().any(|entry| !entry.user.is_empty()) {
        table.column(Kind::Text, &title("USER"), &|row| text(&entries[row].user));
    }
    if entries.iter().any(|entry| !entry.certificate.is_empty()) {
        table.column(Kind::Text, &title("CERTIFICATE"), &|row| text(&entries[row].certificate));
    }
    table.column(Kind::Text, &title("ADDRESS"), &|row| name(entries[row]));
    add_traffic(&mut table, summary, &entries, detail);
    table
}

fn named(summary: &Summary, list: &List, title: &str, detail: Detail) -> Table {
    let entries = list.busiest(detail.order.unwrap_or(Order::Load), detail.limit);
    let mut table = Table::new(tones(&entries));
    table.column(Kind::Text, title, &|row| name(entries[row]));
    add_traffic(&mut table, summary, &entries, detail);
    table
}

fn tones(entries: &[&Entry]) -> Vec<Tone> {
    let is_limited = entries.iter().map(|entry| entry.rates.limited > 0.0);
    is_limited.map(|is_limited| if is_limited { Tone::Warning } else { Tone::Normal }).collect()
}

fn add_traffic(table: &mut Table, summary: &Summary, entries: &[&Entry], detail: Detail) {
    let marked = |title: &str, order| {
        if detail.order == Some(order) { format!("▼{title}") } else { title.to_owned() }
    };
    let rates = |row: usize| entries[row].rates;
    table
        .column(Kind::Number, &marked("REQ/s", Order::Requests), &|row| count(rates(row).requests));
    if detail.width < MEDIUM_WIDTH {
        table.column(Kind::Number, &marked("BYTES/s", Order::Bytes), &|row| {
            size(rates(row).bytes())
        });
        return;
    }
    table.column(Kind::Number, &marked("IN/s", Order::Bytes), &|row| size(rates(row).received));
    table.column(Kind::Number, &marked("OUT/s", Order::Bytes), &|row| size(rates(row).sent));
    if summary.total.limited > 0.0 {
        table.column(Kind::Number, "LIMITED/s", &|row| count(rates(row).limited));
    }
    let share = |row: usize| summary.share(entries[row], Order::Load);
    table.column(Kind::Number, &marked("LOAD", Order::Load), &|row| {
        format!("{:.0}%", share(row) * 100.0)
    });
    if detail.width >= FULL_WIDTH && detail.order.is_some() {
        table.column(Kind::Bar, &" ".repeat(BAR_WIDTH), &|row| bar(share(row)));
    }
}

fn watchers(summary: &Summary, detail: Detail) -> Table {
    let all = &summary.slowest;
    let mut table = Table::new(vec![Tone::Warning; all.len().min(detail.limit)]);
    let client = |row: usize| all[row].1.client.clone().unwrap_or_default();
    table.column(Kind::Text, "SLOW WATCHER", &|row| {
        let client = client(row);
        let names = [client.user, client.certificate].into_iter().find(|name| !name.is_empty());
        text(&names.unwrap_or(client.address))
    });
    if detail.width >= FULL_WIDTH {
        table.column(Kind::Text, "ADDRESS", &|row| text(&client(row).address));
    }
    if detail.width >= MEDIUM_WIDTH {
        table.column(Kind::Text, "MEMBER", &|row| text(&all[row].0));
    }
    table.column(Kind::Text, "KEYS", &|row| watched(&all[row].1));
    table.column(Kind::Number, "REVISIONS BEHIND", &|row| all[row].1.revisions_behind.to_string());
    table
}

fn watched(watcher: &SlowWatcher) -> String {
    let key = &watcher.key;
    let end = &watcher.range_end;
    if end.is_empty() {
        escape(key)
    } else if prefix_end(key).as_ref() == Some(end) {
        format!("{}*", escape(key))
    } else {
        format!("[{}, {})", escape(key), escape(end))
    }
}

fn name(entry: &Entry) -> String {
    let more = if entry.is_truncated { "…" } else { "" };
    or_dash((!entry.name.is_empty()).then(|| escape(&entry.name) + more))
}

fn text(name: &str) -> String {
    or_dash((!name.is_empty()).then(|| escape(name.as_bytes())))
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

fn count(rate: f64) -> String {
    if rate > 0.0 && rate < 9.95 { format!("{rate:.1}") } else { format!("{rate:.0}") }
}

fn size(rate: f64) -> String {
    byte_size(rate.round() as u64)
}

fn latency(microseconds: u64) -> String {
    match microseconds {
        ..1_000 => format!("{microseconds} µs"),
        1_000..1_000_000 => format!("{} ms", count(microseconds as f64 / 1e3)),
        _ => format!("{} s", count(microseconds as f64 / 1e6)),
    }
}

fn bar(share: f64) -> String {
    "■".repeat((share * BAR_WIDTH as f64).round() as usize)
}
