use std::rc::Rc;

use bytes::Bytes;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use serde_json::Value;

use super::advice::cap_busiest;
use super::panels::{self, Panel};
use super::probe::{Position, State};
use super::screen::{View, draw};
use super::summary::{MemberRow, Order, Summary};
use super::table::{shorten, width};
use etcd_proto::load::{
    ActivityResponse, Client, ClientTraffic, NamedTraffic, SlowWatcher, Traffic,
};

const HOSTILE: &str = "a\x1b]0;x\x07\r\n\x7f\u{9b}2J\u{202e}z";

fn traffic(requests: u64, sent_bytes: u64) -> Option<Traffic> {
    Some(Traffic { requests, sent_bytes, ..Traffic::default() })
}

fn client(user: &str, certificate: &str, requests: u64, sent_bytes: u64) -> ClientTraffic {
    let client =
        Client { user: user.into(), certificate: certificate.into(), address: "10.0.0.1".into() };
    ClientTraffic { client: Some(client), traffic: traffic(requests, sent_bytes) }
}

fn report(seconds: u64, clients: Vec<ClientTraffic>) -> ActivityResponse {
    ActivityResponse { elapsed_us: seconds * 1_000_000, clients, ..ActivityResponse::default() }
}

fn member(id: u64, report: ActivityResponse) -> MemberRow {
    MemberRow {
        id,
        name: report.name.clone(),
        position: Some(Position { member: id, leader: 1, ..Position::default() }),
        state: State::Reporting(Rc::new(report)),
        ..MemberRow::default()
    }
}

/// A summary that has `name` wherever a server's text can be.
fn summary_with(name: &str) -> Summary {
    let key = Bytes::from([name.as_bytes(), b"\xff"].concat());
    let named = NamedTraffic { name: key.clone(), traffic: traffic(5, 5), ..Default::default() };
    let busy = client(name, name, 5, 5);
    let watcher = SlowWatcher {
        client: busy.client.clone(),
        key: key.clone(),
        range_end: key,
        revisions_behind: 77,
    };
    let report = ActivityResponse {
        name: name.into(),
        total: traffic(5, 5),
        methods: vec![named.clone()],
        prefixes: vec![named.clone()],
        keys: vec![named],
        slowest: vec![watcher],
        ..report(1, vec![busy])
    };
    let down = MemberRow { state: State::Down(name.into()), ..MemberRow::default() };
    let old = MemberRow { state: State::Unsupported, ..member(3, ActivityResponse::default()) };
    Summary::merge(vec![MemberRow { url: name.into(), ..member(1, report) }, down, old])
}

fn screen(summary: &Summary, view: &View, columns: u16, rows: u16) -> String {
    let mut buffer = Buffer::empty(Rect::new(0, 0, columns, rows));
    draw(&mut buffer, summary, view);
    buffer.content.iter().map(|cell| cell.symbol()).collect()
}

#[test]
fn rates_are_summed_over_members_with_their_own_intervals() {
    let first = report(1, vec![client("a", "", 60, 0), client("b", "", 50, 0)]);
    let second = report(2, vec![client("b", "", 40, 0), client("c", "", 2, 2_000_000)]);
    let first = ActivityResponse { leases: 7, watchers: 2, applied_index: 9, ..first };
    let second = ActivityResponse { leases: 8, watchers: 3, applied_index: 5, ..second };
    let summary = Summary::merge(vec![member(1, first), member(2, second)]);
    let ranked = |order| {
        let entries = summary.clients.busiest(order, 2);
        entries.iter().map(|entry| (entry.user.as_str(), entry.rates.requests)).collect::<Vec<_>>()
    };
    assert_eq!(ranked(Order::Requests), [("b", 70.0), ("a", 60.0)]);
    assert_eq!(ranked(Order::Load), [("c", 1.0), ("b", 70.0)]);
    assert_eq!((summary.watchers, summary.leases.count), (5, 7));
    assert_eq!(cap_busiest(&summary, Order::Requests).1, "etcdctl limit set user b --requests 20");
    assert_eq!(cap_busiest(&summary, Order::Load).1, "etcdctl limit set user c --bytes 500kB");
}

