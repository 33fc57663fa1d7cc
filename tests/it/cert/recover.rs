//! `etcd recover` and the standby, on machines without systemd. The packages' life test has the service.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::cert::enrol;
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::support::command::CommandOutput;
use crate::support::server::Kind;
use crate::support::wait::eventually;

const BUMP: i64 = 1_000_000_000;

impl Machine {
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.certs.home.dir().join(name)
    }

    pub(super) fn settings(&self) -> String {
        fs::read_to_string(self.file("etcd.conf.yml")).unwrap()
    }

    fn revision(&self) -> i64 {
        self.as_admin("get k -w json").good().json()["header"]["revision"].as_i64().unwrap()
    }

    pub(super) fn back_up(&self) -> String {
        let path = self.file("etcd-20260102T030405Z.db").display().to_string();
        self.as_admin(&format!("snapshot save {path}")).good();
        path
    }

    fn stop_member(&mut self) {
        self.member.take().unwrap().kill();
    }

    /// Waits for the member's end, and returns its log.
    pub(super) fn exits_with(&mut self, text: &str) -> String {
        let mut member = self.member.take().unwrap();
        member.wait_end();
        let log = member.output().join("\n");
        assert!(log.contains(text), "{log}");
        log
    }

    fn rejoin(&mut self) {
        self.etcd("rejoin").good();
        self.start();
    }

    fn wait_for_learners(&self, voters: usize, learners: usize) -> String {
        eventually("the members", || {
            let listed = self.as_admin("member list").stdout;
            let count = |end| {
                listed.lines().filter(|it| it.contains(", started,") && it.ends_with(end)).count()
            };
            ([count("false"), count("true")] == [voters, learners]).then_some(listed)
        })
    }
}

pub(super) fn assert_says(output: &CommandOutput, texts: &[&str]) {
    for text in texts {
        assert!(output.stdout.contains(text), "no {text:?} in {}", output.stdout);
    }
}

#[test]
fn a_backup_replaces_a_cluster_only_by_force_and_the_former_members_serve_nothing() {
    let [mut first, mut second, mut third] = Machine::three(&[]);
    let backup = first.back_up();
    first.ensure_put("k", "mistake");
    let seen = first.revision();
    assert_refused(&first.etcd("recover --yes"), "a quorum still serves");
    let refused = first.etcd(&format!("recover {backup} --yes"));
    assert_refused(&refused, &format!("m1 has newer data, up to revision {seen}"));
    assert_says(
        &refused,
        &[
            "the data is from 2026-01-02 03:04:05Z",
            &format!("to {seen}, and any later"),
            "the member m3",
        ],
    );
    assert!(!refused.stderr.contains("--"), "a way around the guard: {}", refused.stderr);
    let accepting =
        |losses| first.etcd(&format!("recover {backup} --dry-run --accept-loss={losses}"));
    assert_refused(&accepting("data"), "Loss of quorum");
    assert_says(&accepting("data,quorum").good(), &["Loss of data", "Nothing was changed"]);
    let forced = format!("recover {backup} --force");
    first.etcd(&format!("{forced} --dry-run")).good();
    assert_refused(&first.etcd(&forced), "confirm with --yes");
    assert_refused(&first.etcd(&format!("{forced} --yes")), "stop it");
    assert_refused(&first.etcd("recover etcd.conf.yml --force --yes"), "etcd.conf.yml");
    assert_eq!(first.etcd("recover --to-time=1m --yes").code, Some(2));
    assert_eq!(first.etcd("recover --archive= --yes").code, Some(2));
    assert!(!first.file("m1.etcd/recovering").exists());
    first.wait_for_value("k", "mistake");

    let settings = first.settings();
    first.stop_member();
    first.etcd(&format!("{forced} --yes")).good();
    first.start();
    first.wait_for_value("k", "1");
    assert_eq!((first.revision(), first.settings()), (seen + BUMP, settings));
    assert!(first.as_admin(&format!("get k --rev={seen}")).stderr.contains("compacted"));
    for former in [&mut second, &mut third] {
        former.exits_with("has replaced the cluster");
    }
    assert_refused(&second.etcd(&format!("{forced} --yes")), "already recovered");
    // They remember it when the recovered member is away.
    first.stop_member();
    for former in [&mut second, &mut third] {
        former.start();
        former.exits_with("has replaced the cluster");
    }
    first.start();
    first.wait_for_value("k", "1");
    second.rejoin();
    third.rejoin();
    third.wait_for_voters(3);
    third.wait_for_value("k", "1");

    // Nothing was deleted, so the restore can be taken back.
    first.stop_member();
    let kept =
        fs::read_dir(first.file("m1.etcd/set-aside")).unwrap().next().unwrap().unwrap().path();
    first.etcd(&format!("recover {} --force --yes", kept.display())).good();
    first.start();
    first.wait_for_value("k", "mistake");
    assert_eq!(first.revision(), seen + 2 * BUMP);
}

