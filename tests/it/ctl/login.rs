//! `etcdctl` with authentication: failed logins, and expired tokens.

use super::{ended, run, run_with};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::bare_etcdctl;
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

/// Timeouts longer than any test.
const NO_TIMEOUTS: [&str; 2] = ["--dial-timeout=1h", "--command-timeout=1h"];

#[test]
fn endpoint_health_reports_a_failed_login_per_endpoint() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    for words in [&["user", "add", "root:pw"][..], &["auth", "enable"]] {
        assert_eq!(ended(&server, words).code, Some(0));
    }
    let refused = "etcdserver: authentication failed, invalid user ID or password";
    for program in Kind::available() {
        for (endpoint, limit, why) in [
            (server.address(), "--dial-timeout=1h", refused),
            ("127.0.0.1:1", "--dial-timeout=300ms", "context deadline exceeded"),
        ] {
            let health = |format: &str| {
                let mut command = program.command("etcdctl");
                command.args(["--user=root:wrong", limit, "--endpoints", endpoint]);
                run(command.args(["endpoint", "health", "-w", format]))
            };
            let output = health("json");
            let expected = format!(
                "[{{\"endpoint\":\"{endpoint}\",\"health\":false,\"took\":\"\",\"error\":\"{why}\"}}]\n"
            );
            assert_eq!(
                (output.code, output.stdout),
                (Some(1), expected),
                "{program:?}: {}",
                output.stderr
            );
            let output = health("simple").stderr;
            let last = format!(
                "{endpoint} is unhealthy: failed to commit proposal: {why}\nError: unhealthy cluster\n"
            );
            assert!(output.ends_with(&last), "{program:?}: {output}");
        }
    }
}

/// Tokens do not outlive a restart of the server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_log_in_again_when_their_token_is_gone() {
    let mut cluster = Cluster::start(Plan::of(1).flags(&["--bcrypt-cost=4"])).await;
    cluster.etcdctl(0, &["user", "add", "root:pw"]);
    cluster.etcdctl(0, &["auth", "enable"]);
    let address = cluster.members[0].client_address();
    let as_root = |words: &[&str]| {
        let mut command = bare_etcdctl(&address);
        command.arg("--user=root:pw").args(NO_TIMEOUTS).args(words);
        command
    };
    let value = |key: &str| run(&mut as_root(&["get", key, "--print-value-only"])).stdout;
    let source = Server::start(&Kind::Ours);
    let mirror = ["make-mirror", "--dest-user=root:pw", &address];
    let mut mirror = Process::start(bare_etcdctl(source.address()).args(NO_TIMEOUTS).args(mirror));
    assert_eq!(ended(&source, &["put", "m", "1"]).code, Some(0));
    eventually("the first copy", || (value("m") == "1\n").then_some(()));
    let mut holding = Process::start(&mut as_root(&["lock", "l"]));
    holding.wait_line("the key", |line| line.starts_with("l/").then_some(()));
    let mut watch = Process::start(&mut as_root(&["watch", "m", "--rev=1"]));
    watch.wait_line("the first event", |line| (line == "1").then_some(()));

    cluster.kill(0);
    cluster.launch(0);
    // This read blocks until the restarted member serves.
    assert_eq!(value("m"), "1\n");
    assert_eq!(ended(&source, &["put", "m", "2"]).code, Some(0));
    eventually("the second copy", || (value("m") == "2\n").then_some(()));
    assert!(!mirror.has_ended());
    watch.wait_line("the second event", |line| (line == "2").then_some(()));
    holding.signal("TERM");
    assert!(holding.wait_end().success(), "{:?}", holding.output());
    assert_eq!(run(&mut as_root(&["get", "l", "--prefix"])).stdout, "");
}

#[test]
fn a_password_file_from_windows_logs_in_whether_or_not_its_extra_bytes_were_stored() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    let with_file = |line: &str| run_with(&mut server.etcdctl(line), "\u{feff}pw\r\n").good();
    with_file("user add root --interactive=false");
    let old = ended(&server, &["user", "add", "old:\u{feff}pw"]).good();
    assert!(old.stderr.contains("begins with a byte order mark"), "{old:?}");
    with_file("auth enable");
    for login in ["root:pw", "root:pw\r", "root", "old"] {
        with_file(&format!("--user={login} member list"));
    }
}
