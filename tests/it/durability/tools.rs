//! Power cuts and full disks while the tools write files. Either the old or the complete new data
//! must remain, and rerunning the command must succeed.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::{fs, iter};

use fastrand::Rng;

use super::power::Disk;
use super::trace;
use crate::support::allowed::own_disk;
use crate::support::command::TIMEOUT_VARIABLES;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::shim;

/// Number of keys in the source server.
const KEYS: usize = 20;
/// Number of power cuts spread over the early steps, in addition to one after each of the final
/// steps.
const EARLIER: usize = 3;

const MEMBERS: &str =
    "--initial-cluster=default=http://127.0.0.1:0 --initial-advertise-peer-urls=http://127.0.0.1:0";

fn run(program: &str, home: &Path, words: &str) -> Output {
    let mut command = Kind::Ours.command(program);
    command.envs(TIMEOUT_VARIABLES);
    command.current_dir(home).args(words.split(' ')).output().unwrap()
}

/// Runs a command, and asserts that it succeeds.
fn done(program: &str, home: &Path, words: &str) -> Output {
    let ended = run(program, home, words);
    assert!(ended.status.success(), "{words}: {ended:?}");
    ended
}

/// Starts a server with [`KEYS`] keys.
fn source(kind: &Kind) -> Server {
    let server = Server::start(kind);
    for number in 0..KEYS {
        add_key(&server, &format!("k{number}"));
    }
    server
}

fn add_key(server: &Server, key: &str) {
    done("etcdctl", server.home(), &format!("put {key} x --endpoints={}", server.address()));
}

/// Starts a server, and saves its snapshot as `s.db` in its working directory.
fn saved() -> Server {
    let server = source(&Kind::Ours);
    done("etcdctl", server.home(), &format!("snapshot save s.db --endpoints={}", server.address()));
    server
}

/// A killed Go etcd, whose newest keys are only in its WAL.
fn go_etcd(folder: PathBuf) -> Server {
    let mut server = source(&Kind::Reference(folder));
    server.process.kill();
    server
}

/// Traces a tool that writes into `disk`, then simulates power cuts at several steps, including
/// each of the `last` ones. `check` is passed whether the tool had finished.
fn cut_power(home: &Path, program: &str, words: &str, last: usize, mut check: impl FnMut(bool)) {
    let root = home.join("disk");
    let record = home.join("trace");
    let _absent = fs::remove_file(&record);
    let before = Disk::settled(&root);
    let mut command = Kind::Ours.command(program);
    command.current_dir(home).args(words.split(' '));
    command.env("LD_PRELOAD", shim::library()).env("SHIM_ROOT", &root).env("SHIM_TRACE", &record);
    let ended = command.output().unwrap();
    assert!(ended.status.success(), "{words}: {ended:?}");
    let record = fs::read(record).unwrap();
    let steps = trace::steps(&record);
    let last = steps.len().saturating_sub(last);
    let earlier = (1..=EARLIER).map(|part| last * part / (EARLIER + 1));
    for step in earlier.chain(last..steps.len()) {
        let mut disk = before.clone();
        disk.play_all(&record[..steps[step]]);
        disk.cut_power(&mut Rng::with_seed(step as u64));
        eprintln!("the power is cut behind step {step} of {}: {words}", steps.len());
        check(step + 1 == steps.len());
    }
}

/// Cuts the power while `etcdutl` creates a data directory, both at a new path and in empty
/// directories like mount points.
fn cut_power_of_new_member(home: &Path, words: &str) {
    let disk = home.join("disk");
    for (folders, flags, last) in [(&[][..], "", 4), (&["data", "log"], " --wal-dir=disk/log", 15)]
    {
        let _absent = fs::remove_dir_all(&disk);
        fs::create_dir(&disk).unwrap();
        folders.iter().for_each(|folder| fs::create_dir(disk.join(folder)).unwrap());
        let words = format!("{words} --data-dir=disk/data{flags}");
        cut_power(home, "etcdutl", &words, last, |all| {
            let is_there = disk.join("data/member/format").exists();
            assert!(is_there || !all, "what was done is gone");
            if !is_there {
                assert!(!folders.is_empty() || !disk.join("data").exists(), "half of it is there");
                done("etcdutl", home, &words);
            }
            let restored = tempfile::tempdir().unwrap();
            for folder in ["data", "log"] {
                let _absent = fs::rename(disk.join(folder), restored.path().join(folder));
            }
            let flag = (!folders.is_empty()).then_some("--wal-dir=log");
            let server = Server::start_on(&Kind::Ours, restored, flag.as_slice());
            let line = format!("get k --prefix --keys-only --endpoints={}", server.address());
            let keys = String::from_utf8(done("etcdctl", home, &line).stdout).unwrap();
            assert_eq!(keys.matches('k').count(), KEYS);
        });
    }
}

