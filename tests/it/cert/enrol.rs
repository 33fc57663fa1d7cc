//! Enrolment: the issuer, join tokens, and machines that join a cluster.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::cert::CertDir;
use crate::cert::access::ctl;
use crate::cert::load::Cluster;
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::wait::eventually;

/// A running `etcd cert serve` and its URL.
pub(super) struct IssuerProcess {
    pub(super) process: Process,
    pub(super) url: String,
}

/// Starts the issuer of a directory, on a port of the system's choice.
pub(super) fn serve(certs: &CertDir, more: &[&str]) -> IssuerProcess {
    let mut command = Kind::Ours.command("etcd");
    command.current_dir(certs.home.dir());
    command.args(["cert", "serve", "--pki-dir=pki", "--listen=https://127.0.0.1:0"]).args(more);
    let mut process = Process::start(&mut command);
    let url = process.wait_line("the issuer's address", |line| {
        let line: Value = serde_json::from_str(line).ok()?;
        (line["msg"] == "serving certificates")
            .then(|| line["address"].as_str().map(str::to_owned))?
    });
    IssuerProcess { process, url }
}

pub(super) fn token(
    certs: &CertDir,
    issuer: &IssuerProcess,
    role: &str,
    name: &str,
    more: &[&str],
) -> String {
    let words = ["token", "create", "--role", role, "--name", name, "--issuer", &issuer.url];
    let result = certs.run(&[&words, more].concat()).good();
    result.stdout.trim().to_owned()
}

/// `etcd cert join` on a machine whose files are below `home`.
pub(super) fn join(home: &Path, token: &str, more: &[&str]) -> CommandOutput {
    std::fs::create_dir_all(home).unwrap();
    let mut command = Kind::Ours.command("etcd");
    command.current_dir(home).args(["cert", "join", token, "--pki-dir=pki"]);
    CommandOutput::of(&command.args(more).output().unwrap())
}

pub(super) fn start(home: &Path) -> Process {
    let mut command = Kind::Ours.command("etcd");
    command.current_dir(home).arg("--config-file=etcd.conf.yml");
    Process::start(&mut command)
}

pub(super) fn as_admin(certs: &CertDir, at: SocketAddr, words: &[&str]) -> CommandOutput {
    let admin = certs.path("clients/admin");
    ctl(&format!("https://{at}"), &certs.path("ca.crt"), Some(&admin), words)
}

/// A member's client address and peer address.
pub(super) type Addresses = (SocketAddr, SocketAddr);

/// Runs `etcd cert init` and starts the first member.
pub(super) fn found(certs: &CertDir, at: Addresses) -> Process {
    let [client, peer] = [at.0, at.1].map(|at| format!("https://{at}"));
    certs
        .run(&[
            "init",
            "--config-out=etcd.conf.yml",
            "--name=m1",
            &format!("--listen-client-urls={client}"),
            &format!("--advertise-client-urls={client}"),
            &format!("--listen-peer-urls={peer}"),
            &format!("--initial-advertise-peer-urls={peer}"),
        ])
        .good();
    start(certs.home.dir())
}

pub(super) fn three_voters(certs: &CertDir, addresses: &[Addresses]) {
    eventually("three voters", || {
        let listed = as_admin(certs, addresses[0].0, &["member", "list"]);
        let voters = listed.stdout.lines().filter(|line| line.ends_with("false")).count();
        (voters == 3).then_some(())
    });
    for (number, at) in addresses.iter().enumerate() {
        let value = format!("through {number}");
        eventually("a write through each member", || {
            (as_admin(certs, at.0, &["put", "k", &value]).code == Some(0)).then_some(())
        });
        assert_eq!(as_admin(certs, at.0, &["get", "k"]).good().stdout, format!("k\n{value}\n"));
    }
}

