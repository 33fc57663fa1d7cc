//! A power cut or a full disk while the tools write files: what was there before, or all of the new, and the same
//! command works when it is run again.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::{fs, iter};

use super::power::{Dice, Disk};
use super::{shim, trace};
use crate::support::allowed::own_disk;
use crate::support::reference;
use crate::support::server::{Kind, Server};

/// Keys of the server that the files come from.
const KEYS: usize = 20;
/// The power is cut behind so many steps of the work, and behind each of the last ones, in which the new takes its place.
const EARLIER: usize = 3;

const MEMBERS: &str =
    "--initial-cluster=default=http://127.0.0.1:0 --initial-advertise-peer-urls=http://127.0.0.1:0";

fn run(program: &str, home: &Path, words: &str) -> Output {
    let mut command = Command::new(Kind::Ours.program(program));
    command.env_clear().current_dir(home).args(words.split(' ')).output().unwrap()
}

/// Runs what must succeed.
fn done(program: &str, home: &Path, words: &str) -> Output {
    let ended = run(program, home, words);
    assert!(ended.status.success(), "{words}: {ended:?}");
    ended
}

/// A server with something in it.
fn source(kind: &Kind) -> Server {
    let server = Server::start(kind);
    for number in 0..KEYS {
        put(&server, &format!("k{number}"));
    }
    server
}

fn put(server: &Server, key: &str) {
    done("etcdctl", server.home(), &format!("put {key} x --endpoints={}", server.address()));
}

/// A server that has saved itself as `s.db` in its home.
fn saved() -> Server {
    let server = source(&Kind::Ours);
    done("etcdctl", server.home(), &format!("snapshot save s.db --endpoints={}", server.address()));
    server
}

/// A stopped server of the Go etcd; it has the newest keys in its log alone.
fn go_etcd(folder: PathBuf) -> Server {
    let mut server = source(&Kind::Reference(folder));
    server.process.kill();
    server
}

/// Lets a tool write into the folder `disk` and cuts the power at many moments, among them behind each of the `last`
/// steps. Then `check` learns whether the tool had said that all was done.
fn cut_power(
    home: &Path,
    (program, words): (&str, &str),
    last: usize,
    mut check: impl FnMut(bool),
) {
    let (root, record) = (home.join("disk"), home.join("trace"));
    let _absent = fs::remove_file(&record);
    let before = Disk::settled(&root);
    let mut command = Command::new(Kind::Ours.program(program));
    command.env_clear().current_dir(home).args(words.split(' '));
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
        disk.cut_power(&mut Dice::new(step as u64));
        eprintln!("the power is cut behind step {step} of {}: {words}", steps.len());
        check(step + 1 == steps.len());
    }
}

/// Lets `etcdutl` make a data directory where nothing is, and in empty folders, as mount points are.
fn cut_power_of_new_member(home: &Path, words: &str) {
    let disk = home.join("disk");
    for (folders, flags, last) in [(&[][..], "", 4), (&["data", "log"], " --wal-dir=disk/log", 15)]
    {
        let _absent = fs::remove_dir_all(&disk);
        fs::create_dir(&disk).unwrap();
        folders.iter().for_each(|folder| fs::create_dir(disk.join(folder)).unwrap());
        let words = format!("{words} --data-dir=disk/data{flags}");
        cut_power(home, ("etcdutl", &words), last, |all| {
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
    put(&source, "more");
    cut_power(home, ("etcdctl", &words), 4, |all| {
        let found = revision();
        assert!(found == old + 1 || (!all && found == old), "{found}");
        done("etcdctl", home, &words);
        assert_eq!(revision(), old + 1);
        assert_eq!(fs::read_dir(home.join("disk")).unwrap().count(), 1);
    });
}

/// Lets a tool fill a disk of so many bytes, on which `old` is, and runs it again when there is room: then `new` is there.
fn fill_disk(home: &Path, program: &str, words: &str, (size, old, new): (&str, &str, &str)) {
    let _exists = fs::create_dir(home.join("small"));
    let script = "mount -t tmpfs -o size=$1 full small; cd small; [ -z \"$2\" ] || cp ../$2 .
        \"$0\" $3 2> ../errors; echo \"ended with $?\"; tail -n 1 ../errors
        ls -A; [ -z \"$2\" ] || cmp ../$2 $2
        mount -o remount,size=200m \"$PWD\"
        \"$0\" $3 > ../output 2>&1 || cat ../output; ls -A";
    let mut command = Command::new("unshare");
    command.current_dir(home).args(["--mount", "sh", "-c", script]);
    let ended = command.arg(Kind::Ours.program(program)).args([size, old, words]).output().unwrap();
    let told = String::from_utf8(ended.stdout).unwrap();
    let mut lines = told.lines();
    assert!(lines.next().is_some_and(|line| line != "ended with 0"), "{size}: {told}");
    let why = lines.next().unwrap_or_default();
    assert!(why.starts_with("Error: "), "{size}: {told}");
    assert!(why.contains("No space left on device (os error 28)"), "{size}: {told}");
    let left: Vec<&str> = [old, new].into_iter().filter(|name| !name.is_empty()).collect();
    assert_eq!(lines.collect::<Vec<_>>(), left, "{size}: {told}");
}

#[test]
fn a_full_disk_leaves_nothing_of_a_new_member() {
    if !own_disk() {
        return;
    }
    let (saved, imported) = (saved(), reference::optional().map(go_etcd));
    let restore = (saved.home(), "snapshot restore ../s.db --data-dir data");
    let import = imported.as_ref().map(|old| (old.home(), "import --from ../data --data-dir data"));
    for (home, words) in iter::once(restore).chain(import) {
        // For the state, and for the log.
        for size in ["64k", "130k", "4m"] {
            fill_disk(home, "etcdutl", words, (size, "", "data"));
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
    fill_disk(source.home(), "etcdctl", &words, ("64k", "s.db", "s.db"));
}
