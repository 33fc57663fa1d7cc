//! Spellings on the command lines of `etcd` and `etcdctl`.

use std::path::Path;
use std::process::Command;

use super::Host;
use crate::support::command::{CommandOutput, TIMEOUTS};
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

#[test]
fn help_begins_with_the_usage() {
    let mut command = Command::new("sh");
    let ended = CommandOutput::run(
        command.args(["-c", "\"$0\" --help 2>&1"]).arg(Kind::Ours.program("etcd")),
    );
    assert!(
        ended.stdout.starts_with("Usage:\n") && ended.stdout.contains("--data-dir"),
        "{ended:?}"
    );
}

#[test]
fn a_log_output_may_be_a_file_url() {
    let host = Host::new();
    let folder = host.0.dir().display();
    let outputs = format!(
        "--log-outputs=stderr,file://{folder}/a%20b,file://localhost{folder}/c,FILE:{folder}/d"
    );
    let _server = Server::start_with(&Kind::Ours, "http", &[&outputs]);
    for name in ["a b", "c", "d"] {
        eventually(name, || {
            let text = std::fs::read_to_string(host.0.dir().join(name)).ok()?;
            text.contains("serving client traffic").then_some(())
        });
    }
    let show = |output: &str| host.etcd(&["config", "show", "--log-outputs", output], &[]);
    for url in ["file://host/l", "file:///l?a", "file:///l%zz", "syslog://l"] {
        show(url).assert(1, &["couldn't open sink"]);
    }
}

#[test]
fn switches_of_etcd_cert_take_the_truth_values_of_go() {
    let host = Host::new();
    host.write("etcd.yml", "name: other");
    let init = |force: &str| {
        host.etcd(&["cert", "init", "--pki-dir=pki", "--config-out=etcd.yml", force], &[])
    };
    init("--force=F").assert(1, &["already exists; --force updates"]);
    init("--force=yes").assert(2, &["--force must be true or false"]);
    init("--force=1").assert(0, &[]);
}

/// Gets two of three keys with each spelling of endpoints, numbers and durations.
fn get_with_each_spelling(etcdctl: &Path) {
    let server = Server::start(&Kind::Ours);
    let run = |words: &[&str]| {
        let mut command = Command::new(etcdctl);
        CommandOutput::run(command.env_clear().args(TIMEOUTS).args(words))
    };
    let address = server.address();
    for key in ["a", "b", "c"] {
        run(&["--endpoints", address, "put", key, key]).assert(0, &[]);
    }
    let get = |endpoints: &str, flag: &str| {
        let got = run(&["--endpoints", endpoints, "get", "a", "z", "--print-value-only", flag]);
        assert_eq!(got.stdout, "a\nb\n", "{endpoints} {flag}: {got:?}");
    };
    let port = address.rsplit(':').next().unwrap();
    for endpoints in [
        format!(":{port}"),
        format!("http://:{port}"),
        format!("http://{address}/v3/kv"),
        format!("http://{address}?a=b#c"),
        format!("HTTP://user:pw@{address}/"),
        format!("[127.0.0.1]:{port}"),
        format!("\"{address}\""),
        format!("127.0.0.1,{address}"),
    ] {
        get(&endpoints, "--limit=2");
    }
    for limit in ["--limit=0b1_0", "--limit=0_2", "--limit=+0x2"] {
        get(address, limit);
    }
    for flag in ["--keepalive-time=-1s", "--keepalive-timeout=-1s"] {
        run(&["--endpoints", address, "get", "a", flag]).assert(0, &[]);
    }
    for flag in ["--limit=1__0", "--keepalive-time=9999999h"] {
        run(&["--endpoints", address, "get", "a", flag]).assert(1, &["invalid argument"]);
    }
}

#[test]
fn etcdctl_takes_the_endpoints_numbers_and_durations_of_go() {
    get_with_each_spelling(&Kind::Ours.program("etcdctl"));
}

#[test]
#[ignore = "needs real etcd"]
fn real_etcdctl_takes_the_same_spellings() {
    get_with_each_spelling(&reference::folder().join("etcdctl"));
}

#[test]
fn help_into_a_closed_pipe_does_not_panic() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    // Another test's child may hold the reading end between its fork and its exec.
    eventually("a closed pipe", || std::io::Write::write(&mut &writer, b"\n").err());
    let mut command = Command::new(Kind::Ours.program("etcd"));
    command.arg("--help").stdout(writer.try_clone().unwrap()).stderr(writer);
    assert_eq!(command.status().unwrap().code(), Some(141));
}
