//! `etcd preflight` on members of the Go etcd, running and stopped.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd::certs::Purpose;
use tempfile::TempDir;

use super::exchange::{go_cluster, launch_go};
use super::go_etcd::{GoEtcd, releases};
use super::{assert_says, run};
use crate::support::cluster::Plan;
use crate::support::cluster::address::{host, reserve};
use crate::support::http::send_form;
use crate::support::pki::{Pki, valid};
use crate::support::process::{Process, install};
use crate::support::reference;
use crate::support::server::Kind;
use crate::support::wait::eventually;

const PASSED: &str = "The checks found nothing that blocks the migration.";
const COMPACTION: &str = "as authentication is enabled, only the role root may compact";

pub(super) struct Outcome {
    pub(super) code: Option<i32>,
    said: String,
}

impl Outcome {
    /// The lines under a heading of the report.
    fn section(&self, heading: &str) -> &str {
        let mut sections = self.said.split("\n\n");
        sections.find_map(|section| section.strip_prefix(heading)).unwrap_or_default()
    }

    #[track_caller]
    pub(super) fn passes(&self, parts: &[&str]) {
        assert_eq!((self.code, self.section("Refused:")), (Some(0), ""), "{}", self.said);
        parts.iter().chain(&[PASSED]).for_each(|part| assert_says(&self.said, part));
    }

    #[track_caller]
    pub(super) fn refuses(&self, reason: &str) {
        assert!(self.code == Some(1) && !self.said.contains(PASSED), "{}", self.said);
        assert!(self.section("Refused:").contains(reason), "no {reason:?} in: {}", self.said);
    }
}

/// Every call has flags, `--pid` or a unit, so that none finds the server of another test.
pub(super) fn preflight<S: AsRef<str>>(words: &[S], variables: &[(&str, &str)]) -> Outcome {
    let mut command = Kind::Ours.command("etcd");
    command.env("SYSTEMD_UNIT_PATH", "/nowhere").envs(variables.iter().copied());
    let output = command.arg("preflight").args(words.iter().map(S::as_ref)).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Outcome { code: output.status.code(), said }
}

fn of_process(process: &Process, variables: &[(&str, &str)]) -> Outcome {
    preflight(&["--pid", &process.pid().to_string()], variables)
}

fn of_directory(data: &Path, flags: &[&str]) -> Outcome {
    preflight(&[&[&*format!("--data-dir={}", data.display())], flags].concat(), &[])
}

/// The size, mode and time of change of everything in a directory.
fn listing(directory: &Path) -> BTreeMap<PathBuf, String> {
    let found = fs::metadata(directory).unwrap();
    let facts = format!("{} {:?} {:?}", found.len(), found.permissions(), found.modified());
    let entries = fs::read_dir(directory).into_iter().flatten();
    let below = entries.flat_map(|entry| listing(&entry.unwrap().path()));
    below.chain([(directory.to_owned(), facts)]).collect()
}

#[test]
#[ignore = "needs real etcd"]
fn a_member_of_each_release_passes_running_and_stopped_and_stays_as_it_is() {
    for release in releases() {
        let mut old = GoEtcd::start(&release, &["--max-wals=7"]);
        old.ctl("put a b");
        let id = old.ctl("member list").split(',').next().unwrap().to_owned();
        let running = of_process(&old.process, &[]);
        let data = old.data().display().to_string();
        running.passes(&[&data, &id, "runs etcd 3.", "members: 1", "Space:", "an estimate"]);
        assert_says(running.section("Different:"), "max-wals (flag --max-wals) changes nothing");
        assert_says(running.section("Different:"), "member/snap/db");
        assert_says(&running.said, "a copy of the data was converted");
        let binary = fs::canonicalize(release.join("etcd")).unwrap();
        assert_says(&running.said, &format!("{} is the file to replace", binary.display()));
        let cramped = of_process(&old.process, &[("TMPDIR", "/nowhere")]);
        assert_says(cramped.section("Not checked:"), "the conversion of the database");
        assert!(!running.said.contains("authentication"), "{}", running.said);

        old.process.kill();
        let before = listing(&old.data());
        let scratch = TempDir::new().unwrap();
        let stopped =
            preflight(&["--data-dir", &data], &[("TMPDIR", scratch.path().to_str().unwrap())]);
        assert_eq!(listing(scratch.path()).len(), 1);
        stopped.passes(&[&id, "is stopped; members: 1", "Space:", "an estimate"]);
        assert!(!stopped.section("Not checked:").contains("the database"), "{}", stopped.said);
        assert_eq!(listing(&old.data()), before);
    }
}

