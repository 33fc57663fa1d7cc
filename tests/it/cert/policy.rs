//! A machine that joins or rejoins by token takes over the cluster's policy, or stops for a key.

use std::fs;
use std::net::SocketAddr;

use etcd::config::Policy;
use serde_json::{Value, json};

use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::process::Process;
use crate::support::wait::eventually;

const LOSS: &str = "Loss of encryption: the cluster encrypts its data";
const STRICT: &str = "encryption-key=encryption.key audit-log-output=first.log \
    audit-log-mode=refuse audit-log-rotation-config-json={\"maxbackups\":3} \
    quota-backend-bytes=3000000000 auto-compaction-mode=revision auto-compaction-retention=5000";

fn read(machine: &Machine, name: &str) -> String {
    fs::read_to_string(machine.certs.home.path(name)).unwrap()
}

/// Runs one of our programs on a machine whose units are the files in its directory.
fn run(machine: &Machine, line: &str) -> CommandOutput {
    let home = &machine.certs.home;
    let mut words = line.split_whitespace();
    let mut command = home.program(words.next().unwrap());
    command.args(words).env("SYSTEMD_UNIT_PATH", home.dir());
    CommandOutput::of(&command.output().unwrap())
}

fn restart(machine: &mut Machine) {
    if let Some(mut member) = machine.member.take() {
        member.kill();
    }
    let mut command = machine.command("--config-file=etcd.conf.yml");
    command.env("SYSTEMD_UNIT_PATH", machine.certs.home.dir());
    machine.member = Some(Process::start(&mut command));
    machine.wait_for_value("k", "1");
}

fn make_strict(machine: &mut Machine) {
    run(machine, "etcdutl encryption keygen encryption.key").good();
    run(machine, &format!("etcd config set --config-file=etcd.conf.yml {STRICT}")).good();
    restart(machine);
}

/// Runs the command in a refusal, and returns the flag that it names.
fn follow_advice(machine: &Machine, refusal: &CommandOutput) -> String {
    let (_, advice) = refusal.stderr.split_once(LOSS).unwrap();
    run(machine, advice.split('`').nth(1).unwrap()).good();
    let (_, flag) = advice.split_once("repeat the command with ").unwrap();
    flag.split(". ").next().unwrap().to_owned()
}

/// Waits for a report of doctor that has all these texts.
fn doctor_says(machine: &Machine, texts: &[&str]) -> String {
    let login = "--cacert=pki/ca.crt --cert=pki/clients/admin.crt --key=pki/clients/admin.key";
    let doctor =
        format!("etcdctl doctor --command-timeout=20s --endpoints={} {login}", url(machine.at.0));
    eventually("doctor's report", || {
        let report = run(machine, &doctor).stdout;
        eprintln!("{report}");
        texts.iter().all(|text| report.contains(text)).then_some(report)
    })
}

#[test]
fn an_encrypted_cluster_admits_a_machine_only_with_a_key_or_with_consent() {
    let mut first = Machine::first();
    make_strict(&mut first);
    // If the member stalls, the issuer cannot refuse in advance, and the machine stops later.
    let token = eventually("a refusal by the issuer", || {
        let token = first.token("m2", &[]);
        let refused = Machine::new("m2").enter("join", &token);
        assert_refused(&refused, LOSS);
        refused.stderr.contains("The token was not spent").then_some(token)
    });
    first.wait_for_voters(1);

    let mut second = Machine::new("m2");
    assert_refused(&second.enter("join --encryption-key=missing", &token), "cannot read");
    let flag = follow_advice(&second, &second.enter("join", &token));
    second.enter(&format!("join {flag}"), &token).good();
    restart(&mut second);
    second.ensure_put("audited-key", "1");
    assert!(read(&second, "audit/audit.log").contains("audited-key"));
    run(&second, &format!("etcdutl encryption status --data-dir=m2.etcd {flag}")).good();
    let report = doctor_says(&first, &["versions, settings,"]);
    assert!(!report.contains("settings-differ"), "{report}");

    let mut third = Machine::new("m3");
    third.certs.home.write("etcd.conf.yml", "quota-backend-bytes: 4000000000\n");
    let token = first.token("m3", &[]);
    assert_refused(&third.enter("join --force --yes", &token), LOSS);
    let joined = third.enter("join --force --accept-loss=encryption", &token).good();
    let difference = "quota-backend-bytes is 4000000000 here, and 3000000000 in the cluster";
    assert!(joined.stderr.contains(difference), "{}", joined.stderr);
    restart(&mut third);
    doctor_says(&second, &["--encryption-key is set on m", "unset on m3", "4000000000 on m3"]);
}

fn restart_issuer_for(machine: &mut Machine, endpoint: SocketAddr) {
    machine.issuer.take().unwrap().kill();
    let own = std::mem::replace(&mut machine.at.0, endpoint);
    machine.start_issuer();
    machine.at.0 = own;
}

