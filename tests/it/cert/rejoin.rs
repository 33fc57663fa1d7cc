//! `etcd rejoin`, and `etcd cert init` and `join` on machines that have been members before.

use std::io::Write as _;
use std::time::Duration;

use etcd::certs::{Layout, Leaf, Pki, Purpose, certificates_in};
use etcd::types::clock::unix_time;

use crate::cert::enrol;
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::cert::tokens::secrets::on_terminal;
use crate::durability::damage::flip_all;
use crate::support::cluster::address;

const SETTING: &str = "# The operator's own.\nquota-backend-bytes: 3000000000\n";

fn add_setting(machine: &Machine) {
    let file = std::fs::File::options().append(true).open(machine.certs.home.path("etcd.conf.yml"));
    file.unwrap().write_all(SETTING.as_bytes()).unwrap();
}

fn has_setting(machine: &Machine) -> bool {
    std::fs::read_to_string(machine.certs.home.path("etcd.conf.yml")).unwrap().contains(SETTING)
}

fn wipe(machine: &mut Machine) {
    machine.member.take().unwrap().kill();
    std::fs::remove_dir_all(machine.certs.home.dir().join(format!("{}.etcd", machine.name)))
        .unwrap();
}

#[test]
fn the_first_member_rejoins_after_a_lost_disk_with_authentication_on() {
    let [mut first, mut second, third] = Machine::three(&[]);
    first.as_admin("user add root --no-password").good();
    first.as_admin("auth enable").good();
    let old = first.id_in(&third.wait_for_voters(3));
    first.etcd("rejoin").good();
    wipe(&mut first);
    first.start();
    assert_eq!(first.member.as_mut().unwrap().wait_end().code(), Some(1));
    second.member.take().unwrap().kill();
    assert_refused(&first.etcd("rejoin"), "quorum");
    second.start();
    second.ensure_put("k", "2");
    first.etcd("rejoin").good();
    first.start();
    assert_ne!(first.id_in(&third.wait_for_voters(3)), old);
    first.wait_for_value("k", "2");
}

#[test]
fn a_member_that_cannot_start_for_damage_rejoins_and_keeps_that_store() {
    let [first, mut second, _third] = Machine::three(&[]);
    let data = second.certs.home.path("m2.etcd");
    for (round, kind) in ["member/format", ".wal"].into_iter().enumerate() {
        let old = second.id_in(&first.wait_for_voters(3));
        second.ensure_put("k", kind);
        second.member.take().unwrap().kill();
        flip_all(&data, kind);
        second.start();
        assert_eq!(second.member.as_mut().unwrap().wait_end().code(), Some(1));
        let lock = std::fs::File::open(data.join("lock")).unwrap();
        lock.lock().unwrap();
        assert_refused(&second.etcd("rejoin"), "stop the member");
        assert_eq!(second.id_in(&first.wait_for_voters(3)), old);
        lock.unlock().unwrap();
        let rejoined = second.etcd("rejoin");
        assert!(rejoined.stdout.contains("has a damaged file"), "{}", rejoined.stdout);
        rejoined.good();
        assert_eq!(data.join("set-aside").read_dir().unwrap().count(), round + 1);
        second.start();
        assert_ne!(second.id_in(&first.wait_for_voters(3)), old);
        second.wait_for_value("k", kind);
    }
}

