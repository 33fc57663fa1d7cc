//! Certificates, open ports, refused clients, and the secrets that a bundle must not hold.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use etcd::certs::{Purpose, Validity};
use etcd::types::clock::unix_time;

use super::{Operator, assert_has, finding};
use crate::support::cluster::{Cluster, Plan};
use crate::support::pki::Pki;
use crate::support::process::Process;
use crate::support::server::{Kind, Server};

const DAY: Duration = Duration::from_secs(86_400);

#[test]
fn certificates_that_are_overdue() {
    let pki = Pki::new();
    let issue = |name, purpose, days_left: u32| {
        let until = unix_time() + days_left * DAY;
        pki.issue(name, purpose, &["127.0.0.1"], Validity { from: until - 90 * DAY, until });
    };
    issue("server", Purpose::Server, 3);
    issue("client", Purpose::Client, 3);
    let mut flags = pki.server_flags();
    let list = pki.empty_list(unix_time() - 2 * DAY);
    flags.push(format!("--client-crl-file={}", list.display()));
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut server = Server::start_with(&Kind::Ours, "https", &flags);
    let client = pki.client_flags("client");
    let client: Vec<String> = client.chunks(2).map(|pair| pair.join("=")).collect();
    let mut operator = Operator::new(&server.url(), &client);
    let report = operator.until("both certificates", |report| {
        finding(report, "certificate", "server.crt expires in")
            .and(finding(report, "client-certificate", ""))
            .is_some()
    });
    assert_eq!(finding(&report, "certificate", "server.crt").unwrap()["severity"], "critical");
    // The CA of the tests is valid for a day.
    assert_has(&finding(&report, "certificate", "ca.crt").unwrap(), "rotate-ca");
    let overdue = finding(&report, "certificate", "list.crl expired").unwrap();
    assert_eq!(overdue["severity"], "warning");
    assert_has(&overdue, "sign a new revocation list");

    pki.empty_list(unix_time());
    issue("server", Purpose::Server, 89);
    issue("client", Purpose::Client, 89);
    server.restart();
    operator.set("ETCDCTL_ENDPOINTS", &server.url());
    let report = operator.loses(&["client-certificate"]);
    for file in ["server.crt", "list.crl"] {
        assert!(finding(&report, "certificate", file).is_none());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_ports_and_refused_clients() {
    let mut cluster =
        Cluster::found(Plan::of(1).flags(&["--bcrypt-cost=4", "--max-request-bytes=1000"]));
    let url = cluster.members[0].client_url();
    // This name resolves nowhere, and nothing dials it: the member is found at its endpoint.
    cluster.launch_with(0, &["--advertise-client-urls=http://member.invalid:2379"]);
    cluster.wait_ready(0).await;
    let mut operator = Operator::new(&url, &[]);
    operator.finds("plaintext", "m0 advertises http://member.invalid:2379");
    let open = operator.finds("no-authentication", "\"warning\"");
    operator.follow(&open, "auth init");
    operator.set("ETCDCTL_USER", "root:secret");
    operator.loses(&["no-authentication"]);

    let requests = "while sleep 0.1; do etcdctl put key $(printf %02000d 0); done";
    let mut client = Process::start(&mut operator.shell(requests));
    assert_has(&operator.finds("clients-refused", "\"warning\""), "request_size");
    client.kill();
    operator.finds("clients-refused", "\"note\"");
    operator.succeed("etcdctl auth disable");
    cluster.stop(0);
    cluster.restart(0).await;
    operator.loses(&["plaintext", "clients-refused"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bundle_holds_no_key_value_password_or_token() {
    let flags = ["--bcrypt-cost=4", "--warning-apply-duration=1ns", "--log-level=debug"];
    let cluster = Cluster::start(Plan::of(1).with_mutual_tls().flags(&flags).token("SECRET")).await;
    let mut operator = Operator::of(&cluster, 0);
    let url = cluster.members[0].client_url();
    operator.succeed("etcdctl limit set prefix SECRET/ --quota=1000");
    operator.succeed("etcdctl put SECRET/key SECRET");
    operator.run("etcdctl put SECRET/large $(printf %02000d 0)");
    operator.succeed("etcdctl user add root:SECRET && etcdctl auth enable");
    operator.set("ETCDCTL_USER", "root:SECRET");
    let unit = format!(
        "[Service]\nEnvironment=ETCD_INITIAL_CLUSTER_TOKEN=SECRET ETCD_DISCOVERY_PASSWORD=SECRET AWS_KEY=SECRET\n\
         ExecStart=/usr/bin/etcd --max-txn-ops=77 --listen-client-urls={url} --advertise-client-urls={url} \
         --initial-advertise-peer-urls={} {}\n",
        cluster.members[0].peer_url(),
        cluster.pki().server_flags().join(" ")
    );
    operator.write("etcd.service", &unit);
    let log = cluster.members[0].output().join("\n");
    assert_has(&log, "SECRET");
    operator.write("journal", &format!("{log}\nSECRET\n"));

    let ended = operator.run("etcdctl doctor --bundle bundle.json");
    let path = operator.path("bundle.json");
    let bundle = fs::read_to_string(&path).unwrap_or_else(|_| panic!("{ended:?}"));
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    for secret in ["SECRET", "PRIVATE KEY"] {
        assert_eq!(bundle.lines().find(|line| line.contains(secret)), None);
    }
    for words in [
        "\"77\"",
        "initial-cluster-token",
        "ready to serve client requests",
        "etcd_server_has_leader",
        &url,
    ] {
        assert_has(&bundle, words);
    }
    let again = operator.run("etcdctl doctor --bundle bundle.json");
    assert!(again.code == Some(128) && again.stderr.contains("a new file"), "{again:?}");
    assert_eq!(fs::read_to_string(&path).unwrap(), bundle);
}
