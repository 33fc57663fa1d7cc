//! Compares `etcdutl` with the real one.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

const LINES: &[&str] = &[
    "",
    "bogus",
    "--bogus",
    "-w",
    "-- version",
    "help bogus",
    "help snapshot bogus",
    "version extra",
    "version --bogus",
    "backup",
    "backup --data-dir=x",
    "backup --data-dir=x --backup-dir=y --with-v3=maybe",
    "backup --data-dir=x --backup-dir=y extra",
    "check",
    "check bogus",
    "check v2store",
    "check v2store --data-dir=x extra",
    "completion",
    "completion bogus",
    "completion bash extra",
    "completion --help",
    "defrag",
    "defrag --data-dir=x extra",
    "hashkv",
    "hashkv x y",
    "hashkv x --rev=x",
    "hashkv x -w bad",
    "migrate",
    "migrate --data-dir=x",
    "migrate --data-dir=x --target-version=3",
    "migrate --data-dir=x --target-version=3.4",
    "migrate --data-dir=x --target-version=3.6 extra",
    "snapshot",
    "snapshot bogus",
    "snapshot save",
    "snapshot save x",
    "snapshot save --bogus",
    "snapshot restore",
    "snapshot restore x",
    "snapshot restore x y --data-dir=new",
    "snapshot restore x --data-dir=new --bump-revision=-1",
    "snapshot restore x --data-dir=new --bump-revision=5",
    "snapshot restore x --data-dir=new --mark-compacted",
    "snapshot restore x --data-dir=new --bogus",
    "snapshot status",
    "snapshot status x y",
    "snapshot status x",
    "snapshot status x -w bad",
    "snap stat",
];

/// Where etcd's releases differ, ours behaves like one of them. Each row: the command line, the
/// release that differs from ours, and how.
const KNOWN_DIFFERENCES: &[(&str, &str, &str)] = &[
    ("completion", "3.5.16", "shows help, as for every group"),
    ("completion bogus", "3.5.16", "shows help, as for every group"),
    ("defrag --data-dir=x extra", "3.5.16", "crashes where there is no data directory"),
    ("snapshot save", "3.6", "has no such command and shows the help of the group"),
    ("snapshot save x", "3.6", "has no such command and shows the help of the group"),
    ("snapshot save", "3.7", "has no such command and shows the help of the group"),
    ("snapshot save x", "3.7", "has no such command and shows the help of the group"),
    ("snapshot restore", "3.5", "requires --data-dir, which has a default from 3.6 on"),
    ("snapshot restore x", "3.5", "requires --data-dir, which has a default from 3.6 on"),
    ("snapshot status x -w bad", "3.5.33", "looks for the file before the format"),
    ("snapshot status x -w bad", "3.6", "looks for the file before the format"),
    ("snapshot status x -w bad", "3.7", "looks for the file before the format"),
];

struct Outcome {
    code: Option<i32>,
    shows_usage: bool,
    err: String,
}

fn run(kind: &Kind, line: &str) -> Outcome {
    let home = tempfile::tempdir().unwrap();
    let ended = etcdutl(kind, home.path(), line).output().unwrap();
    let err = String::from_utf8_lossy(&ended.stderr).into_owned();
    Outcome { code: ended.status.code(), shows_usage: err.contains("Usage:\n"), err }
}

/// The release, as in `etcdutl version: 3.5.16`.
fn release(real: &Kind) -> String {
    let stdout = Command::new(real.program("etcdutl")).arg("version").output().unwrap();
    let stdout = String::from_utf8_lossy(&stdout.stdout).into_owned();
    stdout.lines().next().and_then(|line| line.rsplit(' ').next()).unwrap().to_owned()
}

#[test]
#[ignore = "needs real etcd"]
fn invalid_etcdutl_command_lines_exit_as_in_every_release() {
    let dirs = [reference::folder(), reference::patched()].into_iter();
    let releases: Vec<(Kind, String)> = dirs
        .chain(reference::others())
        // etcdutl was introduced in etcd 3.5.
        .filter(|dir| dir.join("etcdutl").is_file())
        .map(Kind::Reference)
        .map(|real| (real.clone(), release(&real)))
        .collect();
    for line in LINES {
        let ours = run(&Kind::Ours, line);
        for (real, release) in &releases {
            let theirs = run(real, line);
            let first = line.split(' ').next().unwrap();
            let lacks_it = theirs.err.contains(&format!("unknown command \"{first}\""));
            if lacks_it && first != "bogus" {
                continue;
            }
            let same = (ours.code, ours.shows_usage) == (theirs.code, theirs.shows_usage);
            let differs = KNOWN_DIFFERENCES
                .iter()
                .any(|(known, of, _)| known == line && release.starts_with(of));
            assert_eq!(same, !differs, "{line}\n{release}: {}\nours: {}", theirs.err, ours.err);
        }
    }
}

/// `etcdutl` in `dir`, with the words of `line` as arguments.
fn etcdutl(kind: &Kind, dir: &Path, line: &str) -> Command {
    let mut command = kind.command("etcdutl");
    command.current_dir(dir).args(line.split_whitespace());
    command
}