#[test]
fn a_forced_member_stops_for_a_recovery_elsewhere_even_if_the_setting_is_forgotten() {
    let [mut forced, mut second, mut third] = Machine::three(&[]);
    second.wait_for_value("k", "1");
    for machine in [&mut forced, &mut second, &mut third] {
        machine.stop_member();
    }
    second.etcd("recover --yes").good();
    let settings = forced.settings();
    fs::write(forced.file("etcd.conf.yml"), format!("{settings}force-new-cluster: true\n"))
        .unwrap();
    forced.start();
    forced.ensure_put("k", "forced");
    second.start();
    forced.exits_with("has replaced the cluster");
    forced.start();
    assert!(!forced.exits_with("has replaced the cluster").contains("ready to serve"));

    fs::write(forced.file("etcd.conf.yml"), settings).unwrap();
    second.wait_for_value("k", "1");
    forced.rejoin();
    forced.wait_for_voters(2);
    forced.wait_for_value("k", "1");
}

#[test]
fn a_recovery_that_is_killed_at_any_step_is_repeated_and_acts_once() {
    let mut first = Machine::first();
    let mut survivor = Machine::new("m2");
    survivor.enter("cert join", &first.token("m2", &[])).good();
    let key = survivor.file("master.key");
    let keygen = Command::new(Kind::Ours.program("etcdutl"))
        .args(["encryption", "keygen"])
        .arg(&key)
        .output();
    assert!(keygen.unwrap().status.success());
    let more =
        format!("wal-dir: {}\nencryption-key: {}\n", survivor.file("wal").display(), key.display());
    fs::write(survivor.file("etcd.conf.yml"), survivor.settings() + &more).unwrap();
    survivor.start();
    first.wait_for_voters(2);
    survivor.ensure_put("k", "a-secret-value");
    let backup = first.back_up();
    let seen = survivor.revision();
    first.power_off();
    survivor.power_off();
    let home = survivor.file("");
    let shell = |line| {
        assert!(
            Command::new("sh").args(["-ec", line]).current_dir(&home).status().unwrap().success(),
            "{line}"
        )
    };
    shell("tar cf before.tar m2.etcd wal pki/member.json");
    for (source, step) in
        ["", &backup].into_iter().flat_map(|source| (1..=4).map(move |step| (source, step)))
    {
        shell("rm -r m2.etcd wal; tar xpf before.tar");
        let command = format!("recover {source} --yes --pki-dir=pki");
        let killed = survivor
            .command(&command)
            .env("FAIL_POINT", format!("exchange:{step}"))
            .output()
            .unwrap();
        assert_eq!(killed.status.code(), None, "{step}: {killed:?}");
        if [2, 3].contains(&step) {
            survivor.start();
            survivor.exits_with("recover");
        }
        survivor.etcd(&command).good();
        shell(
            "test $(ls m2.etcd/set-aside | wc -l) = 1; test ! -e m2.etcd/recovering -a ! -e m2.etcd/.unfinished",
        );
        shell("! grep -r a-secret-value m2.etcd wal");
        survivor.start();
        survivor.wait_for_value("k", "a-secret-value");
        assert_says(&survivor.etcd("recover").good(), &["already the only member"]);
        assert_eq!(survivor.revision(), seen + BUMP, "{source} {step}");
        survivor.stop_member();
    }
}