#[test]
fn two_tokens_and_two_joins_make_three_voters() {
    let certs = CertDir::new();
    let addresses = [(); 3].map(|()| (address::reserve(), address::reserve()));
    let client = format!("https://{}", addresses[0].0);
    let mut members = vec![found(&certs, addresses[0])];
    let mut issuer = serve(&certs, &["--endpoints", &client]);
    let homes: Vec<PathBuf> = ["m2", "m3"].iter().map(|name| certs.home.dir().join(name)).collect();
    let tokens = ["m2", "m3"].map(|name| token(&certs, &issuer, "member", name, &[]));
    eventually("a write", || {
        (as_admin(&certs, addresses[0].0, &["put", "k", "1"]).code == Some(0)).then_some(())
    });
    let joins = |index: usize| {
        let at = addresses[index + 1];
        let urls =
            [format!("--client-url=https://{}", at.0), format!("--peer-url=https://{}", at.1)];
        join(&homes[index], &tokens[index], &[&urls[0], &urls[1], "--timeout=60s"])
    };
    joins(0).good();
    // A join can be repeated with the same keys, but a spent token is refused for other keys.
    let again = joins(0).good();
    assert!(again.stdout.contains("nothing was changed"), "{}", again.stdout);
    let thief = join(&certs.home.path("thief"), &tokens[0], &[]);
    assert!(thief.stderr.contains("was used already"), "{}", thief.stderr);
    std::thread::scope(|scope| {
        // The second join waits until the first new member has been promoted.
        let second = scope.spawn(|| joins(1));
        members.push(start(&homes[0]));
        second.join().unwrap().good();
    });
    // A pending promotion survives a restart of the issuer.
    issuer.process.signal("TERM");
    assert!(issuer.process.wait_end().success());
    members.push(start(&homes[1]));
    let _issuer = serve(&certs, &["--endpoints", &client]);
    three_voters(&certs, &addresses);
    eventually("the tokens to be settled", || {
        let printed = certs.run(&["token", "list", "--output=json"]).good().json();
        let voters = printed["tokens"].as_array()?.iter().filter(|one| one["state"] == "voter");
        (voters.count() == 2).then_some(())
    });
    for home in &homes {
        assert!(!home.join("pki/ca").exists(), "keys of authorities went along");
    }
}

/// Follows the help of `member replace`: the new machine joins with the same peer URL, and may
/// reuse the old member's name.
#[test]
fn a_member_that_replaces_another_joins_with_a_token() {
    let certs = CertDir::new();
    let [old, new] = [(); 2].map(|()| (address::reserve(), address::reserve()));
    let mut first = found(&certs, old);
    let issuer = serve(&certs, &["--endpoints", &format!("https://{}", old.0)]);
    eventually("a write", || {
        (as_admin(&certs, old.0, &["put", "k", "1"]).code == Some(0)).then_some(())
    });
    let listed = as_admin(&certs, old.0, &["member", "list"]).good().stdout;
    let id = listed.split(',').next().unwrap();
    let urls = [format!("--client-url=https://{}", new.0), format!("--peer-url=https://{}", new.1)];
    let mut command = Kind::Ours.command("etcdctl");
    command.arg(format!("--endpoints=https://{}", old.0));
    command.args(certs.client_flags("admin"));
    command.args(["member", "replace", id, &format!("--peer-urls=https://{}", new.1)]);
    CommandOutput::of(&command.output().unwrap()).good();
    let home = certs.home.path("new");
    let text = token(&certs, &issuer, "member", "m1", &[]);
    join(&home, &text, &[&urls[0], &urls[1], "--timeout=60s"]).good();
    let _second = start(&home);
    assert_eq!(first.wait_end().code(), Some(0), "{:?}", first.output());
    eventually("the new member to have what the old one had", || {
        let got = as_admin(&certs, new.0, &["get", "k"]);
        (got.stdout == "k\n1\n").then_some(())
    });
}

#[test]
fn a_client_joins_as_often_as_its_token_says() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    let text = token(&certs, &issuer, "client", "app", &["--uses=2"]);
    let secret_kept =
        certs.contents().iter().any(|(_, bytes)| String::from_utf8_lossy(bytes).contains(&text));
    assert!(!secret_kept, "the token is on the issuer's disk");
    for name in ["one", "two"] {
        let home = certs.home.dir().join(name);
        join(&home, &text, &[]).good();
        let again = join(&home, &text, &[]).good();
        // If the issuer does not know the client URLs, the printed command uses the issuer's host.
        let line = "etcdctl --endpoints https://127.0.0.1:2379 --cacert";
        assert!(again.stdout.contains(line), "{}", again.stdout);
        // The two attempts leave no pending key behind.
        let mut files: Vec<_> = std::fs::read_dir(home.join("pki/clients"))
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        files.sort();
        assert_eq!(files, ["app.crt", "app.key"]);
    }
    let third = join(&certs.home.path("three"), &text, &[]);
    assert_eq!(third.code, Some(1));
    assert!(third.stderr.contains("was used already"), "{}", third.stderr);
    let revoked = token(&certs, &issuer, "client", "late", &[]);
    let listed = certs.run(&["token", "list", "--output=json"]).good().json();
    let ids = listed["tokens"].as_array().unwrap().iter();
    let id = ids.filter(|one| one["name"] == "late").find_map(|one| one["id"].as_str()).unwrap();
    certs.run(&["token", "revoke", id]).good();
    let refused = join(&certs.home.path("late"), &revoked, &[]);
    assert!(
        refused.stderr.contains("not known to this issuer, or was revoked"),
        "{}",
        refused.stderr
    );
}

/// The keys and certificates of a member that joined.
fn pairs(home: &Path) -> [String; 4] {
    ["server.key", "peer.key", "server.crt", "peer.crt"]
        .map(|name| std::fs::read_to_string(home.join("pki").join(name)).unwrap())
}

