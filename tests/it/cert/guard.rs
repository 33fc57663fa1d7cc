//! `leave`, `revoke` and `join --force` keep the quorum and the caller's access without a consent.

use etcd::certs::certificates_in;
use etcd::types::hex::hex;
use serde_json::json;

use crate::cert::machines::{Machine, assert_refused};
use crate::cert::{CertDir, enrol};
use crate::support::command::CommandOutput;
use crate::support::wait::eventually;

/// Runs the command in backticks that contains `words`, in the directory of `certs`.
fn follow(refusal: &CommandOutput, words: &str, certs: &CertDir) -> String {
    let line = refusal.stderr.split('`').skip(1).step_by(2).find(|line| line.contains(words));
    certs.home.ok(line.unwrap_or_else(|| panic!("no {words:?} in {}", refusal.stderr)))
}

#[test]
fn a_member_that_the_quorum_needs_is_revoked_only_with_consent() {
    let [first, mut second, mut third] = Machine::three(&[]);
    third.ensure_put("k", "1");
    let lists = first.certs.read("peer.crl");
    let changes = |machine: &Machine, words: &str| {
        let line = format!("etcd {words} m2 --dry-run --config-file=etcd.conf.yml --output=json");
        let shown = CommandOutput::run(&mut machine.certs.home.command(&line)).good().json();
        assert_eq!(shown["changed"], false);
        shown["plan"]["changes"].clone()
    };
    let id = second.id_in(&second.wait_for_voters(3));
    for machine in [&first, &second] {
        assert_eq!(changes(machine, "leave")[0], format!("remove member {id} \"m2\""));
    }
    let revocation = |file: &str, kind: &str, name: &str| {
        let serial = hex(&certificates_in(&second.certs.path(file))[0].serial);
        format!("revoke {serial}, the {kind} certificate for {name:?}")
    };
    let expected = json!([
        revocation("peer.crt", "member", "m2"),
        revocation("server.crt", "server", "m2"),
        revocation("clients/admin.crt", "client", "admin"),
        "revoke all tokens and other certificates of \"m2\"",
    ]);
    assert_eq!(changes(&first, "cert revoke"), expected);
    third.power_off();
    second.ensure_put("k", "2");
    for refusal in [
        first.etcd("leave m2 --yes --force"),
        second.etcd("cert leave m2"),
        first.etcd("cert revoke m2 --yes --accept-loss=data"),
        first.etcd(&format!("cert revoke {}", second.certs.path("peer.crt").display())),
        first.etcd(&format!("cert revoke m2 --endpoints=https://{}", first.at.0)),
    ] {
        assert_refused(&refusal, "m3 is down");
        assert!(!refusal.stderr.contains("cert revoke"), "{}", refusal.stderr);
    }
    eventually("the cluster's own refusal", || {
        let refusal = first.etcd("leave m2 --yes --accept-loss=quorum --timeout=1s");
        assert_eq!(refusal.code, Some(1), "{refusal:?}");
        refusal.stderr.contains("--accept-loss=quorum. \"m2\" is still a member").then_some(())
    });
    first.etcd("cert revoke m3 --dry-run").good();
    assert_eq!(first.certs.read("peer.crl"), lists);
    second.wait_for_voters(3);

    second.power_off();
    assert_refused(&first.etcd("leave m2"), "m2 and m3 are down");
    let revoked = first.etcd("cert revoke m2 --accept-loss=quorum").good();
    assert!(revoked.stderr.contains("m2 is still a member"), "{}", revoked.stderr);
    assert!(!revoked.stdout.contains("nothing to do"), "{}", revoked.stdout);
    eventually("the new list", || (first.certs.read("peer.crl") != lists).then_some(()));
}

#[test]
fn the_callers_own_certificate_is_replaced_before_it_is_revoked() {
    let certs = CertDir::ready();
    let key = certs.read("clients/admin.key");
    let refusal = certs.run(&["revoke", "admin", "--yes"]);
    assert_refused(&refusal, "Loss of access");
    follow(&refusal, "cert renew", &certs);
    assert!(follow(&refusal, "cert revoke", &certs).contains("revoked"));
    assert_ne!(certs.read("clients/admin.key"), key);
    certs.run(&["status"]).good();
}

