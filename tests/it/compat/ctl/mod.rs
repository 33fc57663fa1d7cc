//! Compares etcd's `etcdctl` and ours, each against both servers. Scripts must see only intended
//! differences.

mod differences;
mod help_mask;
mod leases;
mod mask;
mod mirror;
mod runner;
mod script;
mod tables;
mod terminal;
mod three;
mod traps;
mod txn;
mod watches;

use std::process::Command;

use etcd::types::version::Level;
use runner::{Record, Runner, mismatches, query_both};
use script::{Line, Table, line, words};

use mask::{errors as mask_errors, mask_field, output as mask_output};

use crate::compat::assert_same;
use crate::support::pki::Pki;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server};

/// An `etcdctl` command whose only variable is `PATH`, where etcdctl 3.7 finds `stty`.
/// Ours emulates the release of the reference.
fn compared_etcdctl(program: &Kind, server: &Server) -> Command {
    let mut command = program.command("etcdctl");
    command.env("PATH", "/usr/bin:/bin").current_dir(server.home());
    command.args(level_flag(program)).arg(format!("--endpoints={}", server.address()));
    command
}

fn level_flag(program: &Kind) -> Option<String> {
    (program == &Kind::Ours).then(|| format!("--emulated-version={}", reference::level()))
}

/// Starts a command that keeps running.
fn start(program: &Kind, server: &Server, text: &str) -> Process {
    Process::start(compared_etcdctl(program, server).args(words(text)))
}

