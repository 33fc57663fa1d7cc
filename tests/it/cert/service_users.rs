//! Administrators and monitors need no etcd user, and `etcdctl` adds one only where a role does not count.

use std::fs;

use crate::cert::CertDir;
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::support::cluster::address;
use crate::support::command::{CommandOutput, TIMEOUTS};
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::wait::eventually;
use crate::support::{backup_unit, reference};

const QUICK_PASSWORDS: &str = "--bcrypt-cost=4";

/// Runs our `etcdctl` with the certificate `clients/CLIENT`, beside the units in the home of `certs`.
pub(super) fn run(certs: &CertDir, url: &str, client: &str, line: &str) -> CommandOutput {
    let mut command = Kind::Ours.etcdctl(url);
    command.current_dir(certs.home.dir()).env("SYSTEMD_UNIT_PATH", certs.home.dir());
    command.args(certs.client_flags(client)).args(line.split(' '));
    CommandOutput::of(&command.output().unwrap())
}

fn apply(certs: &CertDir, url: &str, file: &str, flags: &str) -> CommandOutput {
    fs::write(certs.home.path("users.yaml"), file).unwrap();
    run(certs, url, "admin", format!("auth apply users.yaml {flags}").trim_end())
}

#[test]
fn backups_and_the_archive_need_no_user_however_authentication_is_enabled() {
    let machine = Machine::first();
    let home = machine.certs.home.dir();
    let config = home.join("etcd.conf.yml");
    let unit = format!(
        "[Service]\nWorkingDirectory={}\nExecStart=/usr/bin/etcd --config-file={}\n",
        home.display(),
        config.display()
    );
    fs::write(home.join("etcd.service"), unit).unwrap();
    fs::write(home.join("etcd-backup.service"), "[Service]\n").unwrap();
    let as_admin = |line| run(&machine.certs, &url(machine.at.0), "admin", line).good();
    as_admin("user add root --no-password");
    as_admin("auth enable");

    let mut backup = backup_unit::command(&home.join("backups"));
    backup.args(TIMEOUTS).env("SYSTEMD_UNIT_PATH", home);
    let saved = CommandOutput::of(&backup.output().unwrap()).good();
    assert!(!saved.stderr.contains("not recorded"), "{saved:?}");
    let mut archive = Kind::Ours.command("etcdctl");
    archive.args(["archive", "run", "--service"]).env("SYSTEMD_UNIT_PATH", home);
    Process::start(archive.env("ETCDCTL_ARCHIVE", home.join("archive")))
        .wait_line("a first snapshot", |line| line.starts_with("Restorable").then_some(()));

    assert_eq!(as_admin("auth init").stdout, "Authentication is enabled\n");
    as_admin("auth disable");
    as_admin("user delete root");
    assert_eq!(as_admin("auth init").stderr, "");
    assert_eq!(as_admin("user list").stdout, "root\n");
}

#[test]
fn a_file_adds_no_user_for_the_services_and_keeps_those_of_an_earlier_release() {
    let certs = CertDir::ready();
    let server = certs.server_with(&[QUICK_PASSWORDS]);
    let url = server.url();
    let as_admin = |line| run(&certs, &url, "admin", line).good().stdout;
    // No user can take the rights of an administrator's certificate away.
    apply(&certs, &url, "users: {web: [], admin: []}", "").good();
    apply(&certs, &url, "users: {web: []}", "--accept-loss=access").good();
    assert_eq!(as_admin("user list"), "root\nweb\n");

    apply(&certs, &url, "users: {web: [], admin: [root]}", "").good();
    as_admin("user add etcd-issuer --no-password");
    as_admin("role add etcd:join");
    as_admin("user grant-role etcd-issuer etcd:join");
    apply(&certs, &url, "users: {web: []}", "").good();
    for file in ["users: {web: [], admin: []}", "users: {web: [], etcd-issuer: []}"] {
        assert_refused(&apply(&certs, &url, file, ""), "older than 1.3.0");
    }
    assert_eq!(as_admin("user list"), "admin\netcd-issuer\nroot\nweb\n");
    assert!(as_admin("user get etcd-issuer").ends_with("Roles: etcd:join\n"));
}

