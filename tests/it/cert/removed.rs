//! What ends for a machine with `etcdctl member remove`, and how it returns.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::cert::enrol;
use crate::cert::issuers::{has_file, wait_until_known};
use crate::cert::leave::remove;
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::support::command::CommandOutput;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::wait::eventually;

const ISSUES_NOTHING: &str = "issues no certificates while that member is not in the cluster";
const HAS_LEFT: &str = "belongs to a machine whose member is not in the cluster";
const NEEDS_ADMINISTRATOR: &str = "only an administrator can add it again";

/// Waits until the issuer of `machine` knows where to ask once its own member is gone.
fn wait_until_it_knows(machine: &Machine, other: &Machine) {
    let record = machine.certs.home.path("pki-issuer/ca/own-member.json");
    eventually("the issuer's member list", || {
        fs::read_to_string(&record).ok()?.contains(&url(other.at.0)).then_some(())
    });
}

/// Runs the `etcdctl member add` that a refusal has printed.
fn add_as_printed(refusal: &str, at: &Machine) {
    let command = refusal.split('`').find(|part| part.starts_with("etcdctl member add")).unwrap();
    let words = command.strip_prefix("etcdctl ").unwrap();
    eventually("the addition", || (at.as_admin(words).code == Some(0)).then_some(()));
}

