//! Stores written by released versions must open with all their data.
//!
//! They are packed in `tests/released`, one directory per commit or format, and their expected contents are
//! listed below. `ETCD_RELEASED_STORES_DIR` names a directory with more stores, which are opened too.

use std::fs;
use std::path::{Path, PathBuf};

use etcd::lifecycle::{Exclusion, Finding, Trail};
use etcd::proto::etcdserverpb::RangeRequest;
use etcd::proto::load::UsageRequest;
use etcd::proto::load::subject::Kind as SubjectKind;
use etcd::state::mvcc::checkpoint;
use etcd::state::{Machine, Options};
use etcd::storage::applied_mark::AppliedMark;
use etcd::storage::datadir::DataDir;
use etcd::storage::engine::{self, Engine};
use etcd::storage::history_file::HistoryFile;
use etcd::storage::location_mark;
use etcd::telemetry::metrics::Registry;
use etcd::types::range::KeyRange;
use tempfile::TempDir;

use crate::support::allowed::skip;
use crate::support::files::unpack;
use crate::support::hardened::{OLD_KEYS, key_file};
use crate::support::http::request;
use crate::support::process::Process;
use crate::support::server::{ALONE, Kind, Server};

const STORES: &str = "tests/released";
const MORE_STORES: &str = "ETCD_RELEASED_STORES_DIR";

/// The one store that is encrypted, under test key 1.
const ENCRYPTED: &str = "format-2/encrypted.tgz";

const WITH_LIMITS: &str = "format-1-limits/killed.tgz";

/// The three members of the first format, after a start that has named their history.
const WITH_HISTORY: &str = "format-1-history/three.tgz";

/// Three sole members: bootstrapped, converted and restored.
const WITH_ORIGINS: &str = "format-1-origin/three.tgz";

/// Three members with content hashes, trails and applied marks. The last has stopped for differing.
const COMPARED: &str = "format-1-comparison/three.tgz";

/// A recovered member with the record of a backup, a member that it has replaced, and its standby.
const RECOVERED: &str = "format-1-recovery/three.tgz";

/// Two members of etcd 3.3: one died before its v2 key was in the log, and one has served it.
const CONVERTED: &str = "format-1-conversion/two.tgz";

/// A sole member that has recorded where it ran.
const LOCATED: &str = "format-1-location/stopped.tgz";

/// A member that was forced out of a cluster of two.
const FORCED: &str = "format-1-departure/forced.tgz";

const ONE: &str = "revision 166 compacted at 60, 102 keys with hash 56839531; leases \
                   [\"619fa29f2bd04201 of 86400 s with 1 keys\", \"619fa29f2bd04202 of 864000000 s with 0 keys\"]; \
                   users [\"ann\", \"root\"], roles [\"reader\"], enabled: true";
const THREE: &str = "revision 61 compacted at -1, 60 keys with hash 1006109146; leases []; users [], roles [], \
                     enabled: false";

/// Each archive under [`STORES`], with the expected contents of its data directories.
const NOTES: [(&str, &str); 8] = [
    ("0e19d5d/killed.tgz", ONE),
    ("0e19d5d/stopped.tgz", ONE),
    ("0e19d5d/three.tgz", THREE),
    ("e9a5c84/member-alone.tgz", ONE),
    ("e9a5c84/restored.tgz", ONE),
    ("format-1-checksums/stopped.tgz", ONE),
    (ENCRYPTED, ONE),
    (WITH_HISTORY, THREE),
];