#[test]
#[ignore = "needs real etcd"]
fn the_memory_that_the_store_needs_is_compared_with_the_limit() {
    let mut old = GoEtcd::start(&reference::folder(), &[]);
    preflight(&["--pid", &old.process.pid().to_string()], &[])
        .passes(&["the store fits: the trial"]);
    old.process.kill();
    let with_limit = |limit: &str| of_directory(&old.data(), &[&format!("--memory-limit={limit}")]);
    with_limit("1GB").passes(&["of the 1.0 GB of --memory-limit"]);
    with_limit("1MiB").refuses("raise --memory-limit, which is 1 MiB, so that the member has");

    // CentOS 7 knows neither MemoryMax= nor MemoryHigh=.
    let dir = TempDir::new().unwrap();
    let unit = format!("[Service]\nExecStart=/usr/bin/etcd --data-dir={}\n", old.data().display());
    fs::write(dir.path().join("etcd.service"), unit).unwrap();
    let script = dir.path().join("script");
    fs::write(&script, "#!/bin/sh\necho MainPID=0\necho MemoryLimit=1048576\nexit 1\n").unwrap();
    install(&script, &dir.path().join("systemctl"));
    let dir = dir.path().to_str().unwrap();
    preflight::<&str>(&[], &[("SYSTEMD_UNIT_PATH", dir), ("PATH", dir)])
        .refuses("the server's container or service, which is 1 MiB");
}

#[test]
#[ignore = "needs real etcd"]
fn settings_keys_and_data_that_a_start_would_refuse_are_named() {
    let mut old = GoEtcd::start(&reference::folder(), &[]);
    old.process.kill();
    let data = old.data();
    let pki = Pki::new();
    let invalid = of_directory(&data, &["--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA"]);
    invalid.refuses("- none of the cipher suites");
    assert_says(invalid.section("Not checked:"), "certificates and data");
    of_directory(&data, &["--no-such-flag"]).refuses("no-such-flag");
    of_directory(&data, &["--convert-data-dir=false"]).refuses("--convert-data-dir is false");
    of_directory(&data.join("other"), &[]).refuses("holds no data of the Go etcd");
    let with = |variables| preflight(&[format!("--data-dir={}", data.display())], variables);
    with(&[("ETCD_CAFILE", "/ca")][..]).refuses("rename the setting to ETCD_CA_FILE");
    with(&[("ETCD_PEER_CLIENT_CERT_AUHT", "true")])
        .refuses("rename the setting to ETCD_PEER_CLIENT_CERT_AUTH");
    with(&[("ETCD_CLIENT_CERT_AUHT", "false"), ("ETCD_NMAE", "a")]).passes(&["ETCD_NAME?"]);
    let jwt = "--auth-token=jwt,priv-key=/nowhere/jwt.key,sign-method=RS256";
    of_directory(&data, &[jwt]).refuses("/nowhere/jwt.key");
    of_directory(&data, &["--peer-trusted-ca-file=/nowhere/ca"]).refuses("/nowhere/ca");

    let tls = pki.server_flags();
    let urls = ["--listen-client-urls=https://127.0.0.1:1", "--advertise-client-urls=https://a:1"];
    let mut flags: Vec<&str> = tls.iter().map(String::as_str).chain(urls).collect();
    fs::set_permissions(pki.file("server.key"), fs::Permissions::from_mode(0o644)).unwrap();
    fs::set_permissions(&data, fs::Permissions::from_mode(0o755)).unwrap();
    of_directory(&data, &flags).passes(&["server.key has mode 0644"]);
    flags.push("--allow-loose-modes=false");
    let strict = of_directory(&data, &flags);
    strict.refuses("chmod 600");
    strict.refuses("chmod 700");

    fs::write(data.join("member/snap/db"), vec![7; 1 << 16]).unwrap();
    of_directory(&data, &[]).refuses("member/snap/db");
}

