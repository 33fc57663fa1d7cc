//! Certificates that renew themselves: under load, after a renewal that broke off, from an issuer that
//! is away.

use std::path::Path;
use std::time::Duration;

use etcd::certs::{Ca, CertificateInfo, Layout, Leaf, Pki, Purpose, Validity, write_certificate};
use etcd::types::clock::unix_time;

use crate::cert::CertDir;
use crate::cert::enrol::{join, serve, token};
use crate::cert::load::{Load, point_at, url};
use crate::cert::members::member;
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::http;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::shim;
use crate::support::wait::{LIMIT, comes_true, eventually, eventually_for};

const DAY: Duration = Duration::from_secs(86_400);
/// Longer than two thirds of the shortest life a certificate can be given.
const RENEWAL_DELAY: Duration = Duration::from_secs(40);

/// Makes the server's certificate one that is due: the same authorities signed it long ago.
fn make_due(certs: &CertDir) {
    let then = unix_time() - 80 * DAY;
    let pki = Pki::open(Layout::of(&certs.path("")), then).unwrap();
    let files = pki.layout().pair(Purpose::Server, "");
    let hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    let common_name = "due".to_owned();
    let validity = pki.validity(90 * DAY);
    let leaf = Leaf { common_name, hosts, purpose: Purpose::Server, validity };
    pki.ensure_leaf(&files, &leaf, true).unwrap();
}

/// `etcd cert renew --force` on a machine that joined.
fn try_renew(home: &Path) -> CommandOutput {
    let mut renew = Kind::Ours.command("etcd");
    renew.current_dir(home);
    renew.args(["cert", "renew", "--force", "--pki-dir=pki", "--output=json"]);
    CommandOutput::of(&renew.output().unwrap())
}

fn renew(home: &Path) -> serde_json::Value {
    try_renew(home).good().json()
}