fn listed(folder: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// The data directories in a directory.
fn data_dirs(folder: &Path) -> Vec<PathBuf> {
    if folder.join("member").is_dir() {
        return vec![folder.to_path_buf()];
    }
    let folders = listed(folder).into_iter().filter(|path| path.is_dir());
    folders.flat_map(|folder| data_dirs(&folder)).collect()
}

/// Runs a single member once, so that it replays its WAL, and decrypts its store if there is a
/// `key`. Returns the new path of its data directory.
fn served(data: &Path, key: Option<&str>) -> PathBuf {
    let home = data.with_extension("home");
    fs::create_dir(&home).unwrap();
    fs::rename(data, home.join("data")).unwrap();
    let mut command = Kind::Ours.daemon(&home, "http", ALONE);
    let mut member = Process::start(command.envs(key.map(|key| (OLD_KEYS, key))));
    member.wait_line("a start", |line| line.contains("serving client traffic").then_some(()));
    member.signal("TERM");
    member.wait_end();
    home.join("data")
}

/// A one-line summary of a stopped member's state.
fn held(data: &Path) -> String {
    let data = DataDir::open(data, None).unwrap();
    let engine = Engine::open(&data.state(), &engine::Options::default()).unwrap();
    let (_machine, reader) = Machine::open(engine, &Options::default(), &Registry::new()).unwrap();
    let (keys, _) = reader.key_counts();
    let leases = reader.leases().into_iter().map(|lease| {
        let keys = reader.lease_keys(lease.id).len();
        format!("{:x} of {} s with {keys} keys", lease.id.0, lease.ttl)
    });
    let auth = reader.auth();
    let users = auth.users().collect::<Vec<_>>();
    let roles = auth.roles().collect::<Vec<_>>();
    format!(
        "revision {} compacted at {}, {keys} keys with hash {}; leases {:?}; users {users:?}, \
         roles {roles:?}, enabled: {}",
        reader.revision(),
        reader.compacted(),
        reader.hash_kv(0).unwrap().hash,
        leases.collect::<Vec<_>>(),
        auth.is_enabled(),
    )
}

/// Asserts that the index knows the sizes of the keys, whichever release wrote its checkpoint, and
/// that a stop leaves a checkpoint which this release reads.
fn check_sizes(data: &Path) {
    let data = DataDir::open(data, None).unwrap();
    let path = data.generations().checkpoint();
    let options = Options { checkpoint: Some(path.clone()), ..Options::default() };
    let engine = Engine::open(&data.state(), &engine::Options::default()).unwrap();
    let (machine, reader) = Machine::open(engine, &options, &Registry::new()).unwrap();
    let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
    let kvs = reader.range(&all).unwrap().kvs;
    let bytes = kvs.iter().map(|kv| (kv.key.len() + kv.value.len()) as u64).sum::<u64>();
    let everything = [KeyRange::From(all.key)];
    let usage = reader.usage(&UsageRequest::default(), &everything, || false).unwrap();
    assert_eq!(usage.root.unwrap().space.unwrap().live_bytes, bytes);
    machine.close().unwrap();
    let (index, _) = checkpoint::load(&path, None).unwrap().unwrap();
    assert_eq!(index.view().live_bytes(&everything[0]), bytes);
}

#[test]
fn stores_of_released_versions_open_whole() {
    let own = Path::new(env!("CARGO_MANIFEST_DIR")).join(STORES);
    for (name, _) in NOTES {
        assert!(own.join(name).is_file(), "{name} is missing");
    }
    open_all(&own);
    match std::env::var_os(MORE_STORES) {
        Some(more) => open_all(Path::new(&more)),
        None => skip(&format!("the stores outside of the repository: {MORE_STORES} is not set")),
    }
}

/// Each limit of a stopped member's state: its subject, whether it only logs, and its requests and
/// bytes per second, quota and used bytes.
fn limits(data: &Path) -> Vec<(SubjectKind, bool, [u64; 4])> {
    let data = DataDir::open(data, None).unwrap();
    let engine = Engine::open(&data.state(), &engine::Options::default()).unwrap();
    let (_machine, reader) = Machine::open(engine, &Options::default(), &Registry::new()).unwrap();
    let limits = reader.limit_statuses().1.into_iter().map(|status| {
        let it = status.limit.unwrap();
        let used = status.used_bytes;
        let numbers = [it.requests_per_second, it.bytes_per_second, it.quota_bytes, used];
        (it.subject.unwrap().kind.unwrap(), it.log_only, numbers)
    });
    limits.collect()
}

/// Beyond its state, the WAL of this store deletes a limit, sets one, and has a put that each quota
/// refuses.
#[test]
fn a_released_store_has_the_limits_of_its_state_and_of_its_wal() {
    let unpacked = unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(STORES).join(WITH_LIMITS));
    let data = unpacked.path().join("data");
    let ann = (SubjectKind::User("ann".into()), false, [100, 0, 0, 0]);
    let app = (SubjectKind::Certificate("app".into()), true, [0, 2000, 0, 0]);
    let first = (SubjectKind::Prefix("/a/".into()), false, [0, 0, 10, 10]);
    let second = (SubjectKind::Prefix("/b/".into()), false, [0, 0, 8, 5]);
    assert_eq!(limits(&data), [ann, app.clone(), first.clone()]);
    assert_eq!(limits(&served(&data, None)), [app, first, second]);
}

