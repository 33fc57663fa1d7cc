//! Wrong and missing arguments of `etcdutl` end as in etcd: with its exit code, and with the usage where it shows that.

use std::process::Command;

use crate::support::reference;
use crate::support::server::Kind;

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

/// Where releases of etcd differ, ours ends as one of them: the line, the release that ends otherwise, the reason.
const APART: &[(&str, &str, &str)] = &[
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

struct Ended {
    code: Option<i32>,
    shows_usage: bool,
    err: String,
}

fn run(kind: &Kind, line: &str) -> Ended {
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new(kind.program("etcdutl"));
    let ended = command.env_clear().current_dir(&home).args(line.split_whitespace()).output();
    let ended = ended.unwrap();
    let err = String::from_utf8_lossy(&ended.stderr).into_owned();
    Ended { code: ended.status.code(), shows_usage: err.contains("Usage:\n"), err }
}

/// The release, as in `etcdutl version: 3.5.16`.
fn release(real: &Kind) -> String {
    let told = Command::new(real.program("etcdutl")).arg("version").output().unwrap();
    let told = String::from_utf8_lossy(&told.stdout).into_owned();
    told.lines().next().and_then(|line| line.rsplit(' ').next()).unwrap().to_owned()
}

#[test]
#[ignore = "needs real etcd"]
fn wrong_lines_of_etcdutl_end_as_in_every_release() {
    let folders = [reference::folder(), reference::patched()].into_iter();
    let releases: Vec<(Kind, String)> = folders
        .chain(reference::others())
        // It came with etcd 3.5.
        .filter(|folder| folder.join("etcdutl").is_file())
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
            let apart = APART.iter().any(|(apart, of, _)| apart == line && release.starts_with(of));
            assert_eq!(same, !apart, "{line}\n{release}: {}\nours: {}", theirs.err, ours.err);
        }
    }
}
