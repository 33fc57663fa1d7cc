//! `etcd cert leave`, and what doctor says of former members.

use crate::cert::CertDir;
use crate::cert::issuers::{has_file, wait_until_known};
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::support::command::CommandOutput;
use crate::support::server::Kind;
use crate::support::wait::eventually;

/// A copy of a machine's certificates and keys, without those of the CAs.
fn copy(machine: &Machine) -> CertDir {
    let copy = CertDir::new();
    std::fs::create_dir_all(copy.path("clients")).unwrap();
    for name in
        ["ca.crt", "issuer.json", "peer.crt", "peer.key", "clients/admin.crt", "clients/admin.key"]
    {
        std::fs::copy(machine.certs.path(name), copy.path(name)).unwrap();
    }
    copy
}

fn assert_shut_out(copy: &CertDir, at: &Machine) {
    at.ensure_put("k", "2");
    eventually("the revocation", || (!at.admits(copy, "admin")).then_some(()));
    for name in ["admin", "peer"] {
        assert_refused(&copy.run(&["renew", name, "--force"]), "was revoked");
    }
    at.ensure_put("k", "3");
}

/// Doctor's report, once it has read the issuer's records.
pub(super) fn doctor(at: &Machine) -> String {
    let mut command = Kind::Ours.command("etcdctl");
    command.env("SYSTEMD_UNIT_PATH", at.certs.path("")).current_dir(at.certs.path(""));
    command.args(["doctor", "-w=json", "--endpoints", &url(at.at.0), "--cacert=ca.crt"]);
    command.args(["--cert=clients/admin.crt", "--key=clients/admin.key", "--command-timeout=20s"]);
    eventually("doctor's check", || {
        let report = CommandOutput::of(&command.output().unwrap()).stdout;
        eprintln!("{report}");
        report.contains("have polled this issuer").then_some(report)
    })
}

/// Removes a member as etcd does, once the issuer knows it.
pub(super) fn remove(member: &Machine, at: &Machine, voters: usize) {
    let id = member.id_in(&at.wait_for_voters(voters));
    eventually("its poll", || has_file(at, &format!("ca/reports/{id}.json")).then_some(()));
    eventually("the removal", || {
        at.as_admin(&format!("member remove {id}"));
        let listed = at.as_admin("member list");
        (listed.code == Some(0) && !listed.stdout.contains(&id)).then_some(())
    });
}

#[test]
fn doctor_names_a_removed_member_until_it_has_left() {
    let [first, second, mut third] = Machine::three(&[]);
    assert!(!doctor(&first).contains("former-member"));
    assert_refused(&first.with_quorum("cert leave m1"), "no issuer on another machine");
    assert_refused(&first.with_quorum("cert leave admin"), "no record of a member certificate");
    let host = first.certs.name_of("peer.crt");
    assert_refused(
        &first.with_quorum(&format!("cert leave {host}")),
        "would lose its certificates",
    );

    remove(&third, &first, 3);
    // Doctor may take the member list from either.
    second.wait_for_voters(2);
    let report = doctor(&first);
    assert!(
        report.contains("etcd leave m3 --pki-dir") && report.contains(r#"of \"admin\""#),
        "{report}"
    );
    assert!(report.contains("etcd rejoin"), "{report}");
    assert_eq!(
        first.with_quorum("cert leave m3 --output=json").good().json()["replace_cas"],
        false
    );
    assert_shut_out(&third.certs, &first);
    // If it has not heard of its removal by now, nobody will tell it.
    third.power_off();
    third.with_quorum("cert leave m3").good();
    assert!(!third.certs.path("peer.key").exists());

    let kept = copy(&second);
    remove(&second, &first, 2);
    second.with_quorum("cert leave m2").good();
    assert_shut_out(&kept, &first);
    assert!(!doctor(&first).contains("former-member"));
}

#[test]
fn an_issuer_leaves_without_its_keys_and_keeps_its_data() {
    let [mut first, second, third] = Machine::three(&["--can-issue"]);
    wait_until_known(&first, &[&second, &third]);
    first.etcd("cert issue client app").good();
    let kept = copy(&first);
    assert_refused(&first.with_quorum("cert leave m1"), "root.key; move it off this machine");
    first.wait_for_voters(3);
    std::fs::remove_file(first.certs.path("ca/root.key")).unwrap();
    first.issuer.take().unwrap().kill();
    assert_refused(&first.with_quorum("cert leave m1"), "must first tell an issuer on another");
    first.start_issuer();

    assert_refused(&first.with_quorum("cert leave m1"), "app.crt is not revoked");
    second.wait_for_voters(2);
    assert_shut_out(&kept, &second);
    for name in ["ca", "peer.key", "server.key", "clients/admin.key"] {
        assert!(!first.certs.path(name).exists(), "{name}");
    }
    assert!(first.certs.home.path("m1.etcd/member").is_dir());
    eventually("the other client", || third.admits(&first.certs, "app").then_some(()));
    second.etcd("cert revoke app").good();
    first.with_quorum("cert leave m1").good();
}

#[test]
fn a_lost_issuer_is_removed_and_revoked_and_needs_new_cas() {
    let [first, second, mut third] = Machine::three(&["--can-issue"]);
    third.power_off();
    let left = first.with_quorum("cert leave m3");
    assert!(
        left.code == Some(1) && left.stdout.contains("The CAs must be replaced"),
        "{}{}",
        left.stdout,
        left.stderr
    );
    first.wait_for_voters(2);
    assert_shut_out(&copy(&third), &second);
    let tokens = first.etcd("cert token list").good().stdout;
    assert_eq!(tokens.matches("revoked").count(), 1, "{tokens}");

    let mut successor = Machine::new("m3");
    successor.enter("cert join", &second.token("m3", &[])).good();
    successor.start();
    successor.wait_for_voters(3);
    assert_refused(&first.with_quorum("cert leave m3"), "or to the newer member that runs");
    successor.ensure_put("k", "4");
    first.with_quorum("cert leave m3 --force");
    first.wait_for_voters(2);
}

#[test]
fn a_member_without_ca_keys_dismisses_another_and_ends_its_issuer() {
    let [first, second, mut third] = Machine::three(&[]);
    let assert_exposed = |left: CommandOutput| {
        assert_eq!(
            (left.code, &left.json()["replace_cas"]),
            (Some(1), &true.into()),
            "{}",
            left.stdout
        )
    };
    first.as_admin("user add root --no-password").good();
    first.as_admin("auth enable").good();
    assert_refused(&second.with_quorum("cert leave m1"), "nothing was changed");
    assert_refused(&second.with_quorum("cert leave m9"), "no record of a member certificate");
    third.enter("cert join", &first.token("m3", &["--can-issue"])).good();
    third.start_issuer();
    wait_until_known(&second, &[&first, &third]);

    assert_exposed(second.with_quorum("cert leave m3 --output=json"));
    first.wait_for_voters(2);
    assert!(third.issuer.as_mut().unwrap().wait_end().success());
    assert_refused(&third.etcd("cert issue client root"), "no longer issues");
    assert_shut_out(&copy(&third), &second);
    assert_refused(&first.etcd("cert list"), "\"m3\" has the CA keys");
    assert!(doctor(&first).contains("ca-exposed"));
    assert_exposed(second.with_quorum("cert leave m3 --output=json"));
}