#[test]
fn a_voter_does_not_follow_a_reinstalled_machine_and_says_how_that_returns() {
    let [mut first, second, third] = Machine::three(&["--can-issue"]);
    first.power_off();
    second.ensure_put("k", "2");
    let mut new = Machine { at: first.at, ..Machine::new("m1") };
    new.certs.run(&["init", &format!("--issuer=https://{}", new.issuer_at)]).good();
    new.member = Some(enrol::found(&new.certs, new.at));
    new.ensure_put("k", "empty");

    let token = new.token("m2", &[]);
    let root = second.certs.read("ca.crt");
    for command in ["join", "cert join --force --yes", "rejoin --force"] {
        let refusal = second.enter(command, &token);
        assert_refused(&refusal, "m2 votes in a live cluster");
        assert_refused(&refusal, "token create --role member --name m1");
        assert_refused(&refusal, "etcd rejoin - --force");
    }
    second.enter("join --force --accept-loss=quorum --dry-run", &token).good();
    let file = second.certs.home.path("etcd.conf.yml");
    let settings = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, format!("{settings}heartbeat-interval: often\n")).unwrap();
    assert_ne!(second.enter("join --force", &token).code, Some(0));
    assert!(file.exists());
    std::fs::write(&file, settings).unwrap();
    assert_eq!(second.certs.read("ca.crt"), root);

    let token = second.token("m1", &["--can-issue"]);
    let spare = Machine::new("m1");
    spare.enter("join --dry-run", &token).good();
    assert!(!spare.certs.path("").exists());
    assert_refused(&new.etcd(&format!("rejoin {token} --force --yes")), "Loss of data");
    new.power_off();
    new.etcd(&format!("rejoin {token} --force --accept-loss=data")).good();
    new.start();
    new.wait_for_value("k", "2");
    third.wait_for_voters(3);
}

#[test]
fn a_machine_that_has_run_without_keys_joins_by_force_without_a_question() {
    let [mut first, mut second] = ["m1", "m2"].map(|name| {
        let mut machine = Machine::new(name);
        machine.certs.run(&["init", &format!("--issuer=https://{}", machine.issuer_at)]).good();
        machine.member = Some(enrol::found(&machine.certs, machine.at));
        machine.wait_for_voters(1);
        machine
    });
    first.start_issuer();
    let token = first.token("m2", &[]);
    assert_refused(&second.enter("join", &token), "--force");
    second.enter("join --force --dry-run", &token).good();
    assert_refused(&second.enter("join --force", &token), "stop the member");
    first.wait_for_voters(1);
    second.power_off();

    // A cluster takes one learner at a time.
    let third = Machine::new("m3");
    third.enter("join", &first.token("m3", &[])).good();
    let files = || ["ca.crt", "peer.crt", "../etcd.conf.yml"].map(|file| second.certs.read(file));
    let before = files();
    let urls = format!("--client-url=https://{} --peer-url=https://{}", second.at.0, second.at.1);
    let refusal = second.etcd(&format!("join {token} {urls} --force --timeout=1s"));
    assert_refused(&refusal, "this machine keeps its data");
    assert!(!refusal.stderr.contains("previous etcd data"), "{}", refusal.stderr);
    assert_eq!(files(), before);
    assert_advice_after_refused_join(&first.token("m4", &[]));
    let listed = first.as_admin("member list").good().stdout;
    let (learner, _) = listed.lines().find_map(|line| line.split_once(", unstarted")).unwrap();
    eventually("the learner's removal", || {
        first.as_admin(&format!("member remove {learner}"));
        (first.as_admin("member list").stdout.lines().count() == 1).then_some(())
    });

    let joined = second.enter("join --force", &token).good();
    assert!(joined.stderr.contains("previous etcd data is kept in"), "{}", joined.stderr);
}

fn assert_advice_after_refused_join(token: &str) {
    let mut new = Machine::new("m4");
    let urls = format!("--client-url=https://{} --peer-url=https://{}", new.at.0, new.at.1);
    assert_refused(&new.etcd(&format!("join {token} {urls} --timeout=0s")), "join is unfinished");
    new.start();
    let member = new.member.as_mut().unwrap();
    assert_eq!(member.wait_end().code(), Some(1));
    let log = member.output().join("\n");
    assert!(log.contains("not finished joining") && log.contains("etcd join"), "{log}");
    let mut doctor = new.certs.home.command("etcdctl doctor -w json");
    doctor.arg(format!("--endpoints=https://{}", new.at.0)).args(new.certs.client_flags("admin"));
    doctor.env("SYSTEMD_UNIT_PATH", new.certs.path(""));
    let report = eventually("the finding", || {
        Some(CommandOutput::run(&mut doctor).stdout).filter(|it| it.contains("join-unfinished"))
    });
    assert!(!report.contains("start the server"), "{report}");
}
