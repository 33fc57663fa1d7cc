//! The backup units beside an `etcd.service` that has another CA's certificates.

use std::fs;

use etcd::certs::Purpose;

use super::run;
use crate::support::backup_unit;
use crate::support::cluster::address;
use crate::support::command::TIMEOUTS;
use crate::support::pki::{Pki, valid};
use crate::support::process::Process;
use crate::support::server::{Kind, Server};

#[test]
fn the_units_connect_by_the_settings_of_the_member_also_after_auth_init() {
    let pki = Pki::new();
    let url = format!("https://{}", address::reserve());
    let host = url.trim_start_matches("https://").split(':').next().unwrap();
    pki.issue("server", Purpose::Server, &[host], valid());
    let mut flags = pki.server_flags();
    flags.extend(["listen", "advertise"].map(|kind| format!("--{kind}-client-urls={url}")));
    let mut flags = Vec::from_iter(flags.iter().map(String::as_str));
    flags.push("--bcrypt-cost=4");
    let server = Server::start_with(&Kind::Ours, "https", &flags);
    let home = server.home();
    let unit = format!("[Service]\nExecStart=/usr/bin/etcd {}\n", flags.join(" "));
    fs::write(home.join("etcd.service"), unit).unwrap();
    fs::write(home.join("etcd-backup.service"), "[Service]\n").unwrap();
    let mut backup = backup_unit::command(&home.join("backups"));
    backup.args(TIMEOUTS).env("SYSTEMD_UNIT_PATH", home);
    let refused = run(&mut backup);
    assert!(refused.stderr.contains("in the member's configuration; set ETCDCTL_"), "{refused:?}");

    pki.issue("server", Purpose::Peer, &[host], valid());
    run(&mut backup).good();
    let unit = include_str!("../../../systemd/etcd-archive.service");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/etcdctl "));
    let mut archive = Kind::Ours.command("etcdctl");
    archive.args(line.unwrap().split(' ')).env("SYSTEMD_UNIT_PATH", home);
    Process::start(archive.env("ETCDCTL_ARCHIVE", home.join("archive")))
        .wait_line("a first snapshot", |line| line.starts_with("Restorable").then_some(()));

    let mut init = Kind::Ours.etcdctl(&url);
    init.args(["auth", "init"]).args(pki.client_flags("client")).env("SYSTEMD_UNIT_PATH", home);
    let added = run(&mut init).good().stdout;
    assert!(added.contains("Role etcd:snapshot is granted to user server"), "{added}");
    run(&mut backup).good();
    let of_client =
        [("ETCDCTL_CERT", pki.file("client.crt")), ("ETCDCTL_KEY", pki.file("client.key"))];
    fs::remove_file(pki.file("server.key")).unwrap();
    assert!(run(&mut backup).stderr.contains("server.key: no such file"));
    run(backup.envs(of_client)).good();
}
