//! Certificates in a running server: reloads, metrics, expiry warnings, and rejected files.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use etcd::certs::{Purpose, Validity};
use etcd::client::Client;
use etcd::types::clock::unix_time;

use crate::cert::{CertDir, replace_server};
use crate::support::clock::ClockOffset;
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::http;
use crate::support::pki::Pki;
use crate::support::server::{Kind, Server};
use crate::support::session::put_request;
use crate::support::wait::eventually;

const DAY: Duration = Duration::from_secs(86_400);

fn wait_log(server: &mut Server, what: &str) {
    server.process.wait_line(what, |line| line.contains(what).then_some(()));
}

#[test]
fn changed_files_are_reloaded_without_any_connection() {
    let certs = CertDir::ready();
    let mut server = certs.server();
    certs.run(&["revoke", "admin", "--accept-loss=access"]).good();
    wait_log(&mut server, "TLS credentials reloaded");
}

#[test]
fn the_expiry_of_every_file_has_a_metric() {
    let certs = CertDir::ready();
    let metrics = address::reserve().to_string();
    let server = certs.server_with(&[&format!("--listen-metrics-urls=http://{metrics}")]);
    let status = certs.run(&["status", "--output=json"]).good().json();
    let scraped = http::request(&metrics, "GET", "/metrics").body;
    for (file, kind) in [
        ("server.crt", "certificate"),
        ("peer.crt", "certificate"),
        ("client-ca.crt", "authority"),
        ("peer-ca.crt", "authority"),
    ] {
        let rows = status["certificates"].as_array().unwrap();
        let row = rows.iter().find(|row| row["file"] == file).unwrap();
        let known = row["not_after"].as_f64().unwrap();
        let path = certs.path(file);
        let name = "etcd_rs_tls_certificate_not_after_timestamp_seconds";
        let start = format!("{name}{{file=\"{}\",kind=\"{kind}\"}} ", path.display());
        let line = scraped.lines().find_map(|line| line.strip_prefix(&start));
        let presented = line.unwrap_or_else(|| panic!("no {start} in {scraped}"));
        assert!(
            (presented.parse::<f64>().unwrap() - known).abs() < 1.0,
            "{file}: {presented}, {known}"
        );
    }
    assert!(scraped.contains("client.crl\",kind=\"revocations\"}"), "{scraped}");
    assert!(scraped.contains("etcd_rs_network_plaintext_listeners{listener=\"client\"} 0"));
    // Client and peer credentials are each loaded twice: at startup, and when the trust task
    // begins.
    eventually("both sets to be counted", || {
        let scraped = http::request(&metrics, "GET", "/metrics").body;
        scraped.contains("\netcd_rs_tls_generation 4\n").then_some(())
    });
    // The metric has the earliest expiry among client certificates seen. It ignores those valid for
    // only a day, such as the issuer's, which programs renew.
    certs.run(&["issue", "client", "daily", "--ttl=1d"]).good();
    let daily = ["--cert=pki/clients/daily.crt", "--key=pki/clients/daily.key"];
    certs.run(&["verify", &server.url(), daily[0], daily[1]]).good();
    certs.run(&["verify", &server.url()]).good();
    let admin = certs.run(&["status", "pki/clients/admin.crt", "--output=json"]).good().json();
    let known = admin["certificates"][0]["left_seconds"].as_f64().unwrap();
    let left = eventually("the client to be known", || {
        let scraped = http::request(&metrics, "GET", "/metrics").body;
        let start = "etcd_rs_tls_client_certificate_first_expires_in_seconds{listener=\"client\"} ";
        scraped.lines().find_map(|line| line.strip_prefix(start)?.parse::<f64>().ok())
    });
    assert!((left - known).abs() < 60.0, "{left}, {known}");
}

#[test]
fn certificate_expiry_is_logged() {
    let certs = CertDir::without_renewal();
    let now = unix_time();
    let life = |left| Validity { from: now - 80 * DAY, until: now + left };
    // Half a day's margin keeps the rounded number of days stable.
    replace_server(&certs, &["127.0.0.1"], Purpose::Server, life(10 * DAY - DAY / 2));
    let mut server = certs.server();
    wait_log(&mut server, "expires in 9 days; renew it");
    drop(server);
    let soon = Duration::from_secs(5);
    replace_server(&certs, &["127.0.0.1"], Purpose::Server, life(soon));
    let mut server = certs.server();
    wait_log(&mut server, "it expired");
    // `verify` reports the expiry too.
    let checked = certs.run(&["verify", &server.url()]);
    assert!(checked.stdout.contains("expired"), "{}", checked.stdout);
    certs.run(&["renew", "server"]).good();
    eventually("the new certificate", || {
        (certs.run(&["verify", &server.url()]).code == Some(0)).then_some(())
    });
}

#[test]
fn plaintext_can_be_ruled_out() {
    let output = Kind::Ours
        .command("etcd")
        .current_dir(tempfile::tempdir().unwrap().path())
        .arg("--require-tls")
        .output()
        .unwrap();
    let refused = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1));
    assert!(refused.contains("`etcd cert init` creates them"), "{refused}");
    let certs = CertDir::ready();
    drop(certs.server_with(&["--require-tls"]));
}

