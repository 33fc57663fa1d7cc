//! Programs on third-party client libraries must behave the same against real etcd and against
//! ours.

use std::process::Command;
use std::time::Duration;

use etcd::certs::Purpose;

use crate::compat::assert_same;
use crate::support::cluster::{Cluster, Plan};
use crate::support::pki::{Pki, valid};
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server};

/// How long a client program may run; each has a shorter timeout of its own.
const LIMIT: Duration = Duration::from_secs(150);

/// A shorter transcript means that the program did not really run.
const LEAST: usize = 50;

#[test]
#[ignore = "needs real etcd and this client"]
fn the_go_client_3_5_notices_nothing() {
    notices_nothing("go-3.5");
}

#[test]
#[ignore = "needs real etcd and this client"]
fn the_go_client_3_6_notices_nothing() {
    notices_nothing("go-3.6");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs this client"]
async fn the_go_client_3_7_connects_with_reject_old_cluster_and_only_the_hybrid_group() {
    let cluster = Cluster::start(Plan::production().flags(&["--emulated-version=3.7"])).await;
    let urls: Vec<_> = cluster.members.iter().map(|member| member.client_url()).collect();
    // The cluster's network runs on this runtime.
    tokio::task::block_in_place(|| run_strict_client(&urls.join(","), &cluster.client_flags()));
}

/// The SNI workaround must restore the transcript of a ClientHello with a large key share.
#[test]
#[ignore = "needs this client"]
fn the_go_client_3_7_gets_the_hybrid_group_with_a_host_name_that_rustls_rejects() {
    let pki = Pki::new();
    pki.issue("server", Purpose::Server, &["etcd-.x", "localhost", "127.0.0.1"], valid());
    let flags = pki.server_flags();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let flags = [&flags[..], &["--emulated-version=3.7"]].concat();
    let server = Server::start_with(&Kind::Ours, "https", &flags);
    let flags = [pki.client_flags("client"), vec!["--server-name=etcd-.x".to_owned()]].concat();
    run_strict_client(&server.url(), &flags);
}

fn run_strict_client(endpoints: &str, flags: &[String]) {
    let mut command = Command::new(reference::client("go-3.7-strict"));
    let mut process = Process::start(command.args(["--endpoint", endpoints]).args(flags));
    let status = process.wait_end_for(LIMIT);
    assert_eq!(process.printed(), ["key=value", "X25519MLKEM768"], "{status}");
}

#[test]
#[ignore = "needs real etcd and this client"]
fn the_python_client_notices_nothing() {
    notices_nothing("python");
}

#[test]
#[ignore = "needs real etcd and this client"]
fn the_node_client_notices_nothing() {
    notices_nothing("node");
}

#[test]
#[ignore = "needs real etcd and this client"]
fn the_java_client_notices_nothing() {
    notices_nothing("java");
}

/// Asserts that a client program prints the same transcript for real etcd and for ours, in
/// plaintext and with mutual TLS.
fn notices_nothing(name: &str) {
    let folder = reference::folder();
    let program = reference::client(name);
    let real = Kind::Reference(folder);
    let plain = |kind: &Kind| {
        let server = Server::start(kind);
        converse(Command::new(&program).args(["--endpoint", &server.url()]))
    };
    assert_same(&plain(&real), &plain(&Kind::Ours));
    let mutual = |kind: &Kind| {
        let pki = Pki::new();
        let server = Server::start_tls(kind, &pki, &[]);
        let mut command = Command::new(&program);
        command.args(["--endpoint", &server.url()]).args(pki.client_flags("client"));
        converse(&mut command)
    };
    assert_same(&mutual(&real), &mutual(&Kind::Ours));
}

fn converse(command: &mut Command) -> Vec<String> {
    let mut process = Process::start(command);
    let status = process.wait_end_for(LIMIT);
    let record = process.printed();
    assert!(status.success(), "{command:?}: {status}");
    assert!(record.len() >= LEAST, "only {} lines: {record:?}", record.len());
    record
}
