//! A revocation closes open connections and reaches every member.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use crate::cert::load::{Cluster, Load, point_at, term, url};
use crate::cert::members::member;
use crate::cert::{CertDir, enrol};
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::wait::eventually;

const CLOSED: &str = "closed a connection: its certificate was revoked";

/// Our or the real `etcdctl`, with the certificate of the client `name`.
pub(super) fn ctl(
    kind: &Kind,
    certs: &CertDir,
    address: &str,
    name: &str,
    words: &[&str],
) -> Command {
    let mut command = kind.command("etcdctl");
    command.args(["--dial-timeout=2s", "--command-timeout=4s"]);
    command.arg(format!("--endpoints=https://{address}"));
    command.args(certs.client_flags(name));
    command.args(words);
    command
}

fn watch(kind: &Kind, certs: &CertDir, address: &str, name: &str) -> Process {
    Process::start(&mut ctl(kind, certs, address, name, &["watch", "k"]))
}

pub(super) fn can_put(certs: &CertDir, address: &str, name: &str, value: &str) -> bool {
    ctl(&Kind::Ours, certs, address, name, &["put", "k", value]).output().unwrap().status.success()
}

/// A put that is expected to succeed, and so need not give up as soon as [`can_put`] does.
fn is_served(certs: &CertDir, address: &str, name: &str, value: &str) -> bool {
    let words = ["--dial-timeout=1m", "--command-timeout=1m", "put", "k", value];
    ctl(&Kind::Ours, certs, address, name, &words).output().unwrap().status.success()
}

/// Repeats a put until the watcher prints it, since the watch may not have been created yet.
pub(super) fn sees(certs: &CertDir, address: &str, watcher: &Process, value: &str) {
    eventually("the event", || {
        assert!(is_served(certs, address, "admin", value));
        watcher.printed().iter().any(|line| line == value).then_some(())
    });
}

pub(super) fn closed(process: &Process) -> usize {
    process.output().iter().filter(|line| line.contains(CLOSED)).count()
}

#[test]
fn the_watches_of_a_revoked_client_end_and_others_go_on() {
    let certs = CertDir::ready();
    certs.run(&["issue", "client", "app"]).good();
    let server = certs.server();
    let address = server.address();
    let kinds = Kind::available();
    let mut doomed: Vec<Process> =
        kinds.iter().map(|kind| watch(kind, &certs, address, "app")).collect();
    let spared = watch(&Kind::Ours, &certs, address, "admin");
    for watcher in doomed.iter().chain([&spared]) {
        sees(&certs, address, watcher, "before");
    }
    certs.run(&["revoke", "app"]).good();
    eventually("the end of its connections", || {
        (closed(&server.process) >= kinds.len()).then_some(())
    });
    sees(&certs, address, &spared, "after");
    for (watcher, kind) in doomed.iter_mut().zip(&kinds) {
        assert!(!watcher.wait_end().success(), "{kind:?}");
        assert!(!watcher.printed().iter().any(|line| line == "after"), "it went on watching");
        let printed = watcher.output().join("\n");
        assert!(printed.contains("watch is canceled by the server"), "{kind:?}: {printed}");
        assert!(
            *kind != Kind::Ours || printed.contains("certificate of this connection was revoked"),
            "{printed}"
        );
    }
    assert!(!can_put(&certs, address, "app", "mine"));
}

