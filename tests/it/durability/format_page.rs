//! docs/internals/format.md must name every file that a member writes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::history::History;
use super::power::walk;
use super::subject::Subject;
use super::trace::Record;
use crate::support::cluster::{Cluster, Plan};

/// The names in the first column of the page's table of files.
fn documented() -> Vec<&'static str> {
    let (_, rest) =
        include_str!("../../../docs/internals/format.md").split_once("\n## Files\n").unwrap();
    let rows = rest.split("\n## ").next().unwrap().lines();
    let cells = rows.filter_map(|row| row.strip_prefix('|')?.split('|').next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

fn matches(pattern: &str, name: &str) -> bool {
    let Some((literal, rest)) = pattern.split_once('<') else { return pattern == name };
    let Some(name) = name.strip_prefix(literal) else { return false };
    let (placeholder, pattern) = rest.split_once('>').unwrap();
    let fits = |part: &str| match placeholder {
        "n" => part.parse::<u64>().is_ok(),
        "id" => part.len() == 16 && u64::from_str_radix(part, 16).is_ok(),
        "side" => ["client", "peer"].contains(&part),
        "any" => !part.contains('/'),
        other => panic!("unknown placeholder <{other}>"),
    };
    (1..=name.len()).any(|end| fits(&name[..end]) && matches(pattern, &name[end..]))
}

fn is_documented(name: &str) -> bool {
    documented().iter().any(|pattern| matches(pattern, name))
}

fn relative(path: &Path, root: &Path) -> String {
    path.strip_prefix(root).unwrap().to_str().unwrap().to_owned()
}

fn files(root: &Path) -> BTreeSet<String> {
    let files = walk(root).into_iter().filter(|(_, is_dir)| !is_dir);
    files.map(|(path, _)| relative(&path, root)).collect()
}

#[track_caller]
fn assert_documented(names: &BTreeSet<String>) {
    let unknown: Vec<_> = names.iter().filter(|name| !is_documented(name)).collect();
    assert!(unknown.is_empty(), "docs/internals/format.md lacks {unknown:#?}");
}

/// The shim's trace also has the files that exist only for a moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_file_that_a_member_creates_is_documented() {
    let subject = Subject::new(&[
        "--snapshot-count=60",
        "--peer-auto-tls",
        "--listen-peer-urls=https://127.0.0.1:0",
        "--initial-advertise-peer-urls=https://127.0.0.1:0",
        "--initial-cluster=default=https://127.0.0.1:0",
    ]);
    let trace = subject.home().join("trace");
    let environment = [("STORAGE_SCALE", "256"), ("SHIM_TRACE", trace.to_str().unwrap())];
    let (mut process, url) = subject.start_on_shim(&environment).serving("a start");
    History::default().load(&url, 400).await;
    process.signal("TERM");
    process.wait_end();

    let trace = fs::read(trace).unwrap();
    let root = subject.data();
    let mut names = files(&root);
    let mut at = 0;
    while let Some(record) = Record::read(&trace, at) {
        at = record.end;
        match record.kind {
            Record::CREATE => names.extend([relative(&record.first, &root)]),
            Record::RENAME => names.extend([relative(&record.second, &root)]),
            _ => {}
        }
    }
    for part in ["2.wal", ".jnl", "/tables/", "format.tmp", "fixtures/peer"] {
        assert!(names.iter().any(|name| name.contains(part)), "no {part} in {names:#?}");
    }
    assert_documented(&names);
    assert!(!is_documented("member/wal/1.wal") && !is_documented("member/state/1/other"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_file_of_a_cluster_with_tls_and_users_is_documented() {
    let mut cluster = Cluster::start(Plan::production()).await;
    for member in 0..3 {
        cluster.kill(member);
        let names = files(&cluster.members[member].data());
        assert!(names.contains("member/format"), "{names:#?}");
        assert!(cluster.members[member].data().join("member/snap").is_dir());
        assert_documented(&names);
    }
}
