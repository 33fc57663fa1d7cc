//! `etcd cert init` gives only a new cluster `--compact-near-quota`; `join` follows the cluster.

use std::fs;
use std::path::PathBuf;

use crate::cert::enrol;
use crate::cert::machines::Machine;

const LINE: &str = "compact-near-quota: true\n";

fn file(machine: &Machine) -> PathBuf {
    machine.certs.home.path("etcd.conf.yml")
}

fn settings(machine: &Machine) -> String {
    fs::read_to_string(file(machine)).unwrap()
}

#[test]
fn a_new_cluster_compacts_near_the_quota_and_so_does_a_machine_that_joins() {
    let first = Machine::first();
    assert!(settings(&first).contains(LINE), "{}", settings(&first));
    let second = Machine::new("m2");
    second.enter("cert join", &first.token("m2", &[])).good();
    assert!(settings(&second).contains(LINE), "{}", settings(&second));
}

#[test]
fn a_cluster_with_data_keeps_its_history_and_so_does_a_machine_that_joins() {
    let mut first = Machine::first();
    first.power_off();
    fs::write(file(&first), settings(&first).replace(LINE, "")).unwrap();
    first.member = Some(enrol::found(&first.certs, first.at));
    assert!(!settings(&first).contains("compact-near-quota"), "{}", settings(&first));
    first.start_issuer();
    first.ensure_put("k", "2");
    let second = Machine::new("m2");
    second.enter("cert join", &first.token("m2", &[])).good();
    assert!(settings(&second).contains("compact-near-quota: false\n"), "{}", settings(&second));
}