#[test]
fn a_join_that_broke_off_goes_on_with_its_keys_and_a_refused_one_changes_nothing() {
    let certs = CertDir::ready();
    // The issuer's cluster is unreachable, so no member can be admitted.
    let issuer = serve(&certs, &["--endpoints", &format!("https://{}", address::reserve())]);
    let [own, used] = [(); 2].map(|()| token(&certs, &issuer, "member", "m2", &[]));
    let home = certs.home.path("m2");
    let fails = |home: &Path, token: &str, more: &[&str], why: &str| {
        let refused = join(home, token, &[&["--timeout=0s"][..], more].concat());
        assert_eq!(refused.code, Some(1));
        assert!(refused.stderr.contains(why), "{}", refused.stderr);
    };
    fails(&home, &own, &[], "the cluster did not admit this member");
    let settings = std::fs::read_to_string(home.join("etcd.conf.yml")).unwrap();
    assert!(settings.contains("initial-cluster-state: 'existing'"), "{settings}");
    let first = pairs(&home);
    for more in [&["--force"][..], &[]] {
        fails(&home, &own, more, "the cluster did not admit this member");
        assert!(pairs(&home)[..2] == first[..2], "other keys with {more:?}");
    }
    let before = pairs(&home);
    fails(&certs.home.path("thief"), &used, &[], "the cluster did not admit this member");
    fails(&home, &used, &["--force"], "was used already");
    assert!(pairs(&home) == before, "a refused attempt replaced something");
}

#[test]
fn a_token_is_not_spent_in_the_directory_of_another_ca() {
    let certs = CertDir::ready();
    let other = CertDir::ready();
    let issuer = serve(&certs, &[]);
    let text = token(&certs, &issuer, "client", "app", &[]);
    let before = other.contents();
    let refused = join(other.home.dir(), &text, &[]);
    assert!(refused.stderr.contains("is from another CA"), "{}", refused.stderr);
    assert!(other.contents() == before, "something was changed there");
    join(&certs.home.path("app"), &text, &[]).good();
}

#[test]
fn join_refuses_an_issuer_that_does_not_match_the_pin() {
    let certs = CertDir::ready();
    let other = CertDir::ready();
    let mut issuer = serve(&certs, &[]);
    let impostor = serve(&other, &[]);
    let text = token(&certs, &impostor, "client", "app", &[]);
    let refused = join(&certs.home.path("one"), &text, &[]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("is not the expected issuer"), "{}", refused.stderr);
    // A server certificate from the same root does not pass as the issuer's.
    let server = certs.server();
    let words = ["token", "create", "--role=client", "--name=app", "--issuer", &server.url()];
    let text = certs.run(&words).good().stdout;
    let refused = join(&certs.home.path("two"), text.trim(), &[]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("is not the expected issuer"), "{}", refused.stderr);
    issuer.process.signal("TERM");
    assert!(issuer.process.wait_end().success());
    let plain = certs.run(&["serve", "--listen=http://127.0.0.1:0"]);
    assert!(plain.stderr.contains("is not encrypted"), "{}", plain.stderr);
}

#[test]
fn a_dead_member_is_replaced_by_the_commands_that_are_printed() {
    let mut cluster = Cluster::start();
    cluster.members[2].kill();
    let certs = &cluster.certs;
    let first = cluster.addresses[0];
    // The peer URL is in use, so this request only probes the cluster's health and adds no member.
    let taken = format!("--peer-urls=https://{}", first.1);
    eventually("the others to miss it", || {
        let refused = as_admin(certs, first.0, &["member", "add", "x", "--learner", &taken]);
        refused.stderr.contains("unhealthy cluster").then_some(())
    });
    let home = certs.home.path("new");
    let at = (address::reserve(), address::reserve());
    // The replacement may reuse the name of the dead member.
    let token = token(certs, &cluster.issuer, "member", "m3", &[]);
    let urls = [format!("--client-url=https://{}", at.0), format!("--peer-url=https://{}", at.1)];
    let joins = || join(&home, &token, &[&urls[0], &urls[1], "--timeout=60s"]);
    let refused = joins();
    assert_eq!(refused.code, Some(1), "{}", refused.stdout);
    let text = &refused.stderr;
    let begin = text.find("etcdctl member replace").unwrap_or_else(|| panic!("{text}"));
    let words = text[begin..].split(';').next().unwrap().split_whitespace().skip(1);
    let replace = || {
        let mut command = Kind::Ours.command("etcdctl");
        command.args(words.clone()).arg(format!("--endpoints=https://{}", first.0));
        command.args(certs.client_flags("admin"));
        CommandOutput::of(&command.output().unwrap())
    };
    // Retry, since a new leader may not have been elected yet.
    eventually("the replacement", || (replace().code == Some(0)).then_some(()));
    joins().good();
    cluster.members[2] = start(&home);
    let addresses = [first, cluster.addresses[1], at];
    three_voters(&cluster.certs, &addresses);
}