/// A history file that does not parse counts as lost, and the other members then refuse its member.
#[test]
fn released_history_files_are_read() {
    let unpacked = unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(STORES).join(WITH_HISTORY));
    let lineage =
        |data: &PathBuf| HistoryFile::of(data).read().unwrap().unwrap().lineage.to_string();
    let expected = "4b7353072aa5e70d 53e9b92750da329c=dd60dbd2235b24ba 6dc10d0f17031163=3baea457c680e1f3 \
                    9f885db18f987744=d4d51b123c53bdf";
    assert_eq!(data_dirs(unpacked.path()).iter().map(lineage).collect::<Vec<_>>(), [expected; 3]);
}

#[test]
fn released_origins_are_read() {
    let unpacked = unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(STORES).join(WITH_ORIGINS));
    let origin =
        |data: &PathBuf| HistoryFile::of(data).read().unwrap().unwrap().origin.unwrap().to_string();
    let expected = ["bootstrapped", "converted cdf818194e3a8c32 8e9e05c52164694d", "restored 2"];
    assert_eq!(data_dirs(unpacked.path()).iter().map(origin).collect::<Vec<_>>(), expected);
}

#[test]
fn released_members_are_compared_as_they_were() {
    let unpacked = unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(STORES).join(COMPARED));
    let mut first = None;
    let mut found = Vec::new();
    for dir in data_dirs(unpacked.path()) {
        let data = DataDir::open(&dir, None).unwrap();
        let engine = Engine::open(&data.state(), &engine::Options::default()).unwrap();
        let (machine, reader) =
            Machine::open(engine, &Options::default(), &Registry::new()).unwrap();
        let trail = machine.trail().unwrap().unwrap();
        assert!(Trail::parse(std::str::from_utf8(&trail).unwrap()).is_some());
        assert!(AppliedMark::of(&dir).read().is_some());
        let content = reader.content_at(reader.applied_index());
        let exclusion = HistoryFile::of(&dir).read().unwrap().unwrap().exclusion;
        found.push((first.get_or_insert(content).compare(&content, 0), exclusion));
    }
    let same = (Finding::Same(0), None);
    assert_eq!(found, [same, same, (Finding::Differs(0), Some(Exclusion::Differs))]);
}

#[test]
fn a_released_recovery_still_replaces_the_former_history() {
    let unpacked = unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(STORES).join(RECOVERED));
    let record = |name| HistoryFile::of(&unpacked.path().join(name)).verified().unwrap().unwrap();
    let replaced = record("replaced");
    assert!(replaced.lost && replaced.replaced_by.is_some());
    for name in ["recovered", "standby"] {
        assert_eq!(record(name).witness().succeeds(replaced.lineage.history), replaced.replaced_by);
        assert!(held(&unpacked.path().join(name)).starts_with("revision 1000000003 "));
    }
}