#[test]
fn a_standby_is_never_promoted_blocks_no_join_and_takes_over() {
    let mut first = Machine::first();
    let [mut standby, mut second] = ["far", "m2"].map(Machine::new);
    standby.enter("cert join", &first.token("far", &["--standby"])).good();
    standby.start();
    second.enter("cert join", &first.token("m2", &[])).good();
    second.start();
    let id = standby.id_in(&first.wait_for_learners(2, 1));
    assert!(first.as_admin(&format!("member promote {id}")).stderr.contains("is a standby"));
    assert_says(&standby.etcd("rejoin").good(), &["neither needs repair"]);
    standby.stop_member();
    fs::remove_dir_all(standby.file("far.etcd")).unwrap();
    assert_refused(&standby.etcd("recover --force --yes"), "holds no data");
    standby.rejoin();
    first.wait_for_learners(2, 1);
    first.ensure_put("k", "2");
    eventually("the standby's copy", || {
        (standby.as_admin("get k --consistency=s").stdout == "k\n2\n").then_some(())
    });

    eventually("its mark", || fs::read(standby.file("far.etcd/member/contact")).ok()?.pop());
    standby.stop_member();
    first.ensure_put("k", "3");
    second.stop_member();
    eventually("the lost quorum", || {
        let refused = standby.etcd("recover --yes");
        assert_refused(&refused, "m1 has newer data");
        (!refused.stderr.contains("quorum")).then_some(())
    });
    first.stop_member();
    assert_says(
        &standby.etcd("recover --dry-run").good(),
        &["Production stops", "no other member with data was reachable"],
    );
    assert_says(&standby.etcd("recover --yes").good(), &["last known to be up to date"]);
    assert!(!standby.settings().contains("standby"));
    standby.start();
    standby.wait_for_value("k", "2");
    // The first site returns with a quorum of its own.
    first.start();
    second.start();
    for former in [&mut first, &mut second] {
        assert!(!former.exits_with("has replaced the cluster").contains("ready to serve"));
    }
    first.rejoin();
    second.rejoin();
    first.wait_for_voters(3);
    let token = first.token("far", &["--standby"]);
    standby.stop_member();
    first.ensure_put("other", "1");
    standby.enter("rejoin", &token).good();
    standby.start();
    first.wait_for_learners(2, 1);
    first.wait_for_value("k", "2");
}

#[test]
fn after_all_machines_are_lost_clients_keep_their_certificates_and_their_revocations() {
    let mut lost = Machine::first();
    for command in ["issue client app", "issue client stolen", "revoke stolen"] {
        lost.etcd(&format!("cert {command}")).good();
    }
    let backup = lost.back_up();
    lost.power_off();
    let [key, ca, crl] = ["pki-issuer/ca/root.key", "pki/client-ca.crt", "pki/client.crl"]
        .map(|name| lost.file(name).display().to_string());

    // The operator has started the new machine too early, and then forgets files.
    let mut new = Machine::new("m1");
    new.member = Some(enrol::found(&new.certs, new.at));
    new.wait_for_voters(1);
    let empty = new.back_up();
    let recover = format!("cert recover {key} --issuer={}", url(new.issuer_at));
    assert_refused(&new.etcd(&recover), "--force");
    assert_refused(&new.etcd(&format!("{recover} --force")), "stop the member");
    new.stop_member();
    let warned = new.etcd(&format!("{recover} --force --trust={ca}")).good();
    assert!(warned.stderr.contains("accepted again"), "{}", warned.stderr);
    assert_eq!(new.etcd(&format!("{recover} --force --trust={ca},{crl}")).good().stderr, "");
    assert_refused(&new.etcd(&format!("recover {backup} --yes")), "etcd init");
    assert_says(&new.etcd("cert init --config-out=etcd.conf.yml").good(), &["etcd recover BACKUP"]);
    new.start();
    new.exits_with("data is still missing");
    assert_refused(&new.etcd("recover --yes"), "data is still missing");
    assert_refused(&new.etcd(&format!("recover {empty} --yes")), "the backup is empty");
    assert_says(
        &new.etcd(&format!("recover {backup} --yes")).good(),
        &["1; authentication is off"],
    );
    new.start();
    new.wait_for_value("k", "1");
    eventually("the old client", || new.admits(&lost.certs, "app").then_some(()));
    assert!(!new.admits(&lost.certs, "stolen"));
    assert!(!new.admits(&lost.certs, "admin"));
}
