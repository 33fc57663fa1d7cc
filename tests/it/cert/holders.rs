//! Nothing that a machine requests decides who holds its certificates.

use etcd::certs::member_mark;

use crate::cert::CertDir;
use crate::cert::machines::{Machine, assert_refused};
use crate::support::wait::eventually;

const FORGED: &str = "0000000000000000.member.etcd.invalid";

#[test]
fn a_join_with_a_reserved_name_is_refused_and_does_not_spend_the_token() {
    let first = Machine::first();
    let token = first.token("m2", &[]);
    for name in [FORGED, &member_mark("m1"), "0.MEMBER.etcd.Invalid.", "issuer.etcd.invalid"] {
        let joined = Machine::new("m2").enter(&format!("cert join --san={name}"), &token);
        assert_refused(&joined, "not allowed as a name in a machine's");
    }
    Machine::new("m2").enter("cert join", &token).good();
}

#[test]
fn a_signing_request_with_a_reserved_name_is_refused() {
    let certs = CertDir::ready();
    for name in [FORGED, "issuer.etcd.invalid", "*.etcd.invalid"] {
        certs.run(&["csr", "peer", "m2", "--out=m2", "--force", "--san", name]).good();
        assert_refused(&certs.run(&["sign", "peer", "m2/peer.csr"]), name);
    }
    certs.run(&["sign", "peer", "m2/peer.csr", "--san=m2"]).good();
}

#[test]
fn a_member_that_already_has_a_false_mark_gets_an_admin_that_its_name_revokes() {
    let first = Machine::first();
    first.etcd(&format!("cert renew peer --san={FORGED}")).good();
    let admin = first.certs.path("clients/admin.crt");
    std::fs::remove_file(&admin).unwrap();
    eventually("a new admin", || first.admits(&first.certs, "admin").then_some(()));
    first.etcd("cert revoke m1 --accept-loss=access").good();
    assert_refused(&first.etcd("cert renew admin"), "was revoked");
}

#[test]
fn the_first_members_name_covers_what_it_had_before_it_got_that_name() {
    let certs = CertDir::ready();
    certs.run(&["renew", "--force"]).good();
    certs.run(&["init", "--name=m1", "--config-out=etcd.conf.yml"]).good();
    certs.run(&["issue", "client", "admin", "--out=laptop", "--role=administrator"]).good();
    let count = |words: &[&str]| certs.run(words).good().stdout.lines().count() - 1;
    assert_eq!([count(&["list"]), count(&["list", "m1"])], [10, 9]);
    certs.run(&["revoke", "m1", "--accept-loss=quorum,access"]).good();
    assert_eq!([count(&["list"]), count(&["list", "admin"])], [1, 1]);
}