#[test]
fn a_power_cut_leaves_a_restored_member_or_room_for_one() {
    let source = saved();
    cut_power_of_new_member(source.home(), &format!("snapshot restore s.db {MEMBERS}"));
}

#[test]
#[ignore = "needs real etcd"]
fn a_power_cut_leaves_an_imported_member_or_room_for_one() {
    let source = go_etcd(reference::folder());
    cut_power_of_new_member(source.home(), "import --from=data");
}

#[test]
fn a_power_cut_leaves_the_old_backup_or_the_new_one() {
    let source = source(&Kind::Ours);
    let home = source.home();
    fs::create_dir(home.join("disk")).unwrap();
    let words = format!("snapshot save disk/s.db --endpoints={}", source.address());
    let revision = || {
        let status = done("etcdutl", home, "snapshot status disk/s.db -w json");
        let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap();
        status["revision"].as_i64().unwrap()
    };
    done("etcdctl", home, &words);
    let old = revision();
    add_key(&source, "more");
    cut_power(home, "etcdctl", &words, 4, |all| {
        let found = revision();
        assert!(found == old + 1 || (!all && found == old), "{found}");
        done("etcdctl", home, &words);
        assert_eq!(revision(), old + 1);
        assert_eq!(fs::read_dir(home.join("disk")).unwrap().count(), 1);
    });
}

/// Runs a tool on a tmpfs of `size` that holds the file `old`, expecting ENOSPC. After the tmpfs is
/// enlarged, a rerun must create `new`.
fn fill_disk(home: &Path, program: &str, words: &str, size: &str, old: &str, new: &str) {
    let _exists = fs::create_dir(home.join("small"));
    let script = "mount -t tmpfs -o size=$1 full small; cd small; [ -z \"$2\" ] || cp ../$2 .
        \"$0\" $3 2> ../errors; echo \"ended with $?\"; tail -n 1 ../errors
        ls -A; [ -z \"$2\" ] || cmp ../$2 $2
        mount -o remount,size=200m \"$PWD\"
        \"$0\" $3 > ../output 2>&1 || cat ../output; ls -A";
    let mut command = Command::new("unshare");
    command.current_dir(home).args(["--mount", "sh", "-c", script]);
    let ended = command.arg(Kind::Ours.program(program)).args([size, old, words]).output().unwrap();
    let output = String::from_utf8(ended.stdout).unwrap();
    let mut lines = output.lines();
    assert!(lines.next().is_some_and(|line| line != "ended with 0"), "{size}: {output}");
    let why = lines.next().unwrap_or_default();
    assert!(why.starts_with("Error: "), "{size}: {output}");
    assert!(why.contains("No space left on device (os error 28)"), "{size}: {output}");
    let left: Vec<&str> = [old, new].into_iter().filter(|name| !name.is_empty()).collect();
    assert_eq!(lines.collect::<Vec<_>>(), left, "{size}: {output}");
}

#[test]
fn a_full_disk_leaves_nothing_of_a_new_member() {
    if !own_disk() {
        return;
    }
    let saved = saved();
    let imported = reference::optional().map(go_etcd);
    let restore = (saved.home(), "snapshot restore ../s.db --data-dir data");
    let import = imported.as_ref().map(|old| (old.home(), "import --from ../data --data-dir data"));
    for (home, words) in iter::once(restore).chain(import) {
        // The sizes run out while writing the state database, and while writing the WAL.
        for size in ["64k", "130k", "4m"] {
            fill_disk(home, "etcdutl", words, size, "", "data");
        }
    }
}

#[test]
fn a_full_disk_leaves_the_old_backup() {
    if !own_disk() {
        return;
    }
    let source = saved();
    let words = format!("snapshot save s.db --endpoints={}", source.address());
    fill_disk(source.home(), "etcdctl", &words, "64k", "s.db", "s.db");
}
