//! Encryption at rest on one member: what reaches the disk, and changes of its key.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use etcd::proto::etcdserverpb::auth_client::AuthClient;
use etcd::proto::etcdserverpb::{
    AuthRoleAddRequest, AuthUserAddRequest, AuthUserDeleteRequest, AuthUserListRequest,
    HashKvRequest,
};
use fastrand::Rng;

use super::damage::stop;
use super::power::{Disk, walk};
use super::subject::{Start, Subject};
use super::trace::Record;
use crate::support::cluster::requests::{prefix, rpc};
use crate::support::hardened::{KEY, OLD_KEYS, files_with, key_file};
use crate::support::http;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::session::{Session, fill, put_request};
use crate::support::shim;
use crate::support::wait::eventually;

// No four bytes of a marker occur twice, so compression leaves it whole once in every block.
const NAME: &str = "nQ7xW2pLk9Zr4VbT";
const VALUE: &str = "vH3mC8sJd5Yf1GuE";
const USER: &str = "uR6oA0iXw7Ne2KqD";
const ROLE: &str = "rB4tM9yPz1Sc8FhU";
/// How every password hash begins: in the state, and in the WAL, which has it in base64.
const HASH: &str = "$2b$04$";
const LOGGED_HASH: &str = "JDJiJDA0J";
const MARKERS: [&str; 6] = [NAME, VALUE, USER, ROLE, HASH, LOGGED_HASH];
const KEYS: usize = 60;

/// A test key by its number, or plaintext.
type Key = Option<u8>;

fn subject() -> Subject {
    Subject::new(&["--bcrypt-cost=4"])
}

/// Starts the member with a current and an old key. Its writes are recorded in the file `trace`.
fn start(subject: &Subject, key: Key, old: Key) -> Start {
    let path = |key: Key| key.map(|key| key_file(subject.home(), key)).unwrap_or_default();
    let trace = subject.home().join("trace");
    let _absent = fs::remove_file(&trace);
    subject.start_on_shim(&[
        ("STORAGE_SCALE", "256"),
        ("SHIM_TRACE", trace.to_str().unwrap()),
        (KEY, &path(key)),
        (OLD_KEYS, &path(old)),
    ])
}

