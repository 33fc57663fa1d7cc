//! Damages files of the data directory. The member must name the file and a remedy, or recover; it
//! must never serve wrong data.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd::proto::etcdserverpb::{CompactionRequest, HashKvRequest, RangeRequest};

use super::subject::{Start, Subject};
use crate::support::process::Process;
use crate::support::session::{Session, fill, put_request};
use crate::support::wait::within;

pub(super) const SMALL: [(&str, &str); 1] = [("STORAGE_SCALE", "64")];
const KEYS: usize = 1500;

#[derive(Clone, Copy, Debug)]
enum Damage {
    /// Flip one bit at this percentage of the file's used length.
    Flip(u64),
    /// Flip one bit in the first block of a table's records.
    FlipRecords,
    /// Flip one bit in the block of a table's properties, which lies before its list of sections.
    FlipProperties,
    /// Truncate the file to half of its used length.
    Cut,
    /// Truncate the file to zero.
    Empty,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The member refuses to start, and names the file.
    Refuses,
    /// The member refuses to start, and names the state database or its directory.
    RefusesState,
    /// The member starts and serves all data.
    Serves,
    /// The member starts, and only reads from the damaged file fail, with an error that names it.
    FailsReads,
}

use Damage::{Cut, Delete, Empty, Flip, FlipProperties, FlipRecords};
use Outcome::{FailsReads, Refuses, RefusesState, Serves};

/// Selects files by their path in the data directory. The last match is damaged, and for tables the
/// first too.
#[derive(Clone, Copy, Debug)]
struct Pattern {
    prefix: &'static str,
    suffix: &'static str,
}

const FORMAT: Pattern = Pattern { prefix: "member/format", suffix: "" };
/// The outer header is only a copy for earlier releases, and is rewritten.
const OUTER_FORMAT: Pattern = Pattern { prefix: "format", suffix: "" };
const LOG_OWNER: Pattern = Pattern { prefix: "member/wal/STORE", suffix: "" };
const CURRENT: Pattern = Pattern { prefix: "member/state/CURRENT", suffix: "" };
const CHECKPOINT: Pattern = Pattern { prefix: "member/index/checkpoint", suffix: "" };
const SEGMENT: Pattern = Pattern { prefix: "member/wal/", suffix: ".wal" };
const JOURNAL: Pattern = Pattern { prefix: "member/state/1/", suffix: ".jnl" };
const MARKER: Pattern = Pattern { prefix: "member/state/1/version", suffix: "" };
const POINTER: Pattern = Pattern { prefix: "member/state/1/keyspaces/1/current", suffix: "" };
const MANIFEST: Pattern = Pattern { prefix: "member/state/1/keyspaces/1/v", suffix: "" };
const TABLE: Pattern = Pattern { prefix: "member/state/1/keyspaces/1/tables/", suffix: "" };
/// A table of the `meta` keyspace, which records the last applied entry. The number of these tables,
/// and how many replaced records they keep, depend on the speed of the writes.
const META_TABLE: Pattern = Pattern { prefix: "member/state/1/keyspaces/3/tables/", suffix: "" };