/// Calls the peer port of `at` with the peer certificate of `caller`.
fn call_peer_port(caller: &Machine, at: &Machine, path: &str, body: Option<&Value>) -> Value {
    let mut curl = Command::new("curl");
    curl.current_dir(caller.certs.path("")).args(["--silent", "--show-error", "--noproxy", "*"]);
    curl.args(["--cacert", "ca.crt", "--cert", "peer.crt", "--key", "peer.key"]);
    curl.args(body.iter().flat_map(|body| ["--data".to_owned(), body.to_string()]));
    let output = curl.arg(url(at.at.1) + path).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

fn remove_and_wait(machine: &mut Machine, at: &Machine) {
    remove(machine, at, 3);
    assert!(machine.member.take().unwrap().wait_end().success());
}

#[test]
fn a_removed_machine_has_no_rights_renewals_or_issuer_until_it_is_added_again() {
    let [first, second, mut third] = Machine::three(&["--can-issue"]);
    let token =
        format!("cert token create --role=client --name=app --issuer={}", url(first.issuer_at));
    third.etcd(&format!("join {}", first.etcd(&token).good().stdout.trim())).good();
    wait_until_known(&third, &[&first, &second, &third]);
    wait_until_it_knows(&third, &first);
    remove_and_wait(&mut third, &first);
    second.wait_for_voters(2);

    let write = |machine: &Machine| enrol::as_admin(&machine.certs, first.at.0, &["put", "k", "2"]);
    assert_refused(&write(&third), HAS_LEFT);
    let mut health = Command::new(Kind::Ours.program("etcdctl"));
    health.args(["endpoint", "health", "--command-timeout=30s", "--endpoints", &url(first.at.0)]);
    let files = [("cacert", "ca.crt"), ("cert", "clients/admin.crt"), ("key", "clients/admin.key")];
    health.args(files.map(|(flag, file)| format!("--{flag}={}", third.certs.path(file).display())));
    CommandOutput::run(&mut health).good();
    for command in [
        "cert issue client other",
        "cert token create --role=member --name=m3",
        "cert revoke app",
        "leave m2",
    ] {
        assert_refused(&third.etcd(command), ISSUES_NOTHING);
    }
    for name in ["admin", "server", "peer"] {
        assert_refused(&third.etcd(&format!("cert renew {name} --force")), HAS_LEFT);
    }
    third.etcd("cert renew app --force").good();
    assert!(first.admits(&third.certs, "app"));

    let standing = call_peer_port(&third, &first, "/members/standing", None);
    let history = standing["lineage"].as_str().unwrap().split(' ').next().unwrap();
    let history = etcd_lifecycle::history::HistoryId::parse(history);
    let step = json!({"add_learner": {"peer_urls": [url(third.at.1)]}});
    let request = json!({"cluster": standing["cluster"], "history": history, "step": step});
    let response = call_peer_port(&third, &first, "/members/repair", Some(&request));
    assert!(response["Err"].to_string().contains(NEEDS_ADMINISTRATOR), "{response}");
    let refusal = third.etcd("rejoin");
    assert_refused(&refusal, NEEDS_ADMINISTRATOR);
    first.wait_for_voters(2);

    add_as_printed(&refusal.stderr, &first);
    third.etcd("rejoin").good();
    third.start();
    first.wait_for_voters(3);
    write(&third).good();
    third.etcd("cert issue client other").good();
}

#[test]
fn a_removed_machine_returns_by_a_token_after_a_wipe_and_with_auto_rejoin() {
    let [first, _second, mut third] = Machine::three(&[]);
    remove_and_wait(&mut third, &first);
    assert_refused(&third.etcd("leave m2"), HAS_LEFT);
    fs::remove_file(third.certs.path("clients/admin.crt")).unwrap();
    third.etcd(&format!("rejoin {}", first.token("m3", &[]))).good();
    assert!(third.certs.path("clients/admin.crt").exists());
    third.start();

    remove_and_wait(&mut third, &first);
    fs::remove_dir_all(third.certs.home.path("m3.etcd")).unwrap();
    assert_refused(&third.etcd("rejoin"), NEEDS_ADMINISTRATOR);
    assert_refused(&third.etcd("cert renew peer --force"), HAS_LEFT);
    add_as_printed(&format!("etcdctl member add m3 --peer-urls={}", url(third.at.1)), &first);
    third.etcd("cert renew peer --force").good();
    third.start();

    remove_and_wait(&mut third, &first);
    let file = third.certs.home.path("etcd.conf.yml");
    fs::write(&file, fs::read_to_string(&file).unwrap() + "auto-rejoin: true\n").unwrap();
    third.member = Some(Process::start(&mut third.command("--config-file=etcd.conf.yml")));
    first.wait_for_voters(3);
    enrol::as_admin(&third.certs, first.at.0, &["put", "k", "2"]).good();
}

#[test]
fn a_cluster_whose_only_ca_keys_were_removed_gets_new_ones_as_printed() {
    let [mut first, mut second, third] = Machine::three(&[]);
    wait_until_it_knows(&first, &second);
    let id = first.id_in(&second.wait_for_voters(3));
    eventually("the removal", || {
        (second.as_admin(&format!("member remove {id}")).code == Some(0)).then_some(())
    });
    assert!(first.member.take().unwrap().wait_end().success());
    let refusal = third.etcd("cert renew peer --force");
    assert_refused(&refusal, "etcd cert recover ROOT-KEY");

    let key = first.certs.home.path("pki-issuer/ca/root.key").display().to_string();
    second.etcd(&format!("cert recover {key} --issuer={}", url(first.issuer_at))).good();
    assert!(has_file(&second, "ca/client-ca.key"));
    // The machines of a test share one host, so the new issuer takes the port of the old one.
    first.power_off();
    second.issuer_at = first.issuer_at;
    let before = third.certs.read("peer.crt");
    second.start_issuer();
    eventually("a renewal by the new CA", || {
        (third.certs.read("peer.crt") != before).then_some(())
    });
}

#[test]
fn the_others_stop_calling_a_removed_issuer_which_can_still_leave() {
    let [first, second, mut third] = Machine::three(&["--can-issue"]);
    wait_until_known(&first, &[&second, &third]);
    wait_until_it_knows(&third, &first);
    remove_and_wait(&mut third, &first);
    eventually("the issuer to be dropped", || {
        (!first.certs.read("issuer.json").contains(&url(third.issuer_at))).then_some(())
    });
    third.with_quorum("leave m3").good();
    assert!(!has_file(&third, "ca"));
    third.with_quorum("leave m3").good();
}
