//! Names in server certificates: those of the whole cluster, and those of one member.

use etcd::certs::certificates_in;

use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::support::wait::eventually;

const BALANCER: &str = "etcd.example.org";

fn has(machine: &Machine, file: &str, name: &str) -> bool {
    certificates_in(&machine.certs.path(file))[0].is_for(name)
}

fn wait_until_served(machine: &Machine, name: &str) {
    let verify = format!("cert verify {} --server-name={name}", url(machine.at.0));
    eventually(name, || (machine.etcd(&verify).code == Some(0)).then_some(()));
}

#[test]
fn a_name_is_set_once_and_stays_until_it_is_removed() {
    let first = Machine::first();
    let mut second = Machine::new("m2");
    second.enter("cert join", &first.token("m2", &["--can-issue"])).good();
    second.start();
    second.start_issuer();
    first.wait_for_voters(2);
    for bad in ["https://lb:2379", "issuer.etcd.invalid"] {
        assert_refused(&second.etcd(&format!("cert names add lb {bad}")), bad);
    }
    second.etcd(&format!("cert names add {BALANCER}")).good();
    assert_eq!(first.etcd("cert names list").good().stdout.trim(), BALANCER);
    let mut third = Machine::new("m3");
    third.enter("cert join", &first.token("m3", &[])).good();
    assert!(has(&third, "server.crt", BALANCER) && !has(&third, "peer.crt", BALANCER));
    third.start();
    first.wait_for_voters(3);
    let all = [&first, &second, &third];
    all.iter().for_each(|machine| wait_until_served(machine, BALANCER));

    second.etcd("cert renew server --san=own.example.org").good();
    // These certificates get no recorded successor, and must not hold up the rotation.
    for name in ["server.crt", "peer.crt", "clients/admin.crt"] {
        std::fs::remove_file(third.certs.path(name)).unwrap();
    }
    third.enter("rejoin", &first.token("m3", &["--san=granted.example.org"])).good();
    for verb in ["start", "finish"] {
        first
            .etcd(&format!("cert rotate-ca {verb} --timeout=60s --endpoints={}", url(first.at.0)))
            .good();
    }
    second.enter("cert join", &first.token("m2", &["--can-issue"])).good();
    assert!(
        has(&second, "server.crt", "own.example.org")
            && has(&third, "server.crt", "granted.example.org")
    );
    all.iter().for_each(|machine| wait_until_served(machine, BALANCER));
    assert_eq!(second.etcd("cert names list").good().stdout.trim(), BALANCER);

    let address = first.at.0.ip().to_string();
    assert_refused(&first.etcd("cert names remove typo.example.org"), "no server certificate");
    first.etcd(&format!("cert names remove {BALANCER} own.example.org {address}")).good();
    for machine in all {
        eventually("the removal", || (!has(machine, "server.crt", BALANCER)).then_some(()));
        assert!(
            has(machine, "server.crt", &address) && !has(machine, "server.crt", "own.example.org")
        );
    }
}