#[test]
fn a_replacement_needs_a_key_also_if_its_issuer_knows_no_policy() {
    let [mut first, mut second, mut third] = Machine::three(&[]);
    make_strict(&mut first);
    doctor_says(&second, &["--audit-log-output is file on m1; unset on m"]);
    make_strict(&mut second);
    third.power_off();
    fs::remove_dir_all(third.certs.home.path("m3.etcd")).unwrap();
    let former = third.id_in(&first.wait_for_voters(3));

    restart_issuer_for(&mut first, address::reserve());
    let token = first.token("m3", &[]);
    let refused = eventually("a member's report", || {
        let refused = third.enter("rejoin", &token);
        assert_eq!(refused.code, Some(1), "{}", refused.stdout);
        refused.stderr.contains(LOSS).then_some(refused)
    });
    assert_eq!(third.id_in(&second.wait_for_voters(3)), former);

    let endpoint = first.at.0;
    restart_issuer_for(&mut first, endpoint);
    let flag = follow_advice(&third, &refused);
    eventually("the repair", || {
        let repaired = third.enter(&format!("rejoin {flag}"), &token);
        eprintln!("{}", repaired.stderr);
        (repaired.code == Some(0)).then_some(())
    });
    restart(&mut third);
    let report = doctor_says(&second, &["versions, settings,"]);
    assert!(!report.contains("settings-differ"), "{report}");
}

fn restart_with(machine: &mut Machine, settings: &str) {
    run(machine, &format!("etcd config set --config-file=etcd.conf.yml {settings}")).good();
    restart(machine);
}

#[test]
fn a_port_without_metrics_reports_the_policy_and_a_taken_stdout_becomes_a_file() {
    let mut first = Machine::first();
    let http = url(address::reserve());
    let shared = "audit-log-output=stdout quota-backend-bytes=3000000000";
    restart_with(&mut first, &format!("listen-client-http-urls={http} {shared}"));

    let second = Machine::new("m2");
    second.certs.home.write("etcd.conf.yml", "log-outputs: [stdout]\n");
    let joined = second.enter("join --force", &first.token("m2", &[])).good();
    assert!(joined.stderr.contains("write their audit log to stdout"), "{}", joined.stderr);
    let settings = read(&second, "etcd.conf.yml");
    for text in ["quota-backend-bytes: 3000000000", "compact-near-quota: true", "audit/audit.log"] {
        assert!(settings.contains(text), "{settings}");
    }
}

#[test]
fn a_machine_without_a_key_is_refused_if_no_member_reports_the_policy() {
    let mut first = Machine::first();
    let second = Machine::new("m2");
    second.enter("join", &first.token("m2", &[])).good();
    let closed = address::reserve();
    restart_with(&mut first, &format!("advertise-client-urls={}", url(closed)));
    eventually("the new client URL", || {
        first.as_admin("member list").stdout.contains(&url(closed)).then_some(())
    });
    restart_issuer_for(&mut first, closed);

    let token = first.token("m2", &[]);
    eventually("the refusal", || {
        let refused = second.enter("rejoin", &token);
        assert_eq!(refused.code, Some(1), "{}", refused.stdout);
        eprintln!("{}", refused.stderr);
        refused.stderr.contains("Loss of encryption: the cluster may encrypt").then_some(())
    });
}

#[test]
fn every_setting_of_a_released_policy_is_read() {
    let sample = include_str!("../../released/policy/policy.json");
    let policy = Policy::from_json(sample).unwrap();
    assert_eq!(json!(policy), serde_json::from_str::<Value>(sample).unwrap());
}

fn install_timer(machine: &Machine, settings: &str) {
    let home = &machine.certs.home;
    let defaults = "BACKUP_BY_DEFAULT=true\nBACKUP_MAX_DISK_PERCENT=25\n";
    let files = [home.write("backup-defaults.conf", defaults), home.write("backup.conf", settings)];
    let lines = files.map(|file| format!("EnvironmentFile={}\n", file.display())).concat();
    home.write("etcd-backup.service", format!("[Service]\nEnvironment=BACKUP_KEEP=7\n{lines}"));
}

fn join_as_service(first: &Machine, second: &Machine, flags: &str) -> CommandOutput {
    let dir = second.certs.home.dir().display().to_string();
    let unit =
        format!("WorkingDirectory={dir}\nEnvironment=ETCD_PKI_DIR={dir}/pki\nExecStart=etcd");
    second.certs.home.write("etcd.service", format!("[Service]\n{unit}\n"));
    let token = first.token("m2", &[]);
    let urls = format!("--client-url={} --peer-url={}", url(second.at.0), url(second.at.1));
    run(second, &format!("etcd join {token} --pki-dir={dir}/pki {urls} {flags}")).good()
}

#[test]
fn the_settings_of_the_backups_are_taken_over_and_compared() {
    let mut first = Machine::first();
    let key = run(&first, "etcdctl archive keygen identity").good().stdout;
    let shared = format!("BACKUP_ENCRYPT_TO={key}BACKUP_MAX_DISK_PERCENT=40\n");
    install_timer(&first, &format!("{shared}BACKUP_KEEP=30\nETCDCTL_USER=root:secret\n"));
    restart(&mut first);

    let mut second = Machine::new("m2");
    install_timer(&second, "BACKUP_KEEP=3");
    let joined = join_as_service(&first, &second, "");
    assert!(joined.stderr.contains("BACKUP_KEEP is 3 here, and 30 in"), "{}", joined.stderr);
    assert_eq!(read(&second, "backup.conf"), format!("BACKUP_KEEP=3\n{shared}"));

    restart(&mut second);
    doctor_says(&first, &["NOTE backups-differ", "BACKUP_KEEP is 3 on m2; 30 on m1"]);
    second.certs.home.write("backup.conf", "");
    doctor_says(&first, &["WARNING backups-differ", "unset on m2"]);
    fs::remove_file(second.certs.home.path("backup.conf")).unwrap();
    doctor_says(&first, &["the backup settings of m2: the member does not report these settings"]);
}
