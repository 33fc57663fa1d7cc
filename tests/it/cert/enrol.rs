//! From one directory to a cluster: an issuer, tokens, machines that join.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::cert::load::Cluster;
use crate::cert::{Answer, Desk};
use crate::support::cluster::address;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::Kind;
use crate::support::wait::eventually;

/// The issuer of a directory, and where it is reached.
pub(super) struct Serving {
    pub(super) process: Process,
    /// Where it is reached.
    pub(super) url: String,
}

/// Starts the issuer of a directory, on a port of the system's choice.
pub(super) fn serve(desk: &Desk, more: &[&str]) -> Serving {
    let mut command = Command::new(Kind::Ours.program("etcd"));
    command.current_dir(desk.folder.path()).env_clear();
    command.args(["cert", "serve", "--pki-dir=pki", "--listen=https://127.0.0.1:0"]).args(more);
    let mut process = Process::start(&mut command);
    let url = process.wait_line("the issuer's address", |line| {
        let line: Value = serde_json::from_str(line).ok()?;
        (line["msg"] == "serving certificates")
            .then(|| line["address"].as_str().map(str::to_owned))?
    });
    Serving { process, url }
}

pub(super) fn token(
    desk: &Desk,
    issuer: &Serving,
    role: &str,
    name: &str,
    more: &[&str],
) -> String {
    let words = ["token", "create", "--role", role, "--name", name, "--issuer", &issuer.url];
    let answer = desk.run(&[&words, more].concat()).good();
    answer.stdout.trim().to_owned()
}

/// `etcd cert join` on a machine whose files are below `home`.
pub(super) fn join(home: &Path, token: &str, more: &[&str]) -> Answer {
    std::fs::create_dir_all(home).unwrap();
    let mut command = Command::new(Kind::Ours.program("etcd"));
    command.current_dir(home).env_clear().args(["cert", "join", token, "--pki-dir=pki"]);
    Answer::of(&command.args(more).output().unwrap())
}

pub(super) fn start(home: &Path) -> Process {
    let mut command = Command::new(Kind::Ours.program("etcd"));
    command.current_dir(home).env_clear().arg("--config-file=etcd.conf.yml");
    Process::start(&mut command)
}

pub(super) fn etcdctl(desk: &Desk, at: SocketAddr, words: &[&str]) -> Answer {
    let program = reference::optional()
        .map_or_else(|| Kind::Ours.program("etcdctl"), |folder| folder.join("etcdctl"));
    let mut command = Command::new(program);
    command.env_clear().args(["--dial-timeout=2s", "--command-timeout=4s"]);
    command.arg(format!("--endpoints=https://{at}")).arg("--cacert").arg(desk.path("ca.crt"));
    command.arg("--cert").arg(desk.path("clients/admin.crt"));
    command.arg("--key").arg(desk.path("clients/admin.key"));
    Answer::of(&command.args(words).output().unwrap())
}

/// Where a member serves clients, and where members.
pub(super) type Place = (SocketAddr, SocketAddr);

/// The first member, after one command.
pub(super) fn found(desk: &Desk, at: Place) -> Process {
    let [client, peer] = [at.0, at.1].map(|at| format!("https://{at}"));
    desk.run(&[
        "init",
        "--config-out=etcd.conf.yml",
        "--name=m1",
        &format!("--listen-client-urls={client}"),
        &format!("--advertise-client-urls={client}"),
        &format!("--listen-peer-urls={peer}"),
        &format!("--initial-advertise-peer-urls={peer}"),
    ])
    .good();
    start(desk.folder.path())
}

pub(super) fn three_voters(desk: &Desk, places: &[Place]) {
    eventually("three voters", || {
        let listed = etcdctl(desk, places[0].0, &["member", "list"]);
        let voters = listed.stdout.lines().filter(|line| line.ends_with("false")).count();
        (voters == 3).then_some(())
    });
    for (number, at) in places.iter().enumerate() {
        let value = format!("through {number}");
        eventually("a write through each member", || {
            (etcdctl(desk, at.0, &["put", "k", &value]).code == Some(0)).then_some(())
        });
        assert_eq!(etcdctl(desk, at.0, &["get", "k"]).good().stdout, format!("k\n{value}\n"));
    }
}