#[test]
fn a_member_moves_and_gets_new_certificates_with_its_data_and_settings() {
    let [first, mut second, mut third] = Machine::three(&[]);
    let listed = first.wait_for_voters(3);
    add_setting(&second);
    second.at = (address::reserve(), address::reserve());
    third.power_off();
    assert_refused(&second.enter("rejoin", ""), "no quorum without this member");
    third.start();
    third.ensure_put("k", "1");
    second.power_off();
    second.enter("rejoin", "").good();
    second.start();
    second.ensure_put("k", "2");
    assert!(has_setting(&second));

    third.power_off();
    let files = Layout::of(&third.certs.path("")).pair(Purpose::Peer, "");
    let long_ago = unix_time() - Duration::from_secs(7200);
    let pki = Pki::open(Layout::of(&first.certs.path("")), long_ago).unwrap();
    let hosts = certificates_in(&files.certificate).remove(0).hosts;
    let validity = pki.validity(Duration::from_secs(60));
    pki.ensure_leaf(
        &files,
        &Leaf { common_name: "m3".to_owned(), hosts, purpose: Purpose::Peer, validity },
        true,
    )
    .unwrap();
    drop(pki);
    let renewed = third.etcd("cert renew");
    assert_refused(&renewed, "has expired");
    assert!(!renewed.stdout.contains("Nothing is due"), "{}", renewed.stdout);
    assert_refused(&third.etcd("rejoin"), "token create --role member --name m3");
    assert_refused(
        &third.etcd(&format!("rejoin {}", first.token("m2", &[]))),
        "the token is for \"m2\"",
    );
    third.etcd(&format!("rejoin {}", first.token("m3", &[]))).good();
    third.start();
    third.wait_for_value("k", "2");
    let now = third.wait_for_voters(3);
    assert_eq!(
        [&second, &third].map(|one| one.id_in(&now)),
        [&second, &third].map(|one| one.id_in(&listed))
    );
    assert!(now.contains(&url(second.at.1)), "{now}");

    let twin = Machine::new("m3");
    assert_refused(&twin.enter("rejoin", &first.token("m3", &[])), "respond");
}

#[test]
fn a_node_with_data_gets_a_name_and_an_address_and_a_started_one_joins_it_by_force() {
    let [mut first, mut second] = ["m1", "m2"].map(|name| {
        let mut machine = Machine::new(name);
        machine.certs.run(&["init", "--issuer", &url(machine.issuer_at)]).good();
        let [client, peer] = [machine.at.0, machine.at.1].map(url);
        let urls = format!(
            "--listen-client-urls={client} --advertise-client-urls={client} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer}"
        );
        machine.etcd(&format!("cert init --config-out=etcd.conf.yml {urls}")).good();
        add_setting(&machine);
        machine.start();
        machine.ensure_put("k", name);
        machine.power_off();
        machine
    });
    first.at = (address::reserve(), address::reserve());
    first.member = Some(enrol::found(&first.certs, first.at));
    first.start_issuer();
    first.wait_for_value("k", "m1");
    assert!(first.wait_for_voters(1).contains(&format!("m1, {}", url(first.at.1))));

    let token = first.token("m2", &[]);
    for command in ["cert join", "join --force --yes"] {
        let refusal = second.enter(command, &token);
        assert_refused(&refusal, "has keys up to revision");
        assert!(!refusal.stderr.contains("--force"), "{}", refusal.stderr);
    }
    for command in ["join --force", "cert join --force", "rejoin --force"] {
        assert_refused(&second.enter(command, &token), "with --accept-loss=data");
    }
    // The token is an argument, and the terminal stays free for the question.
    let client = format!("--client-url={}", url(second.at.0));
    let peer = format!("--peer-url={}", url(second.at.1));
    let mut terminal = on_terminal(&second.certs, &["join", &token, "--force", &client, &peer]);
    terminal.wait_line(&["Type \"data\""]);
    terminal.press("data\n");
    assert!(terminal.end().success());
    for words in ["has keys up to revision", "previous etcd data is kept in"] {
        assert!(terminal.output().contains(words), "{}", terminal.output());
    }
    second.start();
    second.wait_for_voters(2);
    second.wait_for_value("k", "m1");
    assert!(has_setting(&first) && has_setting(&second));
    assert_refused(&second.etcd("cert issue client app"), "nothing can be signed");
}

#[test]
fn a_former_member_joins_again_after_the_quorum_was_lost() {
    let [mut first, mut second, mut third] = Machine::three(&[]);
    for machine in [&mut first, &mut second, &mut third] {
        machine.member.take().unwrap().kill();
    }
    let mut alone = first.command("--config-file=etcd.conf.yml --force-new-cluster");
    first.member = Some(crate::support::process::Process::start(&mut alone));
    first.ensure_put("k", "2");
    second.etcd(&format!("cert join {}", first.token("m2", &[]))).good();
    second.start();
    first.wait_for_voters(2);
    second.wait_for_value("k", "2");
}
