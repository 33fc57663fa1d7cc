//! Tests that the alerts and the dashboard in `packaging/` use exported metrics, and that the
//! alerts fire.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use etcd::certs::Purpose;

use crate::support::cluster::address;
use crate::support::pki::{Pki, valid};
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;
use crate::support::{http, reference};

const RULES: &str = include_str!("../../../packaging/alerts.yml");
const DASHBOARD: &str = include_str!("../../../packaging/dashboard.json");
const PREFIXES: [&str; 4] = ["etcd_", "process_", "grpc_server_", "os_"];

/// The metric names in `text`, without the `_bucket` suffix of histograms.
fn metrics(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let named = words.filter(|word| PREFIXES.iter().any(|prefix| word.starts_with(prefix)));
    named.map(|word| word.strip_suffix("_bucket").unwrap_or(word)).collect()
}

/// A member whose peer certificate has an issuer, which is down.
fn member_with_an_issuer(dir: &Path) -> Server {
    let mut init = Kind::Ours.command("etcd");
    init.args(["cert", "init", "--pki-dir"]).arg(dir);
    init.arg(format!("--issuer=https://{}", address::reserve()));
    assert!(init.output().unwrap().status.success());
    let flags = [("cert", "peer.crt"), ("key", "peer.key")]
        .map(|(flag, file)| format!("--peer-{flag}-file={}", dir.join(file).display()));
    Server::start_with(&Kind::Ours, "http", &[&flags[0], &flags[1]])
}

#[test]
fn every_metric_of_alerts_and_dashboard_is_exported() {
    let pki = Pki::new();
    pki.issue("server", Purpose::Server, &["127.0.0.1"], valid());
    let plain = address::reserve().to_string();
    let mut flags = pki.server_flags();
    flags.push(format!("--listen-metrics-urls=http://{plain}"));
    flags.push("--audit-log-output=audit.log".to_owned());
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let server = Server::start_with(&Kind::Ours, "https", &flags);
    // Labelled series appear only after their first event.
    for line in
        ["limit set user a --requests=1", "limit set prefix k --quota=1 --log-only", "put k v"]
    {
        let mut etcdctl = Kind::Ours.command("etcdctl");
        etcdctl.arg(format!("--endpoints={}", server.url())).args(line.split(' '));
        assert!(etcdctl.args(pki.client_flags("client")).output().unwrap().status.success());
    }
    // A failed handshake.
    TcpStream::connect(server.address()).unwrap().write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    let archive = tempfile::tempdir().unwrap();
    let of_agent = address::reserve().to_string();
    let mut agent = Kind::Ours.command("etcdctl");
    agent.args(["archive", "run"]).args(pki.client_flags("client"));
    // The variables with which the packaged unit is configured.
    agent.env("ETCDCTL_ENDPOINTS", server.url()).env("ETCDCTL_LISTEN_METRICS", &of_agent);
    agent.env("ETCDCTL_ARCHIVE", archive.path()).env("ETCDCTL_SCRATCH_DIR", archive.path());
    let agent = Process::start(&mut agent);
    let has_printed = |text: &str| agent.output().iter().any(|line| line.contains(text));
    eventually("the first snapshot", || has_printed("Restorable from revision").then_some(()));
    assert!(!has_printed("unrecognized environment variable"));
    let mut wanted = metrics(RULES);
    assert!(wanted.len() > 15, "{wanted:?}");
    let shown = metrics(DASHBOARD);
    assert!(shown.len() > 15, "{shown:?}");
    wanted.extend(shown);
    let certificates = tempfile::tempdir().unwrap();
    let issued = member_with_an_issuer(certificates.path());
    eventually("every metric", || {
        let pages = [plain.as_str(), &of_agent, issued.address()]
            .map(|at| http::request(at, "GET", "/metrics").body);
        let page = pages.concat();
        let typed = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        let exported: BTreeSet<&str> = typed.filter_map(|line| line.split(' ').next()).collect();
        let missing: Vec<_> = wanted.difference(&exported).collect();
        if !missing.is_empty() {
            eprintln!("not yet: {missing:?}");
        }
        missing.is_empty().then_some(())
    });
}

/// PromQL's `count` of no series is empty rather than 0, so `count(...) < N` would not fire when
/// every member is down.
#[test]
fn no_alert_waits_for_a_count_to_fall_to_none() {
    for rule in RULES.lines().filter_map(|line| line.trim().strip_prefix("expr: ")) {
        let counted = rule.split(" < ").next().filter(|_| rule.contains(" < ")).unwrap_or_default();
        assert!(!(counted.starts_with("count") && counted.contains("==")), "{rule}");
    }
}

#[test]
#[ignore = "needs promtool"]
fn alerts_fire_when_they_should() {
    let promtool = reference::tool("promtool");
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/monitoring/alerts.yml");
    let done = Command::new(promtool).args(["test", "rules", cases]).output().unwrap();
    let said = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&said));
}
