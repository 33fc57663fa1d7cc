//! `etcd prepare`, and the same `etcd join` on every machine.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use etcd_pki::issuer::{FirstToken, Token};

use crate::cert::issuers::has_file;
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::cert::{CertDir, enrol};
use crate::support::clock::ClockOffset;
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::home::Home;
use crate::support::process::Process;
use crate::support::wait::eventually;

/// No address of this machine. Only the token of the member with this address is used, so nothing calls it.
const ELSEWHERE: &str = "203.0.113.77";

/// The computer on which `etcd prepare` has run.
struct Workstation {
    home: Home,
    /// A clock by which the tokens have expired.
    late: ClockOffset,
}

impl Workstation {
    /// Each machine has a host of its own, and their issuers have the same port.
    fn prepare<const N: usize>(names: [&'static str; N]) -> (Self, [Machine; N]) {
        let port = address::reserve().port();
        let mut machines = names.map(Machine::new);
        let mut line = format!("etcd prepare --out=out --ttl=1h --issuer-port={port}");
        for (number, machine) in (120..).zip(&mut machines) {
            let host = address::further_host(number);
            let at = |port| SocketAddr::from((host, port));
            machine.at = (at(machine.at.0.port()), at(machine.at.1.port()));
            machine.issuer_at = at(port);
            // As in --initial-cluster, a comma may separate the members.
            let separator = if number == 121 { ',' } else { ' ' };
            line = format!("{line}{separator}{}={host}", machine.name);
        }
        let home = Home::new();
        home.ok(&line);
        let late = ClockOffset::new();
        late.set(Duration::from_secs(2 * 3600));
        (Self { home, late }, machines)
    }

    fn command(&self, machine: &Machine, more: &str) -> Command {
        let urls = format!("--client-url={} --peer-url={}", url(machine.at.0), url(machine.at.1));
        let mut command = machine.command(&format!("join --pki-dir=pki -w json {urls} {more}"));
        command.arg("--token-file").arg(self.home.path(&format!("out/{}.token", machine.name)));
        command
    }

    fn join(&self, machine: &Machine, more: &str) -> CommandOutput {
        let output = CommandOutput::run(&mut self.command(machine, more));
        assert_no_secret(&format!("{output:?}"));
        output
    }

    fn join_late(&self, machine: &Machine) -> CommandOutput {
        CommandOutput::run(self.command(machine, "").envs(self.late.environment()))
    }

    fn first_token_has_keys(&self) -> bool {
        let text = fs::read_to_string(self.home.path("out/m1.token")).unwrap();
        assert_eq!(text.lines().count(), 1);
        FirstToken::of(&Token::parse(&text).unwrap()).is_some()
    }

    /// Starts a join, and returns once it has printed `text`.
    fn begin(&self, machine: &Machine, text: &str) -> Process {
        let mut join = Process::start(&mut self.command(machine, ""));
        join.wait_line(text, |line| line.contains(text).then_some(()));
        join
    }
}

fn assert_no_secret(text: &str) {
    assert!(!text.contains("etcd1.") && !text.contains("PRIVATE KEY"), "{text}");
}

#[track_caller]
pub(super) fn assert_unchanged(output: CommandOutput) {
    let report = output.good().json();
    assert!(report["changed"] == false && report["enrolled"] == true, "{report}");
}

#[track_caller]
pub(super) fn assert_needs_token(output: &CommandOutput, text: &str) {
    assert_refused(output, text);
    assert_eq!(output.json()["needs_token"], true);
}

/// Does what `--now` does, for each machine as soon as its join has ended.
fn start_when_joined(mut joins: Vec<(&mut Machine, Process)>) {
    while !joins.is_empty() {
        let ended = eventually("a join", || joins.iter_mut().position(|it| it.1.has_ended()));
        let (machine, mut join) = joins.remove(ended);
        assert!(join.wait_end().success(), "{:?}", join.output());
        assert_no_secret(&join.output().concat());
        machine.start_issuer();
        machine.start();
    }
}

fn reimage(machine: &mut Machine) {
    machine.power_off();
    machine.certs = Machine::new(machine.name).certs;
}

#[test]
fn prepared_machines_form_one_cluster_and_never_a_second() {
    let (station, [mut first, mut second, mut third]) = Workstation::prepare(["m1", "m2", "m3"]);
    let forgotten_copy = fs::read(station.home.path("out/m1.token")).unwrap();
    let mut of_second = station.begin(&second, "waiting for the issuer");
    let mut interrupted = station.begin(&first, "waiting for the other machines");
    of_second.wait_line("its call", |line| line.ends_with("waits for m3").then_some(()));
    interrupted.kill();
    assert!(!has_file(&first, "ca") && station.first_token_has_keys());
    for machine in [&first, &second] {
        let settings = fs::read_to_string(machine.certs.home.path("etcd.conf.yml")).unwrap();
        assert!(settings.contains("initial-cluster-state: 'existing'"), "{settings}");
    }
    let [of_first, of_third] =
        [&first, &third].map(|it| Process::start(&mut station.command(it, "")));
    start_when_joined(vec![
        (&mut first, of_first),
        (&mut second, of_second),
        (&mut third, of_third),
    ]);
    let members = first.wait_for_voters(3);
    assert!(!station.first_token_has_keys());
    third.ensure_put("k", "1");
    for machine in [&first, &second, &third] {
        machine.wait_for_value("k", "1");
        assert!(has_file(machine, "ca/peer-ca.key") && !has_file(machine, "ca/root.key"));
        eventually("the repeat", || {
            let report = machine.etcd("join --if-needed --dry-run -w json").json();
            report["plan"]["changes"].as_array()?.is_empty().then_some(())
        });
        let before = machine.certs.read("peer.crt");
        assert_unchanged(station.join(machine, "--force"));
        assert_unchanged(station.join_late(machine));
        assert_eq!(machine.certs.read("peer.crt"), before);
    }
    let twin = Machine { at: third.at, ..Machine::new("m3") };
    assert_needs_token(&station.join(&twin, ""), "was used already");

    reimage(&mut first);
    assert_needs_token(&station.join(&first, ""), "has bootstrapped its cluster already");
    station.home.write("out/m1.token", forgotten_copy);
    assert_needs_token(&station.join(&first, ""), "the cluster exists already");
    for machine in [&mut second, &mut third] {
        machine.issuer.take().unwrap().kill();
    }
    assert_refused(&station.join(&first, "--timeout=0s"), "because m2, m3 did not connect");
    // The members repeat their command too, and that is no sign of a new cluster.
    let mut waiting = station.begin(&first, "waiting for the other machines: m2, m3");
    assert_unchanged(station.join(&second, ""));
    assert_unchanged(station.join(&third, "--force"));
    second.start_issuer();
    assert_eq!(waiting.wait_end().code(), Some(1), "{:?}", waiting.output());
    assert!(!has_file(&first, "ca"));
    second.ensure_put("k", "2");
    assert_eq!(second.wait_for_voters(3), members);

    let token = second.token("m1", &["--can-issue"]);
    eventually("the rejoin", || (first.enter("rejoin", &token).code == Some(0)).then_some(()));
    first.start();
    first.wait_for_value("k", "2");
}

#[test]
fn a_single_machine_gives_up_what_it_ran_alone_only_with_consent_and_bootstraps_once() {
    let (station, [mut only]) = Workstation::prepare(["m1"]);
    assert_needs_token(&only.etcd("join --if-needed -w json"), "has not joined");
    assert_needs_token(&station.join_late(&only), "the token expired");
    assert_eq!(station.join(&only, "--san=lb").code, Some(2));
    station.join(&only, "--dry-run").good();
    assert!(!only.certs.path("").exists());

    only.member = Some(enrol::found(&only.certs, only.at));
    only.ensure_put("own", "1");
    only.power_off();
    assert_refused(&station.join(&only, ""), "from another CA");
    assert_refused(&station.join(&only, "--force"), "Loss of data");
    assert_eq!(station.join(&only, "--force --accept-loss=data").good().json()["changed"], true);
    assert_eq!(
        only.certs.read("ca.crt"),
        fs::read_to_string(station.home.path("out/ca.crt")).unwrap()
    );
    assert!(!station.first_token_has_keys());
    assert_unchanged(station.join(&only, ""));
    // Until the first start, the same command repairs the setup, with this machine's CAs.
    fs::remove_file(only.certs.path("peer.crt")).unwrap();
    assert_eq!(station.join(&only, "").good().json()["changed"], true);
    only.start();
    only.ensure_put("k", "1");
    eventually("the member file", || fs::read(only.certs.path("member.json")).ok());

    only.power_off();
    fs::remove_dir_all(only.certs.home.path("m1.etcd")).unwrap();
    assert_needs_token(&station.join(&only, "--force"), "has lost its data");
}

#[test]
fn preparing_again_changes_nothing_and_a_token_is_for_one_machine() {
    const PREPARE: &str = "etcd prepare db1=127.0.0.2 db2=127.0.0.3 --out=pki -w json";
    let out = CertDir::new();
    let run = |line: &str| CommandOutput::run(&mut out.home.command(line));
    for members in ["", "a", "a=b:1", "a=0.0.0.0", "../a=b", "a=b a=c", "a=c b=c", "a=10.0.0.256"] {
        assert_eq!(run(&format!("etcd prepare --out=pki {members}")).code, Some(2), "{members}");
    }
    run(&format!("{PREPARE} --dry-run")).good();
    assert!(!out.path("").exists());
    let made = run(PREPARE).good();
    assert_eq!(made.json()["changed"], true);
    assert_no_secret(&made.stdout);
    assert_eq!(out.contents().len(), 6);
    assert_eq!(["root.key", "db1.token", "db2.token"].map(|name| out.mode(name)), [0o600; 3]);

    let own = address::reserve();
    let here = format!("here={}", own.ip());
    let there = format!("there={ELSEWHERE}");
    for (dir, first, second) in [("a", &here, &there), ("b", &there, &here)] {
        run(&format!("etcd prepare {first} {second} --issuer-port={} --out={dir}", own.port()))
            .good();
        let join = "etcd join --pki-dir=other/pki --timeout=0s";
        let file = format!("{dir}/there.token");
        assert_refused(
            &run(&format!("{join} --token-file={file}")),
            "which is not an address of this machine",
        );
        let visible = run(&format!("{join} {}", fs::read_to_string(out.home.path(&file)).unwrap()));
        assert_eq!(visible.code, Some(2));
        assert_no_secret(&visible.stderr);
    }
    assert!(!out.home.path("other").exists());

    fs::remove_file(out.path("root.key")).unwrap();
    let before = out.contents();
    assert_eq!(run(PREPARE).good().json()["changed"], false);
    assert_refused(&run(&format!("{PREPARE} db3=127.0.0.4")), "was prepared for db1=");
    assert!(out.contents() == before);
    fs::remove_file(out.path("prepared.json")).unwrap();
    assert_refused(&run(PREPARE), "already exists");
}

#[test]
fn the_files_of_a_released_preparation_are_read() {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/prepared");
    let home = Home::new();
    for name in ["prepared.json", "db2.token"] {
        home.write(name, fs::read(samples.join(name)).unwrap());
    }
    let repeated = home.ok(&format!("etcd prepare db1=127.0.0.1 db2={ELSEWHERE} --out=. -w json"));
    assert!(repeated.contains(r#""changed": false"#), "{repeated}");
    let mut join = home.command("etcd join --pki-dir=pki --token-file=db2.token --dry-run");
    assert_refused(
        &CommandOutput::run(&mut join),
        &format!(r#"the token is for "db2" at {ELSEWHERE}"#),
    );
}