#[test]
fn a_rotation_names_and_closes_old_connections_and_a_revocation_the_new_ones() {
    let certs = CertDir::new();
    let addr = (address::reserve(), address::reserve());
    let member = enrol::found(&certs, addr);
    let issuer = enrol::serve(&certs, &["--endpoints", &url(addr.0)]);
    point_at(&certs, &issuer);
    let at = addr.0.to_string();
    eventually("a write", || can_put(&certs, &at, "admin", "first").then_some(()));
    let home = certs.home.path("app");
    let token = enrol::token(&certs, &issuer, "client", "app", &[]);
    let joined = enrol::join(&home, &token, &[]).good().stdout;
    // The etcdctl command that `join` prints works unchanged.
    let line = joined.lines().find(|line| line.contains("etcdctl ")).unwrap();
    let words: Vec<&str> = line.split_whitespace().skip(1).collect();
    let with = |words: &[&str]| {
        let mut command = Kind::Ours.command("etcdctl");
        command.args(words);
        command
    };
    CommandOutput::of(&with(&words).output().unwrap()).good();
    let flags = &words[..words.len() - 2];
    let mut watcher = Process::start(&mut with(&[flags, &["watch", "k"]].concat()));
    sees(&certs, &at, &watcher, "before");

    let cert = |words: &[&str]| {
        let mut command = Kind::Ours.command("etcd");
        command.current_dir(&home).arg("cert").args(words).arg("--pki-dir=pki");
        CommandOutput::of(&command.output().unwrap())
    };
    let rotate =
        |verb, timeout| certs.run(&["rotate-ca", verb, timeout, "--endpoints", &url(addr.0)]);
    rotate("start", "--timeout=60s").good();
    let old = certs.home.path("old");
    std::fs::create_dir(&old).unwrap();
    for file in ["app.crt", "app.key"] {
        std::fs::copy(home.join("pki/clients").join(file), old.join(file)).unwrap();
    }
    let pair = ["crt", "key"].map(|end| old.join("app").with_extension(end).display().to_string());
    let old_pair = ["--cert", &pair[0], "--key", &pair[1], "watch", "k"];
    let mut thief = Process::start(&mut with(&[flags, &old_pair].concat()));
    sees(&certs, &at, &thief, "stolen");
    cert(&["renew"]).good();
    watcher.kill();
    let mut watcher = Process::start(&mut with(&[flags, &["watch", "k"]].concat()));
    let finished = eventually("the end", || {
        Some(rotate("finish", "--timeout=0s")).filter(|it| it.code == Some(0))
    });
    assert!(finished.stderr.contains("the client \"app\" at 127."), "{}", finished.stderr);
    let dropped = "the CA of its certificate is no longer trusted";
    eventually("the line", || member.output().into_iter().find(|line| line.contains(dropped)));
    sees(&certs, &at, &watcher, "between");
    assert!(!thief.output().iter().any(|line| line.contains("between")));
    thief.kill();
    certs.run(&["revoke", "app"]).good();
    assert!(!watcher.wait_end().success());
    eventually("the line about it", || (closed(&member) == 1).then_some(()));
    // `renew` and `verify` report the revocation.
    let renewed = cert(&["renew"]);
    assert!(
        renewed.code == Some(1) && renewed.stderr.contains("was revoked"),
        "{}",
        renewed.stderr
    );
    let pair = ["--cert=pki/clients/app.crt", "--key=pki/clients/app.key"];
    let verified = cert(&["verify", &url(addr.0), pair[0], pair[1]]);
    assert!(verified.stdout.contains("was revoked"), "{}", verified.stdout);
    // The issuer's own certificates are valid for only a day, but must cause no expiry warning.
    let warned = issuer.process.output().into_iter().find(|line| line.contains("expires in"));
    assert_eq!(warned, None);
}

/// Copies a node's files to its machine, as an operator would.
fn bring(certs: &CertDir, name: &str, machine: &Path) {
    std::fs::create_dir_all(machine).unwrap();
    for entry in std::fs::read_dir(certs.path(&format!("nodes/{name}"))).unwrap() {
        let from = entry.unwrap().path();
        let to = machine.join(from.file_name().unwrap());
        let beside = to.with_extension("new");
        std::fs::copy(&from, &beside).unwrap();
        std::fs::rename(beside, to).unwrap();
    }
}