#[test]
fn two_tokens_and_two_joins_make_three_voters() {
    let desk = Desk::new();
    let places = [(); 3].map(|()| (address::reserve(), address::reserve()));
    let client = format!("https://{}", places[0].0);
    let mut members = vec![found(&desk, places[0])];
    let mut issuer = serve(&desk, &["--endpoints", &client]);
    let homes: Vec<PathBuf> =
        ["m2", "m3"].iter().map(|name| desk.folder.path().join(name)).collect();
    let tokens = ["m2", "m3"].map(|name| token(&desk, &issuer, "member", name, &[]));
    eventually("a write", || {
        (etcdctl(&desk, places[0].0, &["put", "k", "1"]).code == Some(0)).then_some(())
    });
    let joins = |place: usize| {
        let at = places[place + 1];
        let urls =
            [format!("--client-url=https://{}", at.0), format!("--peer-url=https://{}", at.1)];
        join(&homes[place], &tokens[place], &[&urls[0], &urls[1], "--timeout=60s"])
    };
    joins(0).good();
    // What broke off may be repeated, and a token that was used is good for nobody else.
    let again = joins(0).good();
    assert!(again.stdout.contains("kept"), "{}", again.stdout);
    let thief = join(&desk.folder.path().join("thief"), &tokens[0], &[]);
    assert!(thief.stderr.contains("was used already"), "{}", thief.stderr);
    std::thread::scope(|scope| {
        // The second waits until the first has its vote.
        let second = scope.spawn(|| joins(1));
        members.push(start(&homes[0]));
        second.join().unwrap().good();
    });
    // The wish to promote survives the issuer.
    issuer.process.signal("TERM");
    assert!(issuer.process.wait_end().success());
    members.push(start(&homes[1]));
    let _issuer = serve(&desk, &["--endpoints", &client]);
    three_voters(&desk, &places);
    eventually("the tokens to be settled", || {
        let told = desk.run(&["token", "list", "--output=json"]).good().json();
        let voters = told["tokens"].as_array()?.iter().filter(|one| one["state"] == "voter");
        (voters.count() == 2).then_some(())
    });
    for home in &homes {
        assert!(!home.join("pki/ca").exists(), "keys of authorities went along");
    }
}

/// As the help of `member replace` says it: the new machine asks for its certificates with the same peer URL. It may
/// have the name of the old one.
#[test]
fn a_member_that_replaces_another_joins_with_a_token() {
    let desk = Desk::new();
    let [old, new] = [(); 2].map(|()| (address::reserve(), address::reserve()));
    let mut first = found(&desk, old);
    let issuer = serve(&desk, &["--endpoints", &format!("https://{}", old.0)]);
    eventually("a write", || {
        (etcdctl(&desk, old.0, &["put", "k", "1"]).code == Some(0)).then_some(())
    });
    let listed = etcdctl(&desk, old.0, &["member", "list"]).good().stdout;
    let id = listed.split(',').next().unwrap();
    let urls = [format!("--client-url=https://{}", new.0), format!("--peer-url=https://{}", new.1)];
    let mut command = Command::new(Kind::Ours.program("etcdctl"));
    command.env_clear().arg(format!("--endpoints=https://{}", old.0));
    command.arg("--cacert").arg(desk.path("ca.crt"));
    command.arg("--cert").arg(desk.path("clients/admin.crt"));
    command.arg("--key").arg(desk.path("clients/admin.key"));
    command.args(["member", "replace", id, &format!("--peer-urls=https://{}", new.1)]);
    Answer::of(&command.output().unwrap()).good();
    let home = desk.folder.path().join("new");
    let text = token(&desk, &issuer, "member", "m1", &[]);
    join(&home, &text, &[&urls[0], &urls[1], "--timeout=60s"]).good();
    let _second = start(&home);
    assert_eq!(first.wait_end().code(), Some(0), "{:?}", first.output());
    eventually("the new member to have what the old one had", || {
        let got = etcdctl(&desk, new.0, &["get", "k"]);
        (got.stdout == "k\n1\n").then_some(())
    });
}

#[test]
fn a_client_joins_as_often_as_its_token_says() {
    let desk = Desk::ready();
    let issuer = serve(&desk, &[]);
    let text = token(&desk, &issuer, "client", "app", &["--uses=2"]);
    let secret_kept =
        desk.contents().iter().any(|(_, bytes)| String::from_utf8_lossy(bytes).contains(&text));
    assert!(!secret_kept, "the token is on the issuer's disk");
    for name in ["one", "two"] {
        let home = desk.folder.path().join(name);
        join(&home, &text, &[]).good();
        let again = join(&home, &text, &[]).good();
        // Where the issuer does not know the cluster, it is looked for beside the issuer.
        let line = "etcdctl --endpoints https://127.0.0.1:2379 --cacert";
        assert!(again.stdout.contains(line), "{}", again.stdout);
        // Nothing else is left of the two attempts.
        let mut files: Vec<_> = std::fs::read_dir(home.join("pki/clients"))
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        files.sort();
        assert_eq!(files, ["app.crt", "app.key"]);
    }
    let third = join(&desk.folder.path().join("three"), &text, &[]);
    assert_eq!(third.code, Some(1));
    assert!(third.stderr.contains("was used already"), "{}", third.stderr);
    let revoked = token(&desk, &issuer, "client", "late", &[]);
    let listed = desk.run(&["token", "list", "--output=json"]).good().json();
    let ids = listed["tokens"].as_array().unwrap().iter();
    let id = ids.filter(|one| one["name"] == "late").find_map(|one| one["id"].as_str()).unwrap();
    desk.run(&["token", "revoke", id]).good();
    let refused = join(&desk.folder.path().join("late"), &revoked, &[]);
    assert!(refused.stderr.contains("not known here, or was revoked"), "{}", refused.stderr);
}