/// File, damage and expected outcome after a graceful stop.
const STOPPED: [(Pattern, Damage, Outcome); 38] = [
    (FORMAT, Flip(50), Refuses),
    (FORMAT, Cut, Refuses),
    (FORMAT, Empty, Refuses),
    (FORMAT, Delete, Refuses),
    (OUTER_FORMAT, Flip(50), Serves),
    (OUTER_FORMAT, Delete, Serves),
    (LOG_OWNER, Flip(30), Refuses),
    (LOG_OWNER, Delete, Serves),
    (CURRENT, Flip(0), Refuses),
    (CURRENT, Empty, Refuses),
    (CURRENT, Delete, Refuses),
    (CHECKPOINT, Flip(50), Serves),
    (CHECKPOINT, Cut, Serves),
    (CHECKPOINT, Empty, Serves),
    (CHECKPOINT, Delete, Serves),
    (SEGMENT, Flip(1), Refuses),
    (SEGMENT, Flip(60), Refuses),
    (SEGMENT, Cut, Refuses),
    (SEGMENT, Empty, Refuses),
    (SEGMENT, Delete, Refuses),
    (JOURNAL, Flip(40), Refuses),
    (JOURNAL, Cut, Refuses),
    // After a graceful stop all data is in tables, so the journal is not needed.
    (JOURNAL, Empty, Serves),
    (JOURNAL, Delete, Refuses),
    (MARKER, Empty, Refuses),
    (MARKER, Delete, Refuses),
    (POINTER, Flip(2), Refuses),
    (POINTER, Flip(50), Refuses),
    (POINTER, Cut, Refuses),
    (POINTER, Delete, Refuses),
    (MANIFEST, Flip(30), Refuses),
    (MANIFEST, Delete, Refuses),
    (TABLE, Flip(30), FailsReads),
    (TABLE, Cut, Refuses),
    (TABLE, Empty, Refuses),
    (TABLE, Delete, Refuses),
    (META_TABLE, FlipRecords, Refuses),
    (META_TABLE, FlipProperties, RefusesState),
];

/// File, damage and expected outcome after SIGKILL. Without an index checkpoint, startup reads all
/// records.
const KILLED: [(Pattern, Damage, Outcome); 5] = [
    (SEGMENT, Flip(60), Refuses),
    (JOURNAL, Flip(40), Refuses),
    (JOURNAL, Empty, RefusesState),
    (JOURNAL, Delete, Refuses),
    (TABLE, Flip(30), Refuses),
];

fn key(number: usize) -> String {
    format!("key/{number:06}")
}

fn value(number: usize) -> String {
    // The value must compress poorly, so that tables have several blocks.
    let mut rng = fastrand::Rng::with_seed(number as u64);
    (0..480).map(|_| rng.digit(16)).collect()
}

/// A response to `HashKV`. Hashes are comparable only at the same compacted revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KvHash {
    compacted: i64,
    hash: u32,
}

/// Writes the test keys and compacts. Returns their hash.
pub(super) async fn write_and_compact(url: &str) -> KvHash {
    let mut session = Session::connect(url).await;
    fill(&mut session, KEYS, |number| put_request(&key(number), &value(number))).await;
    let request = CompactionRequest { revision: 100, physical: true };
    within("a compaction", session.kv.compact(request)).await.unwrap();
    hash(&mut session).await.unwrap()
}

async fn hash(session: &mut Session) -> Result<KvHash, tonic::Status> {
    let revision = i64::try_from(KEYS).unwrap() + 1;
    let response = session.maintenance.hash_kv(HashKvRequest { revision });
    let response = within("a hash", response).await?.into_inner();
    Ok(KvHash { compacted: response.compact_revision, hash: response.hash })
}

/// Reads and checks all keys and the hash. Returns the member's error if a read fails.
async fn read(url: &str, expected_hash: KvHash) -> Result<(), tonic::Status> {
    let mut session = Session::connect(url).await;
    let mut held = 0;
    let mut failed = None;
    for number in 0..KEYS {
        let key = key(number);
        let request = RangeRequest { key: key.clone().into(), ..RangeRequest::default() };
        match within("a get", session.kv.range(request)).await {
            Ok(response) => {
                let kvs = response.into_inner().kvs;
                assert_eq!(kvs.len(), 1, "{key} is gone");
                assert_eq!(kvs[0].value, value(number).into_bytes(), "{key} has another value");
                held += 1;
            }
            Err(status) => failed = Some(status),
        }
    }
    // The hash can succeed while point reads fail, because only those use a table's Bloom filter.
    let hashed = hash(&mut session).await;
    if let Ok(hashed) = &hashed {
        assert_eq!(*hashed, expected_hash, "the hash of everything changed");
    }
    match failed {
        Some(status) => {
            assert!(held > 0, "nothing at all can be read");
            Err(status)
        }
        None => hashed.map(|_| ()),
    }
}