#[test]
fn files_that_are_refused_are_named_and_the_last_good_ones_serve() {
    let certs = CertDir::ready();
    let other = CertDir::ready();
    let addr = address::reserve().to_string();
    let metrics = format!("--listen-metrics-urls=http://{addr}");
    let server = certs.server_with(&[&metrics, "--allow-loose-modes=false"]);
    let refused = || {
        let result = http::request(&addr, "GET", "/readyz?verbose");
        assert_eq!(result.status, 200);
        result.body.lines().find(|line| line.starts_with("[!]")).map(str::to_owned)
    };
    assert_eq!(refused(), None);
    let good = ["server.crt", "server.key", "client-ca.crt"].map(|name| (name, certs.read(name)));
    let half = |name: &str| {
        // Cut inside the first certificate, so that the rest is not a valid shorter chain.
        let text = certs.read(name);
        let end = text.find("-----END").unwrap() / 2;
        std::fs::write(certs.path(name), &text[..end]).unwrap();
    };
    let damage = |number: usize| match number {
        0 => half("server.crt"),
        1 => std::fs::write(certs.path("server.key"), other.read("server.key")).unwrap(),
        2 => std::fs::remove_file(certs.path("server.crt")).unwrap(),
        3 => {
            let mode = std::fs::Permissions::from_mode(0o644);
            std::fs::set_permissions(certs.path("server.key"), mode).unwrap();
            // A change of mode alone triggers no reload, so rewrite the file.
            std::fs::write(certs.path("server.key"), certs.read("server.key")).unwrap();
        }
        _ => half("client-ca.crt"),
    };
    for (number, file, printed) in [
        (0, "server.crt", "truncated"),
        (1, "server.key", "does not belong to"),
        (2, "server.crt", "No such file"),
        (3, "server.key", "has mode 0644"),
        (4, "client-ca.crt", "truncated"),
    ] {
        damage(number);
        eventually(printed, || {
            refused().filter(|line| line.contains(file) && line.contains(printed))
        });
        assert_eq!(http::request(&addr, "GET", "/readyz").body, "ok\n");
        assert_eq!(certs.run(&["verify", &server.url()]).code, Some(0), "{printed}");
        for (name, text) in &good {
            std::fs::write(certs.path(name), text).unwrap();
        }
        let mode = std::fs::Permissions::from_mode(0o600);
        std::fs::set_permissions(certs.path("server.key"), mode).unwrap();
        eventually("the files to be good again", || refused().is_none().then_some(()));
    }
    let scraped = http::request(&addr, "GET", "/metrics").body;
    for result in ["success", "failure"] {
        let start = format!("etcd_rs_tls_reload_total{{result=\"{result}\"}} ");
        let count = scraped.lines().find_map(|line| line.strip_prefix(&start)).unwrap();
        assert!(count.parse::<f64>().unwrap() >= 5.0, "{result}: {count}");
    }
}

#[test]
fn certificates_of_a_foreign_ca_get_warnings_but_no_renewal() {
    let pki = Pki::new();
    let now = unix_time();
    // A minute's margin keeps the rounded number of hours stable.
    let soon = Validity { from: now - 80 * DAY, until: now + DAY / 2 - Duration::from_secs(60) };
    pki.issue("server", Purpose::Server, &["127.0.0.1"], soon);
    let addr = address::reserve().to_string();
    let mut flags = pki.server_flags();
    flags.push(format!("--listen-metrics-urls=http://{addr}"));
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let before = ["server.crt", "server.key"].map(|name| std::fs::read(pki.file(name)).unwrap());
    let mut server = Server::start_with(&Kind::Ours, "https", &flags);
    wait_log(&mut server, "server.crt (server): expires in 11 hours; renew it");
    server.process.signal("HUP");
    wait_log(&mut server, "TLS credentials reloaded");
    let now = ["server.crt", "server.key"].map(|name| std::fs::read(pki.file(name)).unwrap());
    assert!(before == now, "somebody else's files were replaced");
    let scraped = http::request(&addr, "GET", "/metrics").body;
    assert!(!scraped.contains("etcd_rs_tls_certificate_renewals_total{"), "{scraped}");
}

/// Runs a command with a shifted clock.
fn by(clock: &ClockOffset, command: &mut Command) -> CommandOutput {
    CommandOutput::of(&command.env_clear().envs(clock.environment()).output().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiry_refuses_new_connections_and_keeps_open_ones() {
    let certs = CertDir::without_renewal();
    let clock = ClockOffset::new();
    let environment = clock.environment();
    let environment = environment.each_ref().map(|(name, value)| (&**name, &**value));
    let mut server = certs.server_in(&Kind::Ours, &[], &environment);
    let options = certs.client(vec![server.url()], "admin");
    let there = Client::connect(&options).await.unwrap();
    there.kv().put(put_request("k", "1")).await.unwrap();
    clock.set(100 * DAY);
    wait_log(&mut server, "it expired");
    there.kv().put(put_request("k", "2")).await.unwrap();
    let comes = async || match Client::connect(&options).await {
        Ok(client) => client.kv().put(put_request("k", "3")).await.is_ok(),
        Err(_) => false,
    };
    assert!(!comes().await);
    wait_log(&mut server, "issue the client a new certificate");
    wait_log(&mut server, r#"was already renewed; the client is \"admin\", serial "#);
    clock.set(Duration::ZERO);
    assert!(comes().await);
    // The server also starts with expired certificates, and `etcd cert renew` repairs them.
    clock.set(100 * DAY);
    server.restart();
    // `etcd cert status` would report the issuers too.
    std::fs::remove_file(certs.path("issuer.json")).unwrap();
    let cert = |verb: &str| {
        let mut command = Command::new(Kind::Ours.program("etcd"));
        by(&clock, command.args(["cert", verb, "--pki-dir"]).arg(certs.path("")))
    };
    assert_eq!(cert("status").code, Some(2));
    cert("renew").good();
    assert_eq!(cert("status").code, Some(0));
    eventually("the new certificates", || {
        let mut command = Command::new(Kind::Ours.program("etcdctl"));
        command.arg(format!("--endpoints={}", server.url()));
        command.args(certs.client_flags("admin"));
        (by(&clock, command.args(["put", "k", "4"])).code == Some(0)).then_some(())
    });
}