/// The exit code and the standard output of a command.
fn result(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Leaves two live keys after four puts and a delete, and saves a snapshot as `file`.
fn save_snapshot(kind: &Kind, server: &Server, file: &Path) {
    let save = format!("snapshot save {}", file.display());
    for line in ["put a 1", "put a 2", "put b 1", "put c 1", "del c", &save] {
        let output = kind.etcdctl(server.address()).args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }
}

/// Waits until a process has `file` open, as `etcdutl` has while it waits for the file's lock.
fn wait_until_open(process: &mut Process, file: &Path) {
    let file = file.canonicalize().unwrap();
    eventually("etcdutl to open the locked file", || {
        assert!(!process.has_ended(), "it did not wait: {:?}", process.output());
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", process.pid())).ok()?;
        let mut targets = descriptors.flatten().flat_map(|entry| std::fs::read_link(entry.path()));
        targets.any(|target| target == file).then_some(())
    });
}

#[test]
fn the_emulated_version_comes_from_the_flag_or_else_the_variable() {
    let old = "etcdutl version: 3.5.33\nAPI version: 3.5\n";
    let new = "etcdutl version: 3.7.5\nAPI version: 3.7\n";
    for (line, variable, code, expected) in [
        ("version", "", 0, old),
        ("version", "3.7", 0, new),
        ("--emulated-version 3.7 version", "", 0, new),
        ("version --emulated-version=3.5", "3.7", 0, old),
        ("version --emulated-version=3.6", "", 128, "must be 3.5 or 3.7, not \"3.6\"\n"),
        ("version", "4", 128, "not \"4\" (from ETCDUTL_EMULATED_VERSION)\n"),
    ] {
        let mut command = etcdutl(&Kind::Ours, Path::new("/"), line);
        let output = command.env("ETCDUTL_EMULATED_VERSION", variable).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && text.ends_with(expected), "{line}: {text}");
    }
}

#[test]
#[ignore = "needs real etcd"]
fn version_status_and_hashkv_print_what_the_real_tool_of_each_level_prints() {
    let home = tempfile::tempdir().unwrap();
    let [old, new] = [reference::patched(), reference::newest()].map(Kind::Reference);
    let mut lines = vec!["version".to_owned()];
    for (kind, file) in [(&old, "3.5.db"), (&new, "3.7.db"), (&Kind::Ours, "ours.db")] {
        save_snapshot(kind, &Server::start(kind), &home.path().join(file));
        for format in ["simple", "json", "fields", "table", "protobuf"] {
            let commands = ["snapshot status", "hashkv", "hashkv --rev=3"];
            lines.extend(commands.map(|command| format!("{command} {file} -w {format}")));
        }
    }
    for (real, level) in [(&old, "3.5"), (&new, "3.7")] {
        // etcd 3.5 has no `hashkv`; the status of a file with a storage version follows below.
        let in_3_5 = |line: &str| !line.starts_with("hashkv") && !line.contains("3.7.db");
        for line in lines.iter().filter(|line| level == "3.7" || in_3_5(line)) {
            let mut ours = etcdutl(&Kind::Ours, home.path(), line);
            let ours = result(ours.args(["--emulated-version", level]));
            assert_eq!(ours, result(&mut etcdutl(real, home.path(), line)), "{level}: {line}");
        }
    }
    let [real, ours] = [&old, &Kind::Ours].map(|kind| {
        let output = etcdutl(kind, home.path(), "snapshot status 3.7.db").output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    });
    assert_eq!(ours, format!("{}, 3.7.0\n", real.trim_end()));
}

#[test]
fn timeout_waits_for_the_data_directory_of_a_running_member() {
    let mut server = Server::start(&Kind::Ours);
    let home = server.home().to_owned();
    let defrag =
        |flag: &str| etcdutl(&Kind::Ours, &home, &format!("defrag --data-dir=data {flag}"));
    for (flag, wait) in [("", 0), ("--timeout=-1s", 0), ("--timeout=300ms", 300)] {
        let start = Instant::now();
        let output = defrag(flag).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("is locked by another process"), "{flag}: {error}");
        assert!(start.elapsed() >= Duration::from_millis(wait), "{flag} did not wait");
    }
    // `snapshot restore` handles SIGTERM itself, which must also end the wait.
    let restore = "snapshot restore data --data-dir=restored --timeout=0";
    let mut interrupted = Process::start(&mut etcdutl(&Kind::Ours, &home, restore));
    wait_until_open(&mut interrupted, &home.join("data/lock"));
    interrupted.signal("TERM");
    assert_eq!(interrupted.wait_end().code(), Some(1), "{:?}", interrupted.output());
    let mut waiting = Process::start(&mut defrag("--timeout=0"));
    wait_until_open(&mut waiting, &home.join("data/lock"));
    server.process.kill();
    assert!(waiting.wait_end().success(), "{:?}", waiting.output());
}

#[test]
#[ignore = "needs real etcd"]
fn hashkv_waits_for_a_locked_database_as_etcd_3_7_does() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("s.db");
    save_snapshot(&Kind::Ours, &Server::start(&Kind::Ours), &file);
    let outputs = [Kind::Ours, Kind::Reference(reference::newest())].map(|kind| {
        let hashkv = |timeout| etcdutl(&kind, home.path(), &format!("hashkv s.db {timeout}"));
        let lock = File::open(&file).unwrap();
        lock.lock().unwrap();
        assert_ne!(result(&mut hashkv("--timeout=100ms")).0, Some(0), "{kind:?}");
        let mut waiting = Process::start(&mut hashkv("--timeout=0"));
        wait_until_open(&mut waiting, &file);
        lock.unlock().unwrap();
        assert!(waiting.wait_end().success(), "{kind:?}: {:?}", waiting.output());
        result(&mut hashkv(""))
    });
    assert_eq!(outputs[0], outputs[1]);
}