fn files(root: &Path, kind: Pattern) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![root.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let name = path.strip_prefix(root).unwrap().to_str().unwrap();
            if name.starts_with(kind.prefix) && name.ends_with(kind.suffix) && used(&path) > 0 {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// The file's length without trailing zeros.
pub(super) fn used(path: &Path) -> u64 {
    const ZEROS: [u8; 4096] = [0; 4096];
    let bytes = fs::read(path).unwrap();
    // Compare slices, because a byte loop is slow in debug builds.
    let Some(last) = bytes.chunks(4096).rposition(|page| *page != ZEROS[..page.len()]) else {
        return 0;
    };
    let before = last * 4096;
    let within = bytes[before..].iter().take(4096).rposition(|byte| *byte != 0);
    within.map_or(0, |within| (before + within) as u64 + 1)
}

fn damage(path: &Path, what: Damage) {
    match what {
        Flip(percent) => flip(path, used(path) * percent / 100, 0),
        FlipRecords => flip(path, 40, 0),
        FlipProperties => flip(path, used(path) - 500, 0),
        Cut => cut(path, used(path) / 2),
        Empty => cut(path, 0),
        Delete => fs::remove_file(path).unwrap(),
    }
}

/// Flips one bit of the byte at `offset`.
pub(crate) fn flip(path: &Path, offset: u64, bit: usize) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset).unwrap();
}

/// Truncates a file to `length` bytes.
pub(super) fn cut(path: &Path, length: u64) {
    File::options().write(true).open(path).unwrap().set_len(length).unwrap();
}

/// Flips a bit in each file whose path in `root` contains `part`. Returns the files and
/// the offsets.
pub(crate) fn flip_all(root: &Path, part: &str) -> Vec<(PathBuf, u64)> {
    let mut found = files(root, Pattern { prefix: "member/", suffix: "" });
    found.retain(|path| path.strip_prefix(root).unwrap().to_str().unwrap().contains(part));
    assert!(!found.is_empty(), "no file like {part} in {}", root.display());
    let flipped = |path: PathBuf| {
        let offset = used(&path) * 2 / 5;
        flip(&path, offset, 0);
        (path, offset)
    };
    found.into_iter().map(flipped).collect()
}

pub(super) fn stop(mut process: Process, orderly: bool) {
    if orderly {
        process.signal("TERM");
        process.wait_end();
    }
    process.kill();
}

/// A new subject with a copy of another's data directory.
pub(super) fn copy(of: &Subject) -> Subject {
    let copy = Subject::new(&[]);
    let mut cp = Command::new("cp");
    cp.args(["-a", "--sparse=always"]).arg(of.data()).arg(copy.home());
    assert!(cp.status().unwrap().success(), "cannot copy {}", of.data().display());
    copy
}

/// Starts a member whose file `path` is damaged; returns the outcome and the member's message.
/// Panics if it serves wrong data or does not name the damage.
pub(super) async fn outcome(
    subject: &Subject,
    path: &Path,
    expected_hash: KvHash,
) -> (Outcome, String) {
    match subject.start(&SMALL) {
        Start::Ended(status, lines) => {
            assert_eq!(status.code(), Some(1), "{status}\n{}", lines.join("\n"));
            let line = lines.iter().find(|line| line.contains("\"level\":\"fatal\""));
            let line = line.unwrap_or_else(|| panic!("no last words\n{}", lines.join("\n")));
            let advice = ["restore", "replace", "choose", "use the", "move the"];
            assert!(advice.iter().any(|words| line.contains(words)), "no advice: {line}");
            let named = |path: &Path| {
                let name = path.strip_prefix(subject.home()).unwrap().to_str().unwrap();
                line.contains(name) || path.ends_with("wal") && line.contains("WAL directory")
            };
            let state = subject.data().join("member/state/1");
            let by_name = named(path) || path.parent().is_some_and(&named);
            let outcome = if by_name { Refuses } else { RefusesState };
            let by_database = named(&state) || line.contains("the state ");
            assert!(by_name || by_database, "neither the file nor its database: {line}");
            (outcome, line.clone())
        }
        Start::Serving(_process, url) => match read(&url, expected_hash).await {
            Ok(()) => (Serves, String::new()),
            Err(status) => {
                let name = path.strip_prefix(subject.home()).unwrap().to_str().unwrap();
                assert!(status.message().contains(name), "{name} is not named: {status}");
                (FailsReads, status.message().to_owned())
            }
        },
    }
}