#[test]
fn a_crl_reaches_every_member_including_those_that_were_down() {
    let certs = CertDir::ready();
    let names = ["m1", "m2", "m3"];
    let addresses: Vec<(SocketAddr, SocketAddr)> =
        names.map(|_| (address::reserve(), address::reserve())).to_vec();
    let cluster: Vec<String> =
        names.iter().zip(&addresses).map(|(name, at)| format!("{name}=https://{}", at.1)).collect();
    let cluster = cluster.join(",");
    let host = address::host().to_string();
    for name in names {
        certs.run(&["issue", "server", name, "--san", &host]).good();
        certs.run(&["issue", "peer", name, "--san", &host]).good();
    }
    let machines = tempfile::tempdir().unwrap();
    let machine = |name: &str| machines.path().join(name);
    names.iter().for_each(|name| bring(&certs, name, &machine(name)));
    for client in ["app", "late"] {
        certs.run(&["issue", "client", client]).good();
    }
    let start = |at: usize| member(&machine(names[at]), names[at], addresses[at], &cluster);
    let mut members: Vec<Process> = (0..3).map(start).collect();
    let endpoints: Vec<String> = addresses.iter().map(|at| at.0.to_string()).collect();
    eventually("a cluster", || can_put(&certs, &endpoints[0], "admin", "first").then_some(()));
    let watchers: Vec<Process> =
        endpoints.iter().map(|at| watch(&Kind::Ours, &certs, at, "app")).collect();
    for (at, watcher) in endpoints.iter().zip(&watchers) {
        sees(&certs, at, watcher, "before");
    }
    certs.run(&["revoke", "app"]).good();
    bring(&certs, "m1", &machine("m1"));
    for (at, member) in endpoints.iter().zip(&members) {
        eventually("the end of its connection", || (closed(member) > 0).then_some(()));
        assert!(!can_put(&certs, at, "app", "mine"), "{at}");
        assert!(is_served(&certs, at, "admin", "after"), "{at}");
    }
    // Revoke another client while one member is down.
    members[2].kill();
    assert!(is_served(&certs, &endpoints[1], "late", "x"));
    certs.run(&["revoke", "late"]).good();
    bring(&certs, "m1", &machine("m1"));
    eventually("the list on the second", || {
        (!can_put(&certs, &endpoints[1], "late", "x")).then_some(())
    });
    members[0].kill();
    members[0] = start(0);
    members[2] = start(2);
    eventually("the third to serve", || can_put(&certs, &endpoints[2], "admin", "x").then_some(()));
    eventually("the list on the third", || {
        (!can_put(&certs, &endpoints[2], "late", "x")).then_some(())
    });
    assert!(!can_put(&certs, &endpoints[2], "app", "x"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crl_changes_under_load_affect_only_revoked_clients() {
    let cluster = Cluster::start();
    let certs = &cluster.certs;
    let app = cluster.app();
    let endpoints: Vec<String> = cluster.addresses.iter().map(|addr| addr.0.to_string()).collect();
    let before = term(&app).await;
    let load = Load::start(&app).await;
    for number in 0..3 {
        let name = format!("doomed{number}");
        certs.run(&["issue", "client", &name]).good();
        for address in &endpoints {
            eventually("the client to be let in", || {
                can_put(certs, address, &name, "x").then_some(())
            });
        }
        certs.run(&["revoke", &name]).good();
        // A refused etcdctl waits for its timeout.
        std::thread::scope(|scope| {
            for address in &endpoints {
                let is_refused = || (!can_put(certs, address, &name, "x")).then_some(());
                scope.spawn(move || eventually("its refusal", is_refused));
            }
        });
    }
    load.end().await;
    assert_eq!(term(&app).await, before, "a leader was lost");
}

#[test]
fn a_crl_is_enforced_on_every_listener() {
    let certs = CertDir::ready();
    certs.run(&["issue", "client", "app"]).good();
    let http = address::reserve();
    let metrics = address::reserve();
    let server = certs.server_with(&[
        &format!("--listen-client-http-urls=https://{http}"),
        &format!("--listen-metrics-urls=https://{metrics}"),
    ]);
    let urls = [server.url(), format!("https://{http}"), format!("https://{metrics}")];
    let certificate = "--cert=pki/clients/app.crt";
    let key = "--key=pki/clients/app.key";
    let verify =
        |url: &String| certs.run(&["verify", url, "--server-name=localhost", certificate, key]);
    for url in &urls {
        let result = verify(url).good();
        assert!(
            result.stdout.contains("accepted the client certificate"),
            "{url}: {}",
            result.stdout
        );
    }
    certs.run(&["revoke", "app"]).good();
    for url in &urls {
        let refusal =
            eventually("the refusal", || Some(verify(url)).filter(|result| result.code == Some(1)));
        let refused = refusal.stdout.contains("refuses the client certificate");
        assert!(refused, "{url}: {}", refusal.stdout);
    }
}
