//! Merges the members' reports into the rates of the whole cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::probe::{Position, State};
use etcd_proto::load::{ActivityResponse, NamedTraffic, SlowWatcher, Traffic};

/// So many bytes weigh as much as a request, as in the order of a member's lists.
pub(super) const BYTES_PER_REQUEST: f64 = 4096.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Load,
    Requests,
    Bytes,
}

/// Amounts a second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Rates {
    pub(super) requests: f64,
    pub(super) received: f64,
    pub(super) sent: f64,
    pub(super) limited: f64,
}

impl Rates {
    pub(super) fn of(report: &ActivityResponse, traffic: Option<&Traffic>) -> Self {
        traffic.map_or_else(Self::default, |traffic| Self {
            requests: per_second(report, traffic.requests),
            received: per_second(report, traffic.received_bytes),
            sent: per_second(report, traffic.sent_bytes),
            limited: per_second(report, traffic.limited),
        })
    }

    pub(super) fn add(&mut self, other: Self) {
        self.requests += other.requests;
        self.received += other.received;
        self.sent += other.sent;
        self.limited += other.limited;
    }

    pub(super) fn bytes(self) -> f64 {
        self.received + self.sent
    }

    pub(super) fn weight(self, order: Order) -> f64 {
        match order {
            Order::Load => self.requests + self.bytes() / BYTES_PER_REQUEST,
            Order::Requests => self.requests,
            Order::Bytes => self.bytes(),
        }
    }
}

fn per_second(report: &ActivityResponse, count: u64) -> f64 {
    count as f64 * 1e6 / report.elapsed_us.max(1) as f64
}

/// The traffic of a client, a method, a prefix or a key.
#[derive(Clone, Debug, Default)]
pub(super) struct Entry {
    /// Of a client, the address.
    pub(super) name: Bytes,
    pub(super) is_truncated: bool,
    pub(super) user: String,
    pub(super) certificate: String,
    pub(super) rates: Rates,
}

/// Entries by name, user and certificate.
#[derive(Default)]
pub(super) struct List(BTreeMap<(Bytes, String, String), Entry>);

impl List {
    fn add(&mut self, entry: Entry) {
        let key = (entry.name.clone(), entry.user.clone(), entry.certificate.clone());
        let rates = entry.rates;
        let sum = self.0.entry(key).or_insert(Entry { rates: Rates::default(), ..entry });
        sum.rates.add(rates);
    }

    fn add_named(&mut self, report: &ActivityResponse, all: &[NamedTraffic]) {
        for one in all {
            let name = one.name.clone();
            let rates = Rates::of(report, one.traffic.as_ref());
            self.add(Entry { name, is_truncated: one.truncated, rates, ..Entry::default() });
        }
    }

    /// Ties are in the order of their names.
    pub(super) fn busiest(&self, order: Order, limit: usize) -> Vec<&Entry> {
        let mut entries: Vec<&Entry> = self.0.values().collect();
        entries.sort_by(|a, b| b.rates.weight(order).total_cmp(&a.rates.weight(order)));
        entries.truncate(limit);
        entries
    }
}

#[derive(Default)]
pub(super) struct MemberRow {
    /// Zero for an endpoint that has never responded.
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) url: String,
    pub(super) state: State,
    /// `None` unless the member responds.
    pub(super) position: Option<Position>,
    /// Committed entries that the member has not applied.
    pub(super) lag: u64,
}

impl MemberRow {
    pub(super) fn label(&self) -> String {
        let known = [&self.name, &self.url].into_iter().find(|text| !text.is_empty());
        known.cloned().unwrap_or_else(|| format!("{:x}", self.id))
    }

    pub(super) fn report(&self) -> Option<&ActivityResponse> {
        match &self.state {
            State::Reporting(report) => Some(report),
            _ => None,
        }
    }

    pub(super) fn role(&self) -> Option<&'static str> {
        self.position.map(|position| match position.leader {
            0 => "no leader",
            leader if leader == position.member => "leader",
            _ if position.is_learner => "learner",
            _ => "follower",
        })
    }
}

#[derive(Default)]
pub(super) struct Leases {
    pub(super) count: u64,
    // The others are rates.
    pub(super) granted: f64,
    pub(super) renewed: f64,
    pub(super) expired: f64,
}

#[derive(Default)]
pub(super) struct Summary {
    pub(super) members: Vec<MemberRow>,
    pub(super) total: Rates,
    pub(super) clients: List,
    pub(super) methods: List,
    pub(super) prefixes: List,
    pub(super) keys: List,
    pub(super) watchers: u64,
    pub(super) slow_watchers: u64,
    /// Each with the name of its member; the slowest first.
    pub(super) slowest: Vec<(String, SlowWatcher)>,
    pub(super) leases: Leases,
}

impl Summary {
    pub(super) fn merge(mut members: Vec<MemberRow>) -> Self {
        members.sort_by_key(MemberRow::label);
        let mut summary = Self::default();
        let reports = || members.iter().filter_map(MemberRow::report);
        reports().for_each(|report| summary.add(report));
        summary.slowest.sort_by_key(|(_, watcher)| Reverse(watcher.revisions_behind));
        // Every member has all leases.
        let newest = reports().max_by_key(|report| report.applied_index);
        summary.leases.count = newest.map_or(0, |report| report.leases);
        Self { members, ..summary }
    }

    fn add(&mut self, report: &ActivityResponse) {
        self.total.add(Rates::of(report, report.total.as_ref()));
        for one in &report.clients {
            let client = one.client.clone().unwrap_or_default();
            self.clients.add(Entry {
                name: client.address.into(),
                user: client.user,
                certificate: client.certificate,
                rates: Rates::of(report, one.traffic.as_ref()),
                ..Entry::default()
            });
        }
        self.methods.add_named(report, &report.methods);
        self.prefixes.add_named(report, &report.prefixes);
        self.keys.add_named(report, &report.keys);
        self.watchers = self.watchers.saturating_add(report.watchers);
        self.slow_watchers = self.slow_watchers.saturating_add(report.slow_watchers);
        self.slowest.extend(report.slowest.iter().map(|one| (report.name.clone(), one.clone())));
        self.leases.granted += per_second(report, report.leases_granted);
        self.leases.renewed += per_second(report, report.leases_renewed);
        self.leases.expired += per_second(report, report.leases_expired);
    }

    /// The number of members whose traffic is counted.
    pub(super) fn reporting(&self) -> usize {
        self.members.iter().filter_map(MemberRow::report).count()
    }

    pub(super) fn is_connecting(&self) -> bool {
        self.members.iter().any(|member| matches!(member.state, State::Connecting))
    }

    /// The part of all traffic, from 0 to 1.
    pub(super) fn share(&self, entry: &Entry, order: Order) -> f64 {
        let total = self.total.weight(order);
        if total > 0.0 { (entry.rates.weight(order) / total).min(1.0) } else { 0.0 }
    }
}