#[test]
fn the_administrator_of_another_cluster_gets_a_user() {
    let [certs, other] = [(); 2].map(|()| CertDir::ready());
    other.run(&["issue", "client", "alice", "--role=administrator"]).good();
    let trusted = certs.path("both.crt");
    fs::write(&trusted, certs.read("client-ca.crt") + &other.read("client-ca.crt")).unwrap();
    let flag = format!("--trusted-ca-file={}", trusted.display());
    let server = certs.server_with(&[QUICK_PASSWORDS, &flag]);
    fs::write(other.path("ca.crt"), certs.read("ca.crt")).unwrap();
    run(&other, &server.url(), "alice", "auth init").good();
    assert_eq!(run(&other, &server.url(), "alice", "user list").good().stdout, "alice\nroot\n");
    assert_refused(&run(&other, &server.url(), "admin", "get k"), "permission denied");
}

#[test]
#[ignore = "needs real etcd"]
fn real_etcd_gets_a_user_for_the_administrator_and_admits_a_certificate_for_root() {
    let certs = CertDir::ready();
    let addr = address::reserve();
    certs.run(&["renew", "server", "--san", &addr.ip().to_string()]).good();
    let urls = ["listen", "advertise"].map(|word| format!("--{word}-client-urls=https://{addr}"));
    let kind = Kind::Reference(reference::folder());
    let server = certs.server_of(&kind, &[&urls[0], &urls[1], QUICK_PASSWORDS]);
    let run_as = |client, line| run(&certs, &server.url(), client, line);
    run_as("admin", "auth init").good();
    run_as("admin", "user delete admin").good();
    assert_refused(&run_as("admin", "get k"), "permission denied");

    // The manual's way in, after a revert or a restore.
    certs.run(&["issue", "client", "root", "--role", "administrator"]).good();
    run_as("root", "user add admin --no-password").good();
    run_as("root", "user grant-role admin root").good();
    run_as("admin", "get k").good();
}

#[test]
fn authentication_stays_off_while_a_member_may_need_users() {
    let [first, _second, mut third] = Machine::three(&[]);
    let as_admin = |line| run(&first.certs, &url(first.at.0), "admin", line);
    third.power_off();
    first.ensure_put("k", "2");
    assert_refused(&as_admin("auth init"), "the member m3 does not respond");
    assert_eq!(as_admin("user list").good().stdout, "");
    third.start();
    third.wait_for_value("k", "2");
    as_admin("auth init").good();
    assert_eq!(as_admin("user list").good().stdout, "root\n");
}

#[test]
fn etcdctl_serves_a_monitor_and_says_what_its_role_does_not_permit() {
    let machine = Machine::first();
    machine.etcd("cert issue client prometheus --role=monitor").good();
    let run_as = |client, line| run(&machine.certs, &url(machine.at.0), client, line);
    let check = || {
        for line in ["endpoint health --cluster", "endpoint status", "member list", "alarm list"] {
            run_as("prometheus", line).good();
        }
        for line in ["get k", "put k v", "top"] {
            let refused = run_as("prometheus", line);
            assert_refused(&refused, "the certificate \"prometheus\" has the role monitor");
            assert!(!refused.stderr.contains("root role"), "{refused:?}");
        }
    };
    check();
    let report = eventually("doctor's finding", || {
        let report = run_as("prometheus", "doctor --command-timeout=5s").stdout;
        report.contains("no-authentication").then_some(report)
    });
    assert!(report.contains("every application may read"), "{report}");
    run_as("admin", "user add root --no-password").good();
    run_as("admin", "auth enable").good();
    check();
}