async fn play(orderly: bool, cases: &[(Pattern, Damage, Outcome)]) {
    let original = Subject::new(&[]);
    let (process, url) = original.start(&SMALL).serving("a start");
    let expected_hash = write_and_compact(&url).await;
    stop(process, orderly);
    let mut failures = Vec::new();
    for (kind, what, expected) in cases {
        let found = files(&original.data(), *kind);
        assert!(!found.is_empty(), "no file like {kind:?}");
        // All tables are in use, although newer records can hide the first ones of an older table.
        // Of other files the last one is in use.
        let is_first_used = kind.prefix.ends_with("/tables/") && !matches!(what, FlipRecords);
        let first = found.first().filter(|_| found.len() > 1 && is_first_used);
        for path in first.into_iter().chain(found.last()) {
            let subject = copy(&original);
            let path = subject.home().join(path.strip_prefix(original.home()).unwrap());
            damage(&path, *what);
            let (outcome, said) = outcome(&subject, &path, expected_hash).await;
            let case = format!("orderly {orderly}: {what:?} of {}", path.display());
            eprintln!("{case}: {outcome:?} {said}");
            // Which check comes first depends on what was flushed before a kill.
            let is_more_exact = (outcome, *expected) == (Refuses, RefusesState);
            if outcome != *expected && !is_more_exact {
                failures.push(format!("{case}: expected {expected:?}, got {outcome:?}: {said}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// fjall would panic on the stray directory.
#[test]
fn a_folder_that_does_not_belong_to_the_state_is_moved_aside() {
    let subject = Subject::new(&[]);
    let (process, _) = subject.start(&SMALL).serving("a start");
    stop(process, true);
    let state = subject.data().join("member/state/1");
    fs::create_dir(state.join("keyspaces/lost+found")).unwrap();
    subject.start(&SMALL).serving("a start with it");
    assert!(state.join("foreign-1/keyspaces/lost+found").is_dir());
}

/// The disk returns corrupt data or errors while the member runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn what_the_disk_returns_wrongly_is_refused_and_read_again_when_it_is_well() {
    for (rule, words) in
        [("read /tables/ flip 0", "is damaged"), ("read /tables/ 5", "Input/output error")]
    {
        let subject = Subject::new(&[]);
        let (process, url) = subject.start(&SMALL).serving(rule);
        let expected_hash = write_and_compact(&url).await;
        stop(process, true);
        let (mut process, url) = subject.start_on_shim(&SMALL).serving(rule);
        subject.set_rules(rule);
        let mut session = Session::connect(&url).await;
        let mut refused = Vec::new();
        for number in 0..KEYS {
            let request =
                RangeRequest { key: key(number).into(), serializable: true, ..Default::default() };
            match within("a get", session.kv.range(request)).await {
                Ok(response) => {
                    let kvs = response.into_inner().kvs;
                    assert_eq!(kvs.len(), 1, "{rule}: key {number} is gone");
                    assert_eq!(kvs[0].value, value(number).into_bytes(), "{rule}: key {number}");
                }
                Err(status) => refused.push(status.message().to_owned()),
            }
        }
        assert!(!refused.is_empty(), "{rule}: everything was read from memory");
        assert!(refused.iter().all(|said| said.contains(words)), "{rule}: {}", refused[0]);
        assert!(hash(&mut session).await.is_err(), "{rule}: a hash over what cannot be read");
        subject.clear_rules();
        read(&url, expected_hash).await.unwrap();
        assert!(!process.has_ended());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn damage_after_an_orderly_stop_is_never_served() {
    play(true, &STOPPED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_after_a_kill_is_never_served() {
    play(false, &KILLED).await;
}