fn refusal(start: Start) -> String {
    let Start::Ended(status, lines) = start else { panic!("it serves") };
    assert_eq!(status.code(), Some(1), "{lines:#?}");
    let fatal: Vec<_> = lines.iter().filter(|line| line.contains(r#""level":"fatal""#)).collect();
    assert!(fatal.len() == 1 && !lines.concat().contains("damaged"), "{lines:#?}");
    fatal[0].clone()
}

/// Writes every marker: in small values, in one that fills a segment, and in a user that is gone.
async fn write_markers(url: &str) {
    let mut session = Session::connect(url).await;
    let mut auth = AuthClient::new(session.channel());
    rpc(auth.role_add(AuthRoleAddRequest { name: ROLE.into() })).await.unwrap();
    for name in [USER.to_owned(), format!("{USER}-gone")] {
        let user = AuthUserAddRequest { name, password: "password".into(), ..Default::default() };
        rpc(auth.user_add(user)).await.unwrap();
    }
    rpc(auth.user_delete(AuthUserDeleteRequest { name: format!("{USER}-gone") })).await.unwrap();
    fill(&mut session, KEYS, |number| {
        let value = VALUE.repeat(if number == 30 { 5000 } else { 40 });
        put_request(&format!("{NAME}/{number}"), &value)
    })
    .await;
}

/// Checks what [`write_markers`] wrote, and returns the hash of all records.
async fn check(url: &str) -> u32 {
    let mut session = Session::connect(url).await;

    let kvs = rpc(session.kv.range(prefix(NAME))).await.unwrap().kvs;
    assert_eq!(kvs.len(), KEYS);
    assert!(kvs.iter().all(|kv| kv.value.chunks(VALUE.len()).all(|it| it == VALUE.as_bytes())));
    let mut auth = AuthClient::new(session.channel());
    assert_eq!(rpc(auth.user_list(AuthUserListRequest {})).await.unwrap().users, [USER]);
    rpc(session.maintenance.hash_kv(HashKvRequest { revision: 0 })).await.unwrap().hash
}

/// A stopped member that [`write_markers`] has filled, and its hash.
async fn filled(key: Key) -> (Subject, u32) {
    let subject = subject();
    let (process, url) = start(&subject, key, None).serving("a first start");
    write_markers(&url).await;
    let hash = check(&url).await;
    stop(process, true);
    (subject, hash)
}

/// The files that hold each marker after a kill, and then after a stop. `trace` is among them if any
/// write had the marker, also one to a file that is gone.
async fn readable(key: Key) -> BTreeMap<&'static str, Vec<PathBuf>> {
    let subject = subject();
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for orderly in [false, true] {
        let (process, url) = start(&subject, key, None).serving("a start");
        if !orderly {
            write_markers(&url).await;
        }
        check(&url).await;
        stop(process, orderly);
        for marker in MARKERS {
            for path in [subject.data(), subject.home().join("trace")] {
                found.entry(marker).or_default().extend(files_with(&[marker], &path));
            }
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_name_value_or_password_hash_is_ever_written_in_plaintext() {
    let control = readable(None).await;
    for (marker, paths) in &control {
        let kinds: &[&str] = match *marker {
            NAME => &["/trace", ".wal", ".jnl", "/tables/", "/checkpoint-"],
            HASH => &["/trace", ".jnl", "/tables/"],
            LOGGED_HASH => &["/trace", ".wal"],
            _ => &["/trace", ".wal", ".jnl", "/tables/"],
        };
        for kind in kinds {
            let is_seen = paths.iter().any(|path| path.to_str().unwrap().contains(kind));
            assert!(is_seen, "without encryption, the search misses {marker} in {kind}");
        }
    }
    let found = readable(Some(1)).await;
    assert!(found.values().all(Vec::is_empty), "{found:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_or_wrong_key_is_one_line_and_changes_nothing() {
    let (subject, hash) = filled(Some(1)).await;
    let listing = || -> BTreeMap<_, _> {
        let stamp = |it: fs::Metadata| (it.ino(), it.len(), it.mtime(), it.mtime_nsec());
        let paths = walk(&subject.data()).into_iter();
        paths.map(|(path, _)| (path.clone(), stamp(path.metadata().unwrap()))).collect()
    };
    // A start that got any further would remove this.
    fs::create_dir(subject.data().join("member/state/7")).unwrap();
    let before = listing();
    for (key, old, words) in [
        (None, None, "data is encrypted, and no key is given"),
        (Some(2), None, "which is not among those given"),
        (None, Some(2), "which is not among those given"),
    ] {
        let line = refusal(start(&subject, key, old));
        assert!(line.contains(words) && line.contains("--encryption-key"), "{line}");
        assert_eq!(listing(), before);
    }
    let (process, url) = start(&subject, Some(1), None).serving("a start with the key");
    assert_eq!(check(&url).await, hash);
    assert!(process.output().concat().contains(r#""from-checkpoint":true"#));
}

/// Checks a stopped member's headers, and that its files are readable only without a key.
fn assert_is_under(subject: &Subject, key: Key) {
    for header in ["format", "member/format"] {
        let text = fs::read_to_string(subject.data().join(header)).unwrap();
        let version = if key.is_some() { "\nversion: 2\n" } else { "\nversion: 1\n" };
        assert!(text.contains(version) && !text.contains("previous"), "{text}");
    }
    let readable = files_with(&MARKERS, &subject.data());
    assert_eq!(readable.is_empty(), key.is_some(), "{readable:#?}");
}

/// The files of the WAL, the state and the index that hold data, with their first bytes.
fn beginnings(subject: &Subject) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = walk(&subject.data()).into_iter().filter(|(_, is_dir)| !is_dir).map(|(it, _)| it);
    let kinds = [".wal", ".jnl", "/tables/", "/checkpoint-"];
    let paths = paths.filter(|path| kinds.iter().any(|it| path.to_str().unwrap().contains(it)));
    let read = |path: PathBuf| {
        let mut bytes = Vec::new();
        let mut first = fs::File::open(&path).unwrap().take(4096);
        first.read_to_end(&mut bytes).unwrap();
        bytes.iter().any(|byte| *byte != 0).then_some((path, bytes))
    };
    paths.filter_map(read).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn turning_on_rotating_and_turning_off_leave_no_file_as_it_was() {
    let (subject, hash) = filled(None).await;
    let mut series = Vec::new();
    for (key, old) in [(Some(1), None), (Some(2), Some(1)), (None, Some(2))] {
        let before = beginnings(&subject);
        let (process, url) = start(&subject, key, old).serving("a change");
        assert_eq!(check(&url).await, hash);
        let metrics = http::request(url.trim_start_matches("http://"), "GET", "/metrics").body;
        let own = metrics.lines().filter(|line| line.starts_with("etcd_rs_encryption_at_rest"));
        series.extend(own.map(str::to_owned));
        stop(process, false);
        assert_is_under(&subject, key);
        let left = beginnings(&subject).into_iter().find(|file| before.contains(file));
        assert_eq!(left.map(|(path, _)| path), None);
        // The old key is needed no more, and nothing is rewritten twice.
        let (process, url) = start(&subject, key, None).serving("a start after the change");
        assert_eq!(check(&url).await, hash);
        assert!(!process.output().concat().contains("rewriting the store"));
        stop(process, true);
    }
    let [first, second, off] = &series[..] else { panic!("{series:?}") };
    assert!(first != second && first.ends_with("} 1") && second.ends_with("} 1"), "{series:?}");
    assert_eq!(off, r#"etcd_rs_encryption_at_rest{master_key_id=""} 0"#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_without_room_leaves_the_store_as_it_was() {
    let (subject, hash) = filled(None).await;
    subject.set_rules("write state/2/keyspaces/1/tables/ 28");
    let line = refusal(start(&subject, Some(1), None));
    assert!(line.contains("has no room for a second copy"), "{line}");
    assert!(!subject.data().join("member/state/2").exists());
    assert_is_under(&subject, None);
    let (_process, url) = start(&subject, None, None).serving("a start as before");
    assert_eq!(check(&url).await, hash);
}

/// Whether `etcdutl encryption status` finds all data under the key, and what it prints.
fn status(subject: &Subject, key: u8) -> (bool, String) {
    let mut command = Kind::Ours.command("etcdutl");
    command.current_dir(subject.home());
    command.args(["encryption", "status", "--data-dir=data", "--encryption-key"]);
    let output = command.arg(key_file(subject.home(), key)).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_knows_of_the_plaintext_that_an_interrupted_change_leaves() {
    let (subject, hash) = filled(Some(1)).await;
    // The start stands still when its copy in plaintext is written, and before the header names it.
    subject.set_rules("sync state/2/keyspaces/1/tables/ slow 600000");
    let root = subject.data();
    let rules = subject.rules();
    let key = key_file(subject.home(), 1);
    let environment = [
        ("LD_PRELOAD", shim::library().to_str().unwrap()),
        ("SHIM_ROOT", root.to_str().unwrap()),
        ("SHIM_RULES", rules.to_str().unwrap()),
        ("ETCD_HARDEN_PROCESS", "false"),
        (KEY, ""),
        (OLD_KEYS, &key),
    ];
    let mut process = Process::start(&mut subject.command(&[], &environment));
    let table = root.join("member/state/2/keyspaces/1/tables");
    let has_plaintext = || table.exists() && !files_with(&[VALUE], &table).is_empty();
    eventually("plaintext on disk", || has_plaintext().then_some(()));
    let while_running = status(&subject, 1);
    process.kill();
    for (is_ok, text) in [while_running, status(&subject, 1)] {
        assert!(!is_ok && text.starts_with("a key change is unfinished"), "{text}");
    }

    subject.clear_rules();
    let (process, url) = start(&subject, Some(1), None).serving("a start with the key");
    assert_eq!(check(&url).await, hash);
    let metrics = http::request(url.trim_start_matches("http://"), "GET", "/metrics").body;
    let metric = metrics.lines().find(|line| line.starts_with("etcd_rs_encryption_at_rest"));
    assert!(metric.unwrap().ends_with("} 1"));
    stop(process, false);
    assert_is_under(&subject, Some(1));
    let (is_ok, text) = status(&subject, 1);
    assert!(is_ok && text.starts_with("all data is encrypted with master key"), "{text}");
}

/// The trace offsets after each rename outside the state database, up to the last of a header.
fn renames(trace: &[u8]) -> Vec<usize> {
    let mut ends = Vec::new();
    let mut at = 0;
    let mut count = 0;
    while let Some(record) = Record::read(trace, at) {
        at = record.end;
        if record.kind == Record::RENAME && !record.second.iter().any(|it| it == "keyspaces") {
            ends.push(at);
            count = if record.second.ends_with("format") { ends.len() } else { count };
        }
    }
    ends.truncate(count);
    ends
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn after_a_power_cut_a_change_of_key_goes_on_or_is_taken_back() {
    for (from, to) in [(None, Some(1)), (Some(1), Some(2)), (Some(2), None)] {
        let (subject, hash) = filled(from).await;
        let before = Disk::settled(&subject.data());
        stop(start(&subject, to, from).serving("a change").0, false);
        let trace = fs::read(subject.home().join("trace")).unwrap();
        let ends = renames(&trace);
        assert!(ends.len() >= 7, "four headers, CURRENT and two segments: {ends:?}");
        for (step, end) in ends.into_iter().enumerate() {
            let mut disk = before.clone();
            disk.play_all(&trace[..end]);
            disk.cut_power(&mut Rng::with_seed(step as u64));
            let (key, old) = if step % 2 == 0 { (to, from) } else { (from, to) };
            let description = format!("{from:?} to {to:?}, step {step}, then {key:?}");
            eprintln!("{description}");
            let (process, url) = start(&subject, key, old).serving(&description);
            assert_eq!(check(&url).await, hash);
            stop(process, false);
            assert_is_under(&subject, key);
        }
    }
}