/// Waits until the server's certificate is another than `before`.
fn renewed(certs: &CertDir, before: &str) {
    eventually("the renewal", || (certs.read("server.crt") != before).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaves_are_renewed_under_load_and_nobody_notices() {
    let certs = CertDir::new();
    certs.run(&["init", "--ttl=1m"]).good();
    // The client's is not the server's to renew; it has to outlive the test.
    certs.run(&["issue", "client", "admin", "--ttl=1d", "--force"]).good();
    let issuer = serve(&certs, &[]);
    point_at(&certs, &issuer);
    let metrics = address::reserve().to_string();
    let server = certs.server_with(&[&format!("--listen-metrics-urls=http://{metrics}")]);
    let serials = || {
        ["server.crt", "peer.crt"].map(|name| {
            let read = CertificateInfo::from_pem(name, &certs.read(name)).unwrap();
            (read[0].serial.clone(), read[0].hosts.clone(), read[0].common_name.clone())
        })
    };
    let before = serials();
    let load = Load::start(&certs.client(vec![server.url()], "admin")).await;
    let now = tokio::task::block_in_place(|| {
        eventually_for(LIMIT + RENEWAL_DELAY, "the renewal", || {
            let now = serials();
            before.iter().zip(&now).all(|(before, now)| before.0 != now.0).then_some(now)
        })
    });
    for (before, now) in before.iter().zip(&now) {
        assert_eq!((&before.1, &before.2), (&now.1, &now.2), "it says something else");
    }
    // What is served is what was renewed.
    comes_true("the new certificate to be served", async || {
        let presented =
            certs.run(&["status", "--endpoints", &server.url(), "--output=json"]).json();
        let serial: String = now[0].0.iter().map(|byte| format!("{byte:02x}")).collect();
        (presented["certificates"][0]["serial"] == serial).then_some(())
    })
    .await;
    load.end().await;
    let scraped = http::request(&metrics, "GET", "/metrics").body;
    let line = "etcd_rs_tls_certificate_renewals_total{result=\"success\"} ";
    let count = scraped.lines().find_map(|found| found.strip_prefix(line));
    assert!(count.is_some_and(|count| count.parse::<f64>().unwrap() >= 2.0), "{scraped}");
}

/// The disk refuses the second of the two files, and then the process dies or goes on.
#[test]
fn a_renewal_that_breaks_off_between_key_and_certificate_is_completed() {
    for dies in [true, false] {
        let certs = CertDir::ready();
        make_due(&certs);
        let issuer = serve(&certs, &[]);
        point_at(&certs, &issuer);
        let rules = certs.path("rules");
        let root = certs.path("");
        std::fs::write(&rules, "rename server.crt.tmp 5\n").unwrap();
        let before = (certs.read("server.key"), certs.read("server.crt"));
        let [rules_path, root, library] = [&*rules, &*root, shim::library()]
            .map(|path| path.to_str().unwrap().trim_end_matches('/').to_owned());
        let environment =
            [("LD_PRELOAD", &*library), ("SHIM_ROOT", &root), ("SHIM_RULES", &rules_path)];
        let mut server = certs.server_in(&Kind::Ours, &[], &environment);
        server.process.wait_line("the failure", |line| {
            line.contains("not renewed by the issuer").then_some(())
        });
        let left = certs.read("server.crt.tmp");
        assert_ne!(certs.read("server.key"), before.0);
        assert_eq!(certs.read("server.crt"), before.1);
        // What it holds in memory fits still.
        assert_eq!(certs.run(&["verify", &server.url()]).code, Some(0));
        std::fs::remove_file(&rules).unwrap();
        if dies {
            server.restart();
        } else {
            renewed(&certs, &before.1);
        }
        assert_eq!(certs.read("server.crt"), left, "it was not completed but begun anew");
        eventually("the new certificate to be served", || {
            let result = certs.run(&["verify", &server.url()]);
            (result.code == Some(0) && !result.stdout.contains("(9d)")).then_some(())
        });
    }
}

/// The pauses until the next try that the log tells for the server's certificate.
fn pauses(process: &Process) -> Vec<String> {
    let lines = process.output();
    let lines = lines.iter().filter_map(|line| serde_json::from_str(line).ok());
    let printed = lines.filter_map(|line: serde_json::Value| {
        let failed = line["msg"] == "not renewed by the issuer";
        let own = line["certificate"].as_str()?.ends_with("server.crt");
        (failed && own).then(|| line["next-try-in"].as_str().map(str::to_owned))?
    });
    printed.collect()
}

#[test]
fn a_member_beside_its_ca_keys_renews_without_an_issuer() {
    let certs = CertDir::new();
    certs.run(&["init", "--issuer", &url(address::reserve())]).good();
    make_due(&certs);
    let before = certs.read("server.crt");
    let mut server = certs.server();
    server.process.wait_line("the renewal", |line| line.find("renewed by the local CA"));
    assert_ne!(certs.read("server.crt"), before);
    eventually("the new certificate to be served", || {
        let result = certs.run(&["verify", &server.url()]);
        (result.code == Some(0) && !result.stdout.contains("(9d)")).then_some(())
    });
}

#[test]
fn renewal_backs_off_while_the_issuer_is_down_and_clients_are_served() {
    let addr = address::reserve();
    let certs = CertDir::new();
    // With several issuers, the server does not sign by itself.
    certs.run(&["init", &format!("--issuer={},{}", url(addr), url(address::reserve()))]).good();
    make_due(&certs);
    let metrics = address::reserve().to_string();
    let server = certs.server_with(&[&format!("--listen-metrics-urls=http://{metrics}")]);
    let before = certs.read("server.crt");
    let pauses = eventually("three failures", || {
        Some(pauses(&server.process)).filter(|pauses| pauses.len() >= 3)
    });
    assert_eq!(pauses[..3], ["1s", "2s", "4s"]);
    assert_eq!(certs.run(&["verify", &server.url()]).code, Some(0));
    let scraped = http::request(&metrics, "GET", "/metrics").body;
    let line = "etcd_rs_tls_certificate_renewals_total{result=\"failure\"} ";
    let count = scraped.lines().find_map(|found| found.strip_prefix(line)).unwrap();
    assert!(count.parse::<f64>().unwrap() >= 3.0, "{count}");
    let _issuer = serve(&certs, &["--listen", &url(addr)]);
    renewed(&certs, &before);
}

#[test]
fn the_first_reachable_issuer_is_used() {
    let dead = url(address::reserve());
    let live = url(address::reserve());
    let both = format!("--issuer={dead},{live}");
    let certs = CertDir::new();
    certs.run(&["init", &both]).good();
    make_due(&certs);
    let _issuer = serve(&certs, &["--listen", &live]);
    let before = certs.read("server.crt");
    let _server = certs.server();
    renewed(&certs, &before);
    let home = certs.home.path("app");
    let text = certs.run(&["token", "create", "--role=client", "--name=app", &both]).good().stdout;
    join(&home, text.trim(), &[]).good();
    let known = std::fs::read_to_string(home.join("pki/issuer.json")).unwrap();
    assert!(known.contains(&dead) && known.contains(&live), "{known}");
    let printed = renew(&home);
    assert_eq!(printed["changed"], true, "{printed}");
}

#[test]
fn an_expired_certificate_keeps_no_other_from_renewal_and_its_machine_from_no_join() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    let home = certs.home.path("home");
    join(&home, &token(&certs, &issuer, "client", "late", &[]), &[]).good();
    let pki = Pki::open(Layout::of(&certs.path("")), unix_time() - 100 * DAY).unwrap();
    let files = Layout::of(&home.join("pki")).pair(Purpose::Client, "app");
    let common_name = "app".to_owned();
    let validity = pki.validity(90 * DAY);
    let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Client, validity };
    pki.ensure_leaf(&files, &leaf, false).unwrap();
    drop(pki);
    // More often than an address may guess.
    for _ in 0..11 {
        let result = try_renew(&home);
        let printed = result.json();
        assert_eq!(result.code, Some(1), "{printed}");
        assert_eq!(printed["skipped"], serde_json::json!(["clients/app"]), "{printed}");
        assert!(printed["warnings"][0].as_str().unwrap().contains("has expired"), "{printed}");
        assert_eq!(printed["changed"], true, "{printed}");
    }
    join(&home, &token(&certs, &issuer, "client", "app", &[]), &[]).good();
    assert_eq!(renew(&home)["skipped"], serde_json::json!([]));
}

#[test]
fn a_futile_renewal_is_logged_once_and_repeated_with_backoff() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    point_at(&certs, &issuer);
    let at = (address::reserve(), address::reserve());
    for kind in ["server", "peer"] {
        certs.run(&["issue", kind, "m1", "--san", &address::host().to_string()]).good();
    }
    let home = certs.path("nodes/m1");
    std::fs::copy(certs.path("issuer.json"), home.join("issuer.json")).unwrap();
    // Whoever signs comes first in the list of trusted CAs, and somebody has put another one there.
    let other = Ca::create("other", Validity::starting(unix_time(), DAY)).unwrap();
    let other = other.certificate();
    let root = certs.read("ca.crt");
    let own = certs.read("client-ca.crt");
    write_certificate(&home.join("ca.crt"), &format!("{root}{other}")).unwrap();
    write_certificate(&home.join("client-ca.crt"), &format!("{other}{own}")).unwrap();
    let member = member(&home, "m1", at, &format!("m1={}", url(at.1)));
    let count = |what: &str| member.output().iter().filter(|line| line.contains(what)).count();
    eventually("the third renewal", || (count("renewed by the issuer") >= 3).then_some(()));
    assert_eq!(count("is already due for renewal"), 1);
}