#[test]
fn the_advice_counts_all_connections_that_the_limit_would_apply_to() {
    let clients = vec![client("a", "x", 90, 0), client("a", "y", 70, 0), client("b", "x", 80, 0)];
    let summary = Summary::merge(vec![member(1, report(1, clients))]);
    assert_eq!(cap_busiest(&summary, Order::Load).1, "etcdctl limit set user a --requests 80");
}

#[test]
fn the_advice_is_one_safe_command_or_says_why_there_is_none() {
    let advice = |user, certificate| {
        let report = report(1, vec![client(user, certificate, 1, 0)]);
        cap_busiest(&Summary::merge(vec![member(1, report)]), Order::Load)
    };
    for (user, certificate, words) in [
        ("", "kube-apiserver", "certificate kube-apiserver --requests 1"),
        ("my app", "other", "user 'my app' --requests 1"),
        ("a';$(b)\n", "", r"user $'a\x27\x3b\x24\x28b\x29\x0a' --requests 1"),
        ("--help", "", "--requests 1 -- user --help"),
    ] {
        assert_eq!(advice(user, certificate).1, format!("etcdctl limit set {words}"));
    }
    for (user, reason) in [("root", "is root"), ("", "has no user or certificate")] {
        let (sentence, command) = advice(user, "");
        assert!(sentence.contains(reason) && command.is_empty(), "{sentence} {command}");
    }
}

#[test]
fn no_name_reaches_the_output_as_control_characters() {
    let summary = summary_with(HOSTILE);
    let printed = panels::print(&summary, 10);
    let json = super::json::render(&summary, 10);
    assert!(printed.contains(r"a\x1b]0;x"), "{printed}");
    let parsed: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(parsed["clients"][0]["user"], HOSTILE);
    let drawn = screen(&summary, &View::new(None, true), 200, 50);
    for text in [printed.replace('\n', ""), json.trim_end().to_owned(), drawn] {
        assert!(!text.contains(|c: char| c.is_control() || c == '\u{202e}'), "{text:?}");
    }
    assert_eq!(printed.lines().count(), panels::print(&summary_with("a"), 10).lines().count());
}

#[test]
fn every_panel_is_on_a_screen_of_80_by_24() {
    let drawn = screen(&summary_with("a"), &View::new(None, true), 80, 24);
    for text in [
        "1 of 3 members",
        "leader",
        "down",
        "Go etcd: no data",
        "CLIENT USER",
        "METHOD",
        "PREFIX",
        "HOT KEY",
        "SLOW WATCHER",
        " 77",
        "etcdctl limit set user a --requests 2",
        "q quit  p pause  s sort  Tab All Members Clients Methods Prefixes Keys Watchers",
    ] {
        assert!(drawn.contains(text), "no {text:?} in {drawn}");
    }
}

#[test]
fn every_view_is_drawn_at_any_size() {
    let summary = summary_with(&"鍵".repeat(40));
    let mut view = View::new(None, true);
    for panel in [None, Some(Panel::Members), Some(Panel::Clients), Some(Panel::Watchers)] {
        view.panel = panel;
        for columns in [0, 1, 2, 11, 30, 71, 72, 160] {
            for rows in [0, 1, 2, 3, 4, 11, 12, 30, 31] {
                let drawn = screen(&summary, &view, columns, rows);
                assert_eq!(drawn.starts_with('e'), columns > 0 && rows > 0, "{columns}x{rows}");
            }
        }
    }
}

#[test]
fn long_names_keep_both_ends() {
    assert_eq!(shorten("/registry/pods/web-1", 11), "/regi…web-1");
    assert_eq!(shorten("/a", 2), "/a");
    assert_eq!(width(&shorten(&"鍵".repeat(9), 8)), 7);
}