#[test]
#[ignore = "needs real etcd"]
fn the_settings_come_from_the_units_of_debian_and_centos() {
    let mut old = GoEtcd::start(&reference::folder(), &[]);
    old.process.kill();
    let units = TempDir::new().unwrap();
    let data = old.data();
    let home = data.parent().unwrap().display();
    let file = units.path().join("etcd.yml");
    let of_unit = |lines: &str| {
        let unit = format!("[Service]\nWorkingDirectory={home}\n{lines}\n");
        fs::write(units.path().join("etcd.service"), unit).unwrap();
        preflight::<&str>(&[], &[("SYSTEMD_UNIT_PATH", units.path().to_str().unwrap())])
    };
    let debian = "Environment=ETCD_DATA_DIR=data ARGS=\nExecStart=/usr/bin/etcd $ARGS";
    of_unit(debian).passes(&["etcd.service", data.to_str().unwrap()]);
    let centos =
        r#"ExecStart=/bin/bash -c "GOMAXPROCS=$(nproc) /usr/bin/etcd --data-dir=\"${DIR}\"""#;
    of_unit(&format!("Environment=DIR=data\n{centos}")).passes(&[data.to_str().unwrap()]);

    fs::write(&file, "data-dir: data\n").unwrap();
    let config = format!("Environment=ETCD_DATA_DIR=other ETCD_CONFIG_FILE={}", file.display());
    let overridden = of_unit(&format!("{debian}\n{config}"));
    overridden.refuses("which is empty, overrides data");
    let layered = of_unit(&format!("{debian}\nEnvironment=ETCD_CONFIG_FILE={}", file.display()));
    assert_says(layered.section("Different:"), "override the file: environment ETCD_DATA_DIR");
}

#[test]
fn the_binary_of_the_unit_go_programs_in_path_and_old_backup_jobs_are_named() {
    let home = TempDir::new().unwrap();
    let dir = home.path().to_str().unwrap();
    let write = |name: &str, text: &str| {
        fs::write(home.path().join(name), text).unwrap();
        fs::set_permissions(home.path().join(name), fs::Permissions::from_mode(0o755)).unwrap();
    };
    write("etcdctl", "\x7fELF");
    write("backup", "#!/bin/sh\ncp -r /opt/etcd/data/member/snap /backup\n");
    write("nightly.service", &format!("[Service]\nExecStart=-{dir}/backup\n"));
    let check = |command: &str, path: &str| {
        write("etcd.service", &format!("[Service]\nExecStart={command}\n"));
        preflight::<&str>(&[], &[("SYSTEMD_UNIT_PATH", dir), ("PATH", path)])
    };
    let server = format!("/opt/none/etcd --data-dir {dir}/etcd");
    for command in [server.clone(), format!("/bin/bash -c \"GOMAXPROCS=$(nproc) {server}\"")] {
        let outcome = check(&command, dir);
        assert_says(&outcome.said, "Binary:   /opt/none/etcd is the file to replace; otherwise");
        let different = outcome.section("Different:");
        assert_says(different, &format!("{dir}/etcdctl comes first in PATH"));
        assert_says(different, &format!("{dir}/backup:2 uses member/snap"));
        assert_says(different, "use `etcdctl snapshot save FILE`");
    }

    let ours = Kind::Ours.program("etcd");
    let path = format!("{}:{dir}", ours.parent().unwrap().display());
    let outcome = check(&format!("{} --data-dir {dir}/etcd", ours.display()), &path);
    assert_says(&outcome.said, &format!("{} is etcd in Rust already", ours.display()));
    assert!(!outcome.said.contains("comes first"), "{}", outcome.said);
}

fn write_v2(address: &str, path: &str, form: &str) {
    eventually("a write of API version 2", || {
        let body = send_form(address, "PUT", path, form).body;
        body.contains("modifiedIndex").then_some(())
    });
}

