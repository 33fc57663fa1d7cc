//! Members that `etcd cert` has set up, and the advice to run it or `etcd rejoin`.

use std::fs;
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use super::{Operator, advised, assert_has, assert_lacks, finding, kinds};
use crate::support::clock::ClockOffset;
use crate::support::cluster::address;
use crate::support::process::Process;
use crate::support::wait::eventually;

const DAY: Duration = Duration::from_secs(86_400);

/// A machine whose certificates are in `pki` below the operator's directory.
struct Host {
    operator: Operator,
    client: String,
    peer: String,
    issuer: String,
}

impl Host {
    fn new() -> Self {
        let [client, peer, issuer] = [(); 3].map(|()| format!("https://{}", address::reserve()));
        let files =
            ["--cacert=pki/ca.crt", "--cert=pki/clients/admin.crt", "--key=pki/clients/admin.key"];
        let operator = Operator::new(&client, &files.map(String::from));
        let home = operator.home.dir().display();
        let unit = format!(
            "[Service]\nEnvironmentFile=-{home}/etcd.conf\nExecStart=etcd --config-file={home}/etcd.conf.yml\n"
        );
        operator.write("etcd.service", &unit);
        Self { operator, client, peer, issuer }
    }

    /// Runs `etcd cert` or `etcd rejoin` on this machine's directory, and returns its output.
    fn run(&self, command: &str) -> String {
        self.operator.succeed(&format!("{command} --pki-dir=pki"))
    }

    /// Runs the advised command that contains `words`, as it is printed.
    fn follow(&self, finding: &Value, words: &str) -> String {
        self.operator.succeed(&advised(finding, words))
    }

    fn found(&self, flags: &str) -> Process {
        let Self { client, peer, issuer, .. } = self;
        self.run(&format!(
            "etcd cert init --config-out=etcd.conf.yml --name=m1 --issuer={issuer} {flags} \
             --listen-client-urls={client} --advertise-client-urls={client} \
             --listen-peer-urls={peer} --initial-advertise-peer-urls={peer}"
        ));
        self.start()
    }

    /// `command` is `cert join` or `rejoin`.
    fn enter(&self, command: &str, token: &str) -> Process {
        let Self { client, peer, .. } = self;
        self.run(&format!("etcd {command} {token} --client-url={client} --peer-url={peer}"));
        self.start()
    }

    fn start(&self) -> Process {
        Process::start(&mut self.operator.shell("exec etcd --config-file=etcd.conf.yml"))
    }

    fn start_issuer(&self) -> Process {
        let Self { client, issuer, .. } = self;
        let line = format!(
            "exec etcd cert serve --pki-dir=pki --listen={issuer} --advertise={issuer} --endpoints={client}"
        );
        let mut issuer = Process::start(&mut self.operator.shell(&line));
        issuer.wait_line("the issuer", |line| line.contains("serving certificates").then_some(()));
        issuer
    }

    fn sees_all_work(&self) {
        self.operator.until("three members that work", |report| {
            report["summary"].to_string().contains("3 of 3")
                && ["service", "member-down"].iter().all(|id| finding(report, id, "").is_none())
        });
    }
}

#[test]
fn broken_settings_a_lost_disk_and_a_lost_machine() {
    let [first, second, third, spare] = [(); 4].map(|()| Host::new());
    let _first = first.found("");
    let _issuer = first.start_issuer();
    let at_issuer = format!("--issuer={}", first.issuer);
    let [_second, mut member] = [(&second, "m2"), (&third, "m3")].map(|(host, name)| {
        let create = format!("etcd cert token create --role=member --name={name} {at_issuer}");
        host.enter("cert join", &first.run(&create))
    });
    third.sees_all_work();
    third.operator.finds("sole-issuer", &first.issuer);

    member.kill();
    third.operator.write("etcd.conf", "ETCD_HEARTBEAT_INTERVAL=often\n");
    third.operator.until("the cluster and the cause", |report| {
        report["summary"].to_string().contains("2 of 3")
            && finding(report, "service", "HEARTBEAT_INTERVAL").is_some()
    });
    third.operator.write("etcd.conf", "");

    fs::remove_dir_all(third.operator.path("m3.etcd")).unwrap();
    third.follow(&third.operator.finds("service", "if you run `etcd rejoin`"), "rejoin");
    let mut member = third.start();
    third.sees_all_work();

    member.kill();
    let down = first.operator.finds("member-down", "token create");
    let mut member = spare.enter("rejoin", &first.follow(&down, "token create"));
    first.sees_all_work();

    member.kill();
    first.run("etcd leave m3");
    assert_eq!(kinds(&spare.operator.finds("retired", "as revoked"))[0], "keep-off");
    let mut member = spare.start();
    eventually("the start of the retired member", || {
        let listens = TcpStream::connect(spare.peer.trim_start_matches("https://")).is_ok();
        (listens || member.has_ended()).then_some(())
    });
    spare.operator.finds("retired", "as revoked");
    drop(member);
    spare.run("etcd leave m3");
    spare.operator.finds("retired", "but not their private keys");
    let report = spare.operator.report();
    assert_eq!(report["status"], "unknown");
    assert_lacks(&report, "systemctl");
}

#[test]
fn a_first_run_is_clean_and_its_expired_certificates_are_renewed() {
    let mut host = Host::new();
    fs::remove_file(host.operator.path("etcd.service")).unwrap();
    let clock = ClockOffset::new();
    for (name, value) in clock.environment() {
        host.operator.set(&name, &value);
    }
    let mut member = host.found("");
    let operator = &host.operator;
    let note = operator.finds("renewal", "");
    assert_lacks(&operator.healthy(), "systemctl");
    host.follow(&note, "cert renew");

    member.kill();
    clock.set(100 * DAY);
    host.follow(&operator.finds("certificate", "has expired"), "cert renew");
    let _member = host.start();
    operator.healthy();
}