/// Runs commands with our `etcdctl`, and asserts that they succeed.
fn run_all(server: &Server, lines: &[&'static str]) {
    for text in lines {
        let record = run(&Kind::Ours, server, &[], &line(text));
        assert!(record.contains("Some(0)"), "{record}");
    }
}

/// Runs the tables for each (program, server) pair, in parallel and on fresh servers.
fn play_all(
    pairs: &[(&Kind, &Kind)],
    tables: &[Table],
    start: impl Fn(&Kind) -> Server + Sync,
    flags: &[String],
) -> Vec<(Server, Vec<Vec<Record>>)> {
    std::thread::scope(|scope| {
        let plays: Vec<_> = pairs
            .iter()
            .map(|(program, kind)| {
                let start = &start;
                scope.spawn(move || {
                    let server = start(kind);
                    let mut runner = Runner::new(program, &server, flags);
                    let records = tables.iter().map(|table| runner.play(table)).collect();
                    (server, records)
                })
            })
            .collect();
        plays.into_iter().map(|play| play.join().unwrap()).collect()
    })
}

/// Runs one command, and returns its exit code and masked output as text.
fn run(program: &Kind, server: &Server, flags: &[String], line: &Line) -> String {
    Runner::new(program, server, flags).line(line, None).to_string()
}

/// Asserts that `play` gives the same result for every (program, server) pair as for etcd's own
/// pair.
fn four_ways(play: impl Fn(&Kind, &Kind) -> Vec<String>) {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    let expected = play(&real, &real);
    for (program, server) in
        [(&Kind::Ours, &real), (&real, &Kind::Ours), (&Kind::Ours, &Kind::Ours)]
    {
        assert_same(&expected, &play(program, server));
    }
}

fn assert_alike(mismatches: &[String]) {
    let shown = mismatches.iter().take(40).map(String::as_str).collect::<String>();
    assert!(mismatches.is_empty(), "{} results differ from etcd's:{shown}", mismatches.len());
}

#[test]
#[ignore = "needs real etcd"]
fn etcdctl_output_matches_etcd_for_every_program_and_server() {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    let ours = Kind::Ours;
    let pairs = [(&real, &real), (&ours, &real), (&real, &ours), (&ours, &ours)];
    let mut parts = Vec::new();
    let mut met = Vec::new();
    let newer = if reference::level() == Level::V3_7 { tables::GROUPS_3_7 } else { &[] };
    for group in tables::GROUPS.iter().chain(newer) {
        let start =
            |kind: &Kind| Server::start_with(kind, "http", &["--bcrypt-cost=4"]).with_versions();
        let plays = play_all(&pairs, group, start, &[]);
        let mut compare = |index: usize, original: usize, got: usize| {
            let original = &plays[original].1[index];
            let got = &plays[got].1[index];
            parts.extend(mismatches(&group[index], original, got, &mut met));
        };
        for (index, table) in group.iter().enumerate() {
            compare(index, 0, 1);
            compare(index, 2, 3);
            if table.apart.is_none() {
                compare(index, 0, 2);
            }
        }
    }
    for server in [&real, &ours] {
        let server = Server::start(server);
        for table in tables::QUERIES {
            let (expected, got) = query_both(table, &server, &real);
            parts.extend(mismatches(table, &expected, &got, &mut met));
        }
    }
    assert_alike(&parts);
    for one in differences::intended() {
        let arguments = one.arguments;
        let reason = one.reason;
        assert!(met.contains(&arguments), "no difference any more: {arguments} ({reason})");
    }
}

#[test]
#[ignore = "needs real etcd"]
fn nospace_alarms_print_as_in_etcd() {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    let ours = Kind::Ours;
    let pairs = [(&real, &real), (&ours, &real), (&real, &ours), (&ours, &ours)];
    let start = |kind: &Kind| {
        Server::start_with(kind, "http", &["--quota-backend-bytes=1"]).with_versions()
    };
    let plays = play_all(&pairs, tables::NO_SPACE, start, &[]);
    let mut parts = Vec::new();
    for (_, records) in &plays[1..] {
        for (table, (expected, got)) in tables::NO_SPACE.iter().zip(plays[0].1.iter().zip(records))
        {
            parts.extend(mismatches(table, expected, got, &mut Vec::new()));
        }
    }
    for index in [0, 2] {
        let (expected, got) = query_both(tables::ALARMED, &plays[index].0, &real);
        assert!(expected[0].0.out.contains("alarm:NOSPACE"), "{}", expected[0].0);
        parts.extend(mismatches(tables::ALARMED, &expected, &got, &mut Vec::new()));
    }
    assert_alike(&parts);
}

/// Short timeouts, because a client that fails the TLS handshake retries until its timeout.
const SHORT_TIMEOUTS: [&str; 2] = ["--dial-timeout=1s", "--command-timeout=2s"];

#[test]
#[ignore = "needs real etcd"]
fn etcdctl_output_matches_etcd_over_mutual_tls() {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    let pki = Pki::new();
    let flags = pki.server_flags();
    let start = |kind: &Kind| {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        Server::start_with(kind, "https", &flags)
    };
    let ours = Kind::Ours;
    let pairs = [(&real, &real), (&ours, &real), (&real, &ours), (&ours, &ours)];
    let own = pki.client_flags("client");
    let plays = play_all(&pairs, tables::ENCRYPTED, start, &own);
    let mut parts = Vec::new();
    let pki = &pki;
    let refused: Vec<Vec<Record>> = std::thread::scope(|scope| {
        let plays: Vec<_> = pairs
            .iter()
            .zip(&plays)
            .map(|((program, _), (server, _))| {
                scope.spawn(move || without_valid_certificate(program, server, pki))
            })
            .collect();
        plays.into_iter().map(|play| play.join().unwrap()).collect()
    });
    for other in 1..pairs.len() {
        for (index, table) in tables::ENCRYPTED.iter().enumerate() {
            let expected = &plays[0].1[index];
            let got = &plays[other].1[index];
            parts.extend(mismatches(table, expected, got, &mut Vec::new()));
        }
        let table = Table { name: "strangers", ..Table::SCRIPT };
        parts.extend(mismatches(&table, &refused[0], &refused[other], &mut Vec::new()));
    }
    assert_alike(&parts);
}

/// The results of a put without a client certificate, with an unknown one and with an expired one.
fn without_valid_certificate(program: &Kind, server: &Server, pki: &Pki) -> Vec<Record> {
    let ca_flag = format!("--cacert={}", pki.file("ca.crt").display());
    let shown = ["unknown", "expired"].map(|name| pki.client_flags(name));
    let attempts = [vec![ca_flag]].into_iter().chain(shown);
    let attempt = |flags: Vec<String>| {
        let flags = [&SHORT_TIMEOUTS.map(str::to_owned)[..], &flags].concat();
        (Runner::new(program, server, &flags).line(&line("put stranger x"), None), false)
    };
    attempts.map(attempt).collect()
}