#[test]
#[ignore = "needs real etcd"]
fn keys_of_api_version_2_pass_unless_users_guard_them() {
    let mut cluster = GoEtcd::cluster(&reference::folder(), 2, &["--enable-v2"]);
    write_v2(&cluster[0].address, "/v2/keys/a", "value=b");
    of_process(&cluster[0].process, &[]).passes(&["v2 keys 1"]);
    cluster[0].process.kill();
    of_directory(&cluster[0].data(), &[]).passes(&["v2 keys 1"]);

    let mut sole = GoEtcd::start(&reference::folder(), &["--enable-v2"]);
    write_v2(&sole.address, "/v2/keys/a", "value=b");
    of_process(&sole.process, &[]).passes(&[]);
    sole.process.kill();
    of_directory(&sole.data(), &[]).passes(&["v2 keys 1", "served only with --enable-v2"]);
    sole.restart();
    let mut add = Command::new(reference::folder().join("etcdctl"));
    let endpoint = format!("--endpoints=http://{}", sole.address);
    add.env_clear().env("ETCDCTL_API", "2").args([&*endpoint, "--total-timeout=60s"]);
    assert!(add.args(["user", "add", "alice:secret"]).output().unwrap().status.success());
    of_process(&sole.process, &[]).passes(&["not imported (v2 users 1"]);
    super::v2::guard(&sole.address);
    of_process(&sole.process, &[]).refuses("v2 users 2");
    sole.process.kill();
    of_directory(&sole.data(), &[]).refuses("v2 users 2");
}

/// Three members with mutual TLS, each with its client address.
fn secure_cluster(release: &Path, pki: &Pki, home: &Path) -> Vec<(Process, String)> {
    let host = host().to_string();
    pki.issue("server", Purpose::Server, &[&host], valid());
    pki.issue("peer", Purpose::Peer, &[&host, "127.0.0.1"], valid());
    let peers = [(); 3].map(|()| format!("https://{}", reserve()));
    let all: Vec<_> = peers.iter().enumerate().map(|(n, url)| format!("m{n}={url}")).collect();
    let start = |(number, peer): (usize, &String)| {
        let url = format!("https://{}", reserve());
        let mut command = Command::new(release.join("etcd"));
        command.env_clear().current_dir(home).args(pki.server_flags()).args(pki.peer_flags()).args(
            [
                format!("--name=m{number}"),
                format!("--listen-client-urls={url}"),
                format!("--advertise-client-urls={url}"),
                format!("--listen-peer-urls={peer}"),
                format!("--initial-advertise-peer-urls={peer}"),
                format!("--initial-cluster={}", all.join(",")),
                "--bcrypt-cost=4".to_owned(),
            ],
        );
        (Process::start(&mut command), url)
    };
    peers.iter().enumerate().map(start).collect()
}