/// The pairs of a member that joined.
fn pairs(home: &Path) -> [String; 4] {
    ["server.key", "peer.key", "server.crt", "peer.crt"]
        .map(|name| std::fs::read_to_string(home.join("pki").join(name)).unwrap())
}

#[test]
fn a_join_that_broke_off_goes_on_with_its_keys_and_a_refused_one_changes_nothing() {
    let desk = Desk::ready();
    // Nobody is there who could give a place in the cluster.
    let issuer = serve(&desk, &["--endpoints", &format!("https://{}", address::reserve())]);
    let [own, used] = [(); 2].map(|()| token(&desk, &issuer, "member", "m2", &[]));
    let home = desk.folder.path().join("m2");
    let fails = |home: &Path, token: &str, more: &[&str], why: &str| {
        let refused = join(home, token, &[&["--timeout=0s"][..], more].concat());
        assert_eq!(refused.code, Some(1));
        assert!(refused.stderr.contains(why), "{}", refused.stderr);
    };
    fails(&home, &own, &[], "there was no place in the cluster");
    let first = pairs(&home);
    for more in [&["--force"][..], &[]] {
        fails(&home, &own, more, "there was no place in the cluster");
        assert!(pairs(&home)[..2] == first[..2], "other keys with {more:?}");
    }
    let before = pairs(&home);
    fails(&desk.folder.path().join("thief"), &used, &[], "there was no place in the cluster");
    fails(&home, &used, &["--force"], "was used already");
    assert!(pairs(&home) == before, "a refused attempt replaced something");
}

#[test]
fn a_token_is_not_used_up_in_a_directory_of_another_authority() {
    let (desk, other) = (Desk::ready(), Desk::ready());
    let issuer = serve(&desk, &[]);
    let text = token(&desk, &issuer, "client", "app", &[]);
    let before = other.contents();
    let refused = join(other.folder.path(), &text, &[]);
    assert!(refused.stderr.contains("is of another authority"), "{}", refused.stderr);
    assert!(other.contents() == before, "something was changed there");
    join(&desk.folder.path().join("app"), &text, &[]).good();
}

#[test]
fn nothing_is_told_to_somebody_with_another_root() {
    let (desk, other) = (Desk::ready(), Desk::ready());
    let (mut issuer, impostor) = (serve(&desk, &[]), serve(&other, &[]));
    let text = token(&desk, &impostor, "client", "app", &[]);
    let refused = join(&desk.folder.path().join("one"), &text, &[]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("is not the issuer that is known"), "{}", refused.stderr);
    // Another server of the same root is no issuer either.
    let server = desk.server();
    let words = ["token", "create", "--role=client", "--name=app", "--issuer", &server.url()];
    let text = desk.run(&words).good().stdout;
    let refused = join(&desk.folder.path().join("two"), text.trim(), &[]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("is not the issuer that is known"), "{}", refused.stderr);
    issuer.process.signal("TERM");
    assert!(issuer.process.wait_end().success());
    let plain = desk.run(&["serve", "--listen=http://127.0.0.1:0"]);
    assert!(plain.stderr.contains("is not encrypted"), "{}", plain.stderr);
}

#[test]
fn a_dead_member_is_replaced_by_the_commands_that_are_printed() {
    let mut cluster = Cluster::start();
    cluster.members[2].kill();
    let (desk, first) = (&cluster.desk, cluster.places[0]);
    // The address is taken, so that this asks for nothing but the reason.
    let taken = format!("--peer-urls=https://{}", first.1);
    eventually("the others to miss it", || {
        let refused = etcdctl(desk, first.0, &["member", "add", "x", "--learner", &taken]);
        refused.stderr.contains("unhealthy cluster").then_some(())
    });
    let (home, at) = (desk.folder.path().join("new"), (address::reserve(), address::reserve()));
    // It may have the name of the one whose place it takes.
    let token = token(desk, &cluster.issuer, "member", "m3", &[]);
    let urls = [format!("--client-url=https://{}", at.0), format!("--peer-url=https://{}", at.1)];
    let joins = || join(&home, &token, &[&urls[0], &urls[1], "--timeout=60s"]);
    let refused = joins();
    assert_eq!(refused.code, Some(1), "{}", refused.stdout);
    let text = &refused.stderr;
    let begin = text.find("etcdctl member replace").unwrap_or_else(|| panic!("{text}"));
    let words = text[begin..].split(';').next().unwrap().split_whitespace().skip(1);
    let replace = || {
        let admin = desk.path("clients/admin");
        let mut command = Command::new(Kind::Ours.program("etcdctl"));
        command.env_clear().args(words.clone()).arg(format!("--endpoints=https://{}", first.0));
        command.arg("--cacert").arg(desk.path("ca.crt"));
        command.arg("--cert").arg(admin.with_extension("crt"));
        command.arg("--key").arg(admin.with_extension("key"));
        Answer::of(&command.output().unwrap())
    };
    // The next leader may still be missing.
    eventually("the replacement", || (replace().code == Some(0)).then_some(()));
    joins().good();
    cluster.members[2] = start(&home);
    let places = [first, cluster.places[1], at];
    three_voters(&cluster.desk, &places);
}
