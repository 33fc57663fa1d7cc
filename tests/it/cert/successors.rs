//! A machine is not its name: what ends with it, and what its successor keeps.

use etcd::certs::{CertificateInfo, Layout, MachineId, Pki, certificates_in};
use etcd::types::certificate::{ALL_MACHINES, holder_serial};
use etcd::types::clock::unix_time;
use etcd::types::hex::hex;

use crate::cert::CertDir;
use crate::cert::issuers::wait_until_known;
use crate::cert::leave::doctor;
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::support::files::unpack;
use crate::support::wait::eventually;

fn certificate(certs: &CertDir, file: &str) -> CertificateInfo {
    certificates_in(&certs.path(file)).remove(0)
}

fn wait_until_refused(holder: &Machine, name: &str, at: &Machine) {
    eventually("the refusal of this certificate alone", || {
        (!at.admits(&holder.certs, name) && at.admits(&at.certs, "admin")).then_some(())
    });
}

#[test]
fn a_successor_retires_the_first_machine_and_is_not_removed_instead() {
    let [mut first, second, third] = Machine::three(&["--can-issue"]);
    first.etcd("cert issue client admin --force").good();
    wait_until_known(&first, &[&second, &third]);
    wait_until_known(&third, &[&second]);
    let admin = hex(&certificate(&first.certs, "clients/admin.crt").serial);
    let is_valid = || second.etcd("cert list m1").stdout.contains(&admin);
    eventually("the record at another issuer", || is_valid().then_some(()));
    first.power_off();
    second.ensure_put("k", "2");

    let mut successor = Machine::new("m1");
    successor.enter("rejoin", &second.token("m1", &[])).good();
    successor.start();
    successor.wait_for_voters(3);
    eventually("the retirement", || (!is_valid()).then_some(()));
    wait_until_refused(&first, "admin", &third);
    let report = doctor(&second);
    assert!(!report.contains("former-member") && !report.contains("ca-exposed"), "{report}");
    for machine in [&second, &successor] {
        eventually("the successor to be spared", || {
            let preview = machine.etcd("leave m1 --dry-run");
            (preview.code == Some(1) && preview.stderr.contains("or to the newer member that runs"))
                .then_some(())
        });
    }
    successor.ensure_put("k", "3");
    eventually("the end of the earlier issuer", || {
        first.etcd("cert list").stderr.contains("no longer issues").then_some(())
    });
}

#[test]
fn a_machine_stays_itself_with_a_new_token_and_leaves_with_all_that_it_holds() {
    let first = Machine::first();
    let mut second = Machine::new("m2");
    second.enter("join", &first.token("m2", &[])).good();
    let before = certificate(&second.certs, "peer.crt");
    let create = format!("cert token create --role=client --issuer={}", url(first.issuer_at));
    let token = first.etcd(&format!("{create} --name=backup")).good().stdout;
    second.etcd(&format!("join {token}")).good();
    first.etcd("cert issue client shared").good();
    for file in ["clients/shared.crt", "clients/shared.key"] {
        std::fs::copy(first.certs.path(file), second.certs.path(file)).unwrap();
    }
    second.start();
    first.wait_for_voters(2);
    let reported = first.certs.path(&format!("ca/issued/{}.stored", hex(&before.serial)));
    eventually("its poll", || reported.exists().then_some(()));
    second.enter("rejoin", &first.token("m2", &[])).good();
    let after = certificate(&second.certs, "peer.crt");
    assert_ne!(after.public_key, before.public_key);
    assert_eq!(MachineId::of(&after).unwrap(), MachineId::of(&before).unwrap());

    let left = first.with_quorum("leave m2 --output=json");
    let shared = hex(&certificate(&first.certs, "clients/shared.crt").serial);
    assert_eq!(left.code, Some(1), "{left:?}");
    assert_eq!(left.json()["left"], serde_json::json!([{ "serial": shared, "name": "shared" }]));
    wait_until_refused(&second, "backup", &first);
    assert_refused(&second.etcd("cert renew backup --force"), "was revoked");
    first.etcd(&format!("cert revoke {shared}")).good();
    first.with_quorum("leave m2").good();
}

#[test]
fn a_file_revokes_all_renewals_and_a_serial_number_names_them() {
    let certs = CertDir::ready();
    certs.run(&["issue", "client", "app", "--out=other"]).good();
    certs.run(&["issue", "client", "app"]).good();
    let serial = || hex(&certificate(&certs, "clients/app.crt").serial);
    let oldest = serial();
    certs.run(&["renew", "app", "--force"]).good();
    let renewed = serial();
    certs.run(&["issue", "client", "app", "--force"]).good();
    let partial = certs.run(&["revoke", &renewed]);
    for left in [oldest, serial()] {
        assert_refused(&partial, &format!("cert revoke {left}"));
    }
    certs.run(&["revoke", certs.path("clients/app.crt").to_str().unwrap()]).good();
    let listed = certs.run(&["list", "app", "--output=json"]).good().json();
    let other = certificates_in(&certs.home.path("other/app.crt")).remove(0);
    assert_eq!(listed["certificates"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["certificates"][0]["serial"], hex(&other.serial));
}

/// Release 0.17.0 admitted the first `m2` of the sample, and 0.18.0 its successor.
#[test]
fn released_records_of_a_succession_keep_their_meaning() {
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/successors/records.tar.gz");
    let dir = unpack(sample.as_ref());
    let pki = Pki::open(Layout::of(&dir.path().join("pki")), unix_time()).unwrap();
    let own = certificates_in(&dir.path().join("pki/peer.crt")).remove(0);
    assert_eq!(pki.machine_id().unwrap().unwrap(), MachineId::of(&own).unwrap());
    assert_eq!(pki.stored_with(&own).unwrap().len(), 3);
    let succession = pki.revoked_names().unwrap().remove(0);
    let held = pki.held(|info| info.is_held_by("m2")).unwrap();
    assert_eq!(held.len(), 9);
    for info in &held {
        assert_eq!(succession.replaces("m2", MachineId::of(info)), pki.is_revoked(info).unwrap());
    }
    assert_eq!(hex(&holder_serial("CN=ca", ALL_MACHINES)), "022c17dad96e86d9d74becaaa51d02418e");
}