#[test]
#[ignore = "needs real etcd"]
fn a_cluster_with_mutual_tls_and_users_gets_the_list_of_stricter_rules() {
    for release in [reference::folder(), reference::newest()] {
        let pki = Pki::new();
        let home = TempDir::new().unwrap();
        let mut members = secure_cluster(&release, &pki, home.path());
        for line in
            ["user add root:secret", "role add root", "user grant-role root root", "auth enable"]
        {
            eventually(line, || {
                let mut command = Command::new(Kind::Ours.program("etcdctl"));
                command.args(pki.client_flags("client")).args(["--endpoints", &members[0].1]);
                let (is_done, said) = run(command.args(line.split(' ')).arg("--user=root:secret"));
                (is_done || said.contains("already exists")).then_some(())
            });
        }
        let unreached = of_process(&members[0].0, &[("TMPDIR", "/nowhere")]);
        unreached.passes(&["if authentication is enabled", "Space:"]);
        assert_says(unreached.section("Not checked:"), "set ETCDCTL_CERT");

        let files = ["client.crt", "client.key", "ca.crt"].map(|name| pki.file(name));
        let [certificate, key, ca] = files.each_ref().map(|file| file.to_str().unwrap());
        let access = [
            ("ETCDCTL_CERT", certificate),
            ("ETCDCTL_KEY", key),
            ("ETCDCTL_CACERT", ca),
            ("ETCDCTL_USER", "root:secret"),
        ];
        // During an election a login fails, which leaves these facts unchecked.
        let reached = eventually("the facts of the cluster", || {
            let outcome = of_process(&members[0].0, &access);
            ["members: 3", COMPACTION].iter().all(|it| outcome.said.contains(it)).then_some(outcome)
        });
        reached.passes(&["need a login", "until a majority of the members runs this binary"]);
        assert_says(reached.section("Not checked:"), "the other members");

        members[0].0.signal("TERM");
        members[0].0.wait_end();
        let data = home.path().join("m0.etcd");
        let bare = of_directory(&data, &[]);
        bare.passes(&["members: 3", COMPACTION]);
        assert_says(bare.section("Not checked:"), "the connection to member");
        let flags = pki.peer_flags();
        let flags = Vec::from_iter(flags.iter().map(String::as_str));
        of_directory(&data, &flags).passes(&["members: 3", COMPACTION]);
        of_directory(&data, &flags[2..]).refuses("cannot connect to member");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn certificates_that_only_etcd_3_3_accepts_are_named() {
    let plan = Plan::of(2).paced(100, 1_000).with_mutual_tls().flags(&["--client-cert-auth=false"]);
    let cluster = go_cluster(&reference::oldest(), plan).await;
    let check = || of_process(cluster.members[0].process.as_ref().unwrap(), &[]);
    let outcome = eventually("the cluster version", || {
        Some(check()).filter(|it| it.said.contains("ETCDCTL_API=2"))
    });
    outcome.passes(&["clients without a certificate are refused"]);
    assert!(!outcome.section("Not checked:").contains("connection to"), "{}", outcome.said);
    let words = cluster.members[0].arguments(&[]);
    let words = words.iter().map(|it| it.to_str().unwrap().replace("--trusted-ca-", "--ca-"));
    let as_before = preflight(&Vec::from_iter(words), &[]);
    as_before.passes(&["ETCDCTL_API=2"]);
    assert!(!as_before.said.contains("clients without a certificate"), "{}", as_before.said);
    cluster.pki().issue("peer", Purpose::Peer, &[], valid());
    check().refuses(
        "names no host or address (SAN), so the other members would refuse this certificate",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn settings_that_would_open_a_port_of_the_running_member_are_refused() {
    let cluster = go_cluster(&reference::oldest(), Plan::of(1).with_mutual_tls()).await;
    let words = cluster.members[0].arguments(&[]);
    for side in ["--", "--peer-"] {
        let lost = ["trusted-ca-file", "client-cert-auth"].map(|name| format!("{side}{name}"));
        let words = words.iter().map(|word| word.to_str().unwrap());
        let kept = words.filter(|word| !lost.iter().any(|flag| word.starts_with(flag)));
        preflight(&Vec::from_iter(kept), &[]).refuses(&format!("for a typo, or set {}", lost[0]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_member_that_is_listed_with_another_scheme_is_named_and_converts() {
    let release = reference::folder();
    let mut cluster = go_cluster(&release, Plan::of(3).flags(&["--peer-auto-tls"])).await;
    cluster.stop(0);
    let url = cluster.members[0].set_peer_scheme("https");
    launch_go(&mut cluster, 0, &release);
    cluster.wait_ready(0).await;
    let outcome = of_process(cluster.members[0].process.as_ref().unwrap(), &[]);
    outcome.passes(&[&format!("member update {:x} --peer-urls={url}", cluster.id(0).await)]);
    (0..3).for_each(|member| cluster.kill(member));
    (0..3).for_each(|member| cluster.launch(member));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
}

#[test]
fn a_process_that_cannot_be_read_and_a_wrong_command_line_do_not_pass() {
    let gone = preflight(&["--pid=0"], &[]);
    assert_eq!(gone.code, Some(1));
    assert_says(&gone.said, "nothing was checked: cannot read the settings of process 0");
    for words in [&["--pid"][..], &["--pid", "1 2"], &["--pid=0", "--name=a"]] {
        let wrong = preflight(words, &[]);
        assert_eq!(wrong.code, Some(2), "{}", wrong.said);
        assert_says(&wrong.said, "--pid takes one process ID");
    }
    assert_says(&preflight(&["--help"], &[]).said, "It changes nothing");
}
