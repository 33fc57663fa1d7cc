//! Measures cluster formation by discovery, from the start of the last member until all serve.

use std::time::Instant;

use super::members::{Starting, serving};
use crate::support::http::send_form;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server};

/// Forms a cluster of three by discovery; returns the milliseconds from the last member's start.
fn form(members: &Kind) -> u128 {
    let service = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    let url = send_form(service.address(), "GET", "/new?size=3", "").body;
    let flags = [format!("--discovery={url}")];
    let mut all = ["a", "b", "c"].map(|name| Starting::new(members, name, &flags));
    let [first, second, last] = &mut all;
    let mut running = vec![first.start(), second.start()];
    for process in &mut running {
        process.wait_line("the member to wait", |line| {
            line.contains("waiting for more").then_some(())
        });
    }
    let start = Instant::now();
    running.push(last.start());
    running.iter_mut().for_each(serving);
    let took = start.elapsed().as_millis();
    running.iter_mut().for_each(Process::kill);
    took
}

/// `ETCD_FORMING_LIMIT` sets a limit on the median in milliseconds; leave it unset on a busy
/// machine.
#[test]
fn a_cluster_is_there_soon_after_its_last_member() {
    let limit =
        std::env::var("ETCD_FORMING_LIMIT").ok().map(|limit| limit.parse::<u128>().unwrap());
    let rounds = if limit.is_some() { 9 } else { 1 };
    let median = |kind: &Kind| {
        let mut took: Vec<u128> = (0..rounds).map(|_| form(kind)).collect();
        took.sort_unstable();
        println!("{kind:?}: all three serve after {took:?} ms");
        took[rounds / 2]
    };
    let ours = median(&Kind::Ours);
    let Some(limit) = limit else { return };
    assert!(ours <= limit, "{ours} ms, more than {limit}");
    if let Some(dir) = reference::optional() {
        median(&Kind::Reference(dir));
    }
}
