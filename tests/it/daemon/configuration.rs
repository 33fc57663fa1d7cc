//! The server's configuration, seen from outside: precedence, errors, and reloading on SIGHUP.

use std::io::Read;
use std::path::Path;
use std::process::Output;

use etcd::proto::etcdserverpb::StatusRequest;

use crate::support::command::text;
use crate::support::http;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::within;

fn etcd(dir: &Path, arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    Kind::Ours
        .command("etcd")
        .current_dir(dir)
        .envs(environment.iter().copied())
        .args(arguments)
        .output()
        .unwrap()
}

#[test]
fn flags_override_variables_which_override_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = "name: from-file\nmax-txn-ops: 7\nheartbeat-interval: 50\n";
    std::fs::write(dir.path().join("etcd.yml"), file).unwrap();
    let environment = [("ETCD_NAME", "from-environment"), ("ETCD_MAX_TXN_OPS", "8")];
    let arguments = ["config", "show", "--config-file=etcd.yml", "--name", "from-flag"];
    let output = etcd(dir.path(), &arguments, &environment);
    assert!(output.status.success());
    let table = text(&output.stdout);
    for (name, value, origin) in [
        ("name", "from-flag", "flag --name"),
        ("max-txn-ops", "8", "environment ETCD_MAX_TXN_OPS"),
        ("heartbeat-interval", "50", "file etcd.yml:3"),
        ("election-timeout", "1000", "default"),
    ] {
        let line = table.lines().find(|line| line.split_whitespace().next() == Some(name));
        let line = line.unwrap_or_else(|| panic!("{name} is not shown in\n{table}"));
        assert!(line.contains(value) && line.ends_with(origin), "{line}");
    }
}

#[test]
fn a_misspelt_key_never_starts_an_open_server() {
    let dir = tempfile::tempdir().unwrap();
    let file = "client-transport-security:\n  client-cert-aut: true\nclient-cert-aut: true\n";
    std::fs::write(dir.path().join("etcd.yml"), file).unwrap();
    let refused = etcd(dir.path(), &["--config-file=etcd.yml"], &[]);
    assert_eq!(refused.status.code(), Some(1));
    let stderr = text(&refused.stderr);
    for line in ["etcd.yml:2", "etcd.yml:3"] {
        let error = stderr.lines().find(|stderr| stderr.contains(line)).unwrap_or_default();
        assert!(error.contains("client-transport-security.client-cert-auth"), "{stderr}");
    }
    let checked = etcd(dir.path(), &["config", "check", "etcd.yml"], &[]);
    assert_eq!(checked.status.code(), Some(1));
    assert!(text(&checked.stdout).contains("2 faults"), "{}", text(&checked.stdout));
}

#[test]
fn tls_errors_are_found_before_the_cluster_is_bootstrapped() {
    let dir = tempfile::tempdir().unwrap();
    let refused = etcd(dir.path(), &["--cipher-suites=FOO"], &[]);
    assert_eq!(refused.status.code(), Some(1));
    let stderr = text(&refused.stderr);
    assert!(stderr.contains(r#"unexpected TLS cipher suite \"FOO\""#), "{stderr}");
    let arguments = [
        "--listen-client-urls=http://127.0.0.1:0",
        "--advertise-client-urls=http://127.0.0.1:0",
        "--listen-peer-urls=https://127.0.0.1:0",
        "--peer-cert-file=absent.crt",
        "--peer-key-file=absent.key",
    ];
    let refused = etcd(dir.path(), &arguments, &[]);
    assert_eq!(refused.status.code(), Some(1));
    let stderr = text(&refused.stderr);
    assert!(stderr.contains("failed to start etcd") && stderr.contains("absent.crt"), "{stderr}");
    for left in ["default.etcd/format", "default.etcd/member"] {
        assert!(!dir.path().join(left).exists(), "the failed start left {left}");
    }
}

#[test]
fn the_version_has_etcds_four_lines_and_ours() {
    let dir = tempfile::tempdir().unwrap();
    let output = text(&etcd(dir.path(), &["--version"], &[]).stdout);
    let starts: Vec<&str> = output.lines().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(starts[..4], ["etcd Version", "Git SHA", "Go Version", "Go OS/Arch"]);
    assert_eq!(starts[4..], ["Implementation", "Release"], "{output}");
    assert!(output.starts_with("etcd Version: 3.7.5\n"), "{output}");
    let older = etcd(dir.path(), &["--version"], &[("ETCD_EMULATED_VERSION", "3.5")]);
    assert!(text(&older.stdout).starts_with("etcd Version: 3.5.33\n"), "{older:?}");
}

#[test]
fn the_version_flag_the_start_log_and_a_metric_name_version_and_commit() {
    let mut server = Server::start(&Kind::Ours);
    let output = text(&etcd(server.home(), &["--version"], &[]).stdout);
    let after = |start: &str| output.lines().find_map(|line| line.strip_prefix(start)).unwrap();
    let version = after("Implementation: etcd in Rust ");
    let commit = after("Git SHA: ");
    assert_eq!(version, env!("CARGO_PKG_VERSION"));
    assert_eq!(commit, std::env::var("ETCD_GIT_SHA").as_deref().unwrap_or("Not provided"));

    let fields = format!(r#""version":"{version}","git-sha":"{commit}""#);
    server.process.wait_line(&fields, |line| line.contains(&fields).then_some(()));
    let series = format!(r#"etcd_rs_build_info{{commit="{commit}",version="{version}"}}"#);
    assert_eq!(server.metric(&series), 1.0);
}

#[test]
fn the_log_level_follows_the_configuration_on_hangup() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("etcd.yml");
    // The test's flags override the file, so the file holds only the log level.
    std::fs::write(&file, "log-level: info\n").unwrap();
    let flag = format!("--config-file={}", file.display());
    let mut server = Server::start_with(&Kind::Ours, "http", &[&flag]);
    std::fs::write(&file, "log-level: debug\n").unwrap();
    server.process.signal("HUP");
    let address = server.address().to_owned();
    server.process.wait_line("a line of level debug", |line| {
        // At level debug, every request logs a line.
        let _response = http::request(&address, "GET", "/health");
        line.contains("\"level\":\"debug\"").then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_profile_names_our_functions() {
    let server = Server::start_with(&Kind::Ours, "http", &["--enable-pprof"]);
    let address = server.address().to_owned();
    let profile = tokio::task::spawn_blocking(move || {
        http::bytes(&address, "/debug/pprof/profile?seconds=2")
    });
    let mut session = Session::connect(&server.url()).await;
    while !profile.is_finished() {
        session.kv.put(put_request("k", "v")).await.unwrap();
        session.maintenance.status(StatusRequest {}).await.unwrap();
    }
    let packed = within("the profile", profile).await.unwrap();
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(packed.as_slice()).read_to_end(&mut plain).unwrap();
    let text = String::from_utf8_lossy(&plain);
    let crates = ["api", "consensus", "net", "state", "storage"];
    let named = crates.iter().any(|name| text.contains(&format!("etcd_{name}::")));
    assert!(named, "none of our functions in a profile of {} bytes", plain.len());
}