#[test]
fn a_released_forced_store_still_knows_the_cluster_that_it_has_left() {
    let unpacked = unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(STORES).join(FORCED));
    let record = HistoryFile::of(&unpacked.path().join("data")).verified().unwrap().unwrap();
    assert_eq!(record.departure.histories, [record.previous.unwrap()]);
    assert_eq!(record.departure.peer_urls, ["http://127.0.0.1:22380"]);
}

#[test]
fn a_copy_of_a_released_store_is_known_as_a_copy_until_it_has_served() {
    let unpacked = unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(STORES).join(LOCATED));
    let data = unpacked.path().join("data");
    assert!(location_mark::is_relocated(&data));
    let data = served(&data, None);
    assert!(!location_mark::is_relocated(&data));
    assert!(held(&data).starts_with("revision 2 compacted at -1, 1 keys "));
}

#[test]
fn a_released_conversion_still_serves_its_v2_key_without_a_flag() {
    let unpacked = unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(STORES).join(CONVERTED));
    for name in ["pending", "settled"] {
        let home = TempDir::new().unwrap();
        fs::rename(unpacked.path().join(name), home.path().join("data")).unwrap();
        let server = Server::start_on(&Kind::Ours, home, &["--force-new-cluster"]);
        let body = request(server.address(), "GET", "/v2/keys/network/config").body;
        assert!(body.contains(r#""value":"10.1.0.0/16""#), "{name}: {body}");
    }
}

/// Asserts that `etcdutl wal` accepts the WAL of a store, and dumps it up to its last entry.
fn inspect_wal(data: &Path, key: Option<&str>) {
    let run = |command: &str| -> Vec<serde_json::Value> {
        let mut etcdutl = Kind::Ours.command("etcdutl");
        etcdutl.args(["wal", command, "-w", "json", "--data-dir"]).arg(data);
        etcdutl.args(key.map(|key| format!("--encryption-key={key}")));
        let ended = etcdutl.output().unwrap();
        assert!(ended.status.success(), "{}: {ended:?}", data.display());
        let text = String::from_utf8(ended.stdout).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    let summary = run("verify");
    let lines = run("dump");
    assert_eq!(
        lines.last().map(|line| line["index"].clone()).unwrap_or_default(),
        summary[0]["last_index"]
    );
    assert!(lines.iter().all(|line| line["type"] != "Unknown"), "{lines:?}");
}

fn open_all(stores: &Path) {
    let versions = listed(stores).into_iter().filter(|path| path.is_dir());
    let mut packed: Vec<_> = versions.flat_map(|version| listed(&version)).collect();
    // Other tests open the archives, the audit logs and the samples that are sealed or not packed.
    packed.retain(|path| {
        let name = path.file_name().unwrap().to_str().unwrap();
        let is_packed = path.extension().is_some_and(|end| end == "tgz");
        !name.starts_with("archive") && !name.starts_with("audit") && is_packed
    });
    assert!(!packed.is_empty(), "{} is empty", stores.display());
    for store in packed {
        let unpacked = unpack(&store);
        let members = data_dirs(unpacked.path());
        assert!(!members.is_empty(), "{} holds no data directory", store.display());
        let name = store.strip_prefix(stores).unwrap();
        let note = NOTES.iter().find(|(noted, _)| Path::new(noted) == name);
        let key = (name == Path::new(ENCRYPTED)).then(|| key_file(unpacked.path(), 1));
        let key = key.as_deref();
        for member in &members {
            inspect_wal(member, key);
            let data = if members.len() == 1 { served(member, key) } else { member.clone() };
            let held = held(&data);
            check_sizes(&data);
            eprintln!("{}: {held}", name.display());
            assert!(note.is_none_or(|(_, note)| *note == held), "{}: {held}", name.display());
        }
    }
}