#[test]
fn an_issuer_that_waits_for_new_ca_keys_is_not_called_down() {
    let [first, second] = [(); 2].map(|()| Host::new());
    let _first = (first.found(""), first.start_issuer());
    let create = "etcd cert token create --role=member --name=m2 --can-issue";
    let token = first.run(&format!("{create} --issuer={}", first.issuer));
    let _second = (second.enter("cert join", &token), second.start_issuer());
    first.operator.until("two members with two issuers", |report| {
        report["summary"].to_string().contains("2 of 2")
            && finding(report, "sole-issuer", "").is_none()
    });
    first.run(&format!("etcd cert rotate-ca start --endpoints={}", first.client));
    for Host { operator, .. } in [&first, &second] {
        let report = operator.until("an issuer that only waits", |report| {
            finding(report, "issuer-waits", &second.issuer).is_some()
                && finding(report, "issuer-down", "").is_none()
        });
        let waits = finding(&report, "issuer-waits", &second.issuer).unwrap();
        assert_has(&waits, "--can-issue");
        assert_lacks(&waits["summary"], "m1");
    }
}

#[test]
fn a_certificate_is_renewed_and_a_ca_replaced() {
    let mut host = Host::new();
    let clock = ClockOffset::new();
    for (name, value) in clock.environment() {
        host.operator.set(&name, &value);
    }
    let _member = host.found("--ca-ttl=100d");
    let operator = &host.operator;
    // The issuer does not run yet, and this lock keeps the member from signing by itself.
    let lock = fs::File::open(operator.path("pki/ca")).unwrap();
    lock.lock().unwrap();
    clock.set(65 * DAY);
    let overdue = operator.finds("certificate", "server.crt expires in");
    assert_eq!(overdue["severity"], "warning");
    lock.unlock().unwrap();
    host.follow(&overdue, "cert renew");
    operator.loses(&["certificate"]);

    clock.set(75 * DAY);
    let _issuer = host.start_issuer();
    let overdue = operator.finds("certificate", "A CA of m1");

    host.follow(&overdue, "rotate-ca start");
    let unfinished = operator.finds("ca-rotation", "reissuing");
    assert_eq!(advised(&unfinished, "rotate-ca"), advised(&overdue, "rotate-ca finish"));
    host.follow(&overdue, "rotate-ca finish");
    fs::remove_file(operator.path("pki/ca/root.key")).unwrap();
    operator.loses(&["certificate", "ca-rotation", "root-key"]);
}

#[test]
fn a_plaintext_port_gets_certificates() {
    let mut host = Host::new();
    fs::remove_file(host.operator.path("etcd.service")).unwrap();
    let client = host.client.clone();
    let peer = host.peer.replace("https", "http");
    // This name resolves nowhere, and nothing dials it: the member is found at its endpoint.
    let server = format!(
        "exec etcd --listen-client-urls={client} --advertise-client-urls=https://member.invalid:2379 \
         --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}"
    );
    let plain = Operator::new(&client.replace("https", "http"), &[]);
    let mut member = Process::start(&mut host.operator.shell(&server.replace("https", "http")));
    let open = plain.finds("plaintext", "advertises http://member.invalid:2379");
    // Without the package, the command would not take this member over.
    assert_has(&open, "install the rpm or the deb, and run `etcd init`");
    let remedies = open["remedies"].as_array().unwrap();
    assert!(remedies.iter().all(|remedy| remedy["command"] != "etcd init"), "{open}");
    assert_has(&open, "runbook on weak security");
    host.run(&format!("etcd cert init --san={} --issuer={}", address::host(), host.issuer));
    member.kill();
    host.operator.set("ETCD_PKI_DIR", "pki");
    let _member = Process::start(&mut host.operator.shell(&server));
    host.operator.loses(&["plaintext"]);
}

#[test]
fn after_a_refused_join_no_start_is_advised() {
    let [first, second] = [(); 2].map(|()| Host::new());
    let _first = first.found("");
    let _issuer = first.start_issuer();
    let token = first
        .run(&format!("etcd cert token create --role=member --name=m2 --issuer={}", first.issuer));
    let Host { operator, client, peer, .. } = &second;
    let joined = fs::read_to_string(operator.path("etcd.service")).unwrap();
    let home = operator.home.dir().display();
    let unit = format!(
        "[Service]\nExecStart=etcd --pki-dir={home}/pki --data-dir={home}/data --listen-client-urls={client} \
         --advertise-client-urls={client} --listen-peer-urls={peer} --initial-advertise-peer-urls={peer}\n"
    );
    operator.write("etcd.service", &unit);
    // A cluster takes one learner at a time.
    let add = format!("etcdctl member add m3 --learner --peer-urls=https://{}", address::reserve());
    let added = first.operator.succeed(&add);
    let join =
        format!("etcd cert join {token} --pki-dir=pki --client-url={client} --peer-url={peer}");
    let refused = operator.run(&format!("{join} --timeout=1s"));
    assert!(refused.stderr.contains("The new keys and certificates stay"), "{refused:?}");
    let learner = added.split_whitespace().nth(1).unwrap();
    first.operator.succeed(&format!("etcdctl member remove {learner}"));
    // The first member may have polled its issuer before that was started.
    let report = operator.loses(&["issuer-down"]);
    assert_eq!(report["findings"][0]["id"], "join-unfinished");
    assert_lacks(&report, "systemctl restart");
    assert_lacks(&report, "start the server");

    operator.write("etcd.service", &joined);
    let _second = second.enter("cert join", &token);
    operator.loses(&["join-unfinished", "service"]);
}
