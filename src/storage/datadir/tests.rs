//! Tests of opening, locking and refusing data directories.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::{DataDir, MEMBER, StorageError, list};
use crate::engine::{self, Engine, Space};

fn open(root: &Path) -> Result<DataDir, StorageError> {
    DataDir::open(root, None)
}

fn refusal(root: &Path) -> String {
    open(root).unwrap_err().to_string()
}

#[test]
fn a_new_directory_is_private_and_remembers_its_member() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("deep/default.etcd");
    let mut dir = open(&root).unwrap();
    assert_eq!(dir.identity(), None);
    for folder in [&root, &dir.wal(), &dir.state(), &dir.checkpoint()] {
        assert_eq!(fs::metadata(folder).unwrap().permissions().mode() & 0o777, 0o700);
    }
    dir.mark_started(b"member one").unwrap();
    fs::write(dir.state().join("data"), b"kept").unwrap();
    drop(dir);
    let dir = open(&root).unwrap();
    assert_eq!(dir.identity(), Some(&b"member one"[..]));
    assert_eq!(fs::read(dir.state().join("data")).unwrap(), b"kept");
}

#[test]
fn the_data_directory_is_locked_against_a_second_process() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("a");
    let log = parent.path().join("log");
    let first = DataDir::open(&root, Some(&log)).unwrap();
    assert!(refusal(&root).contains("is locked by another process"));
    let error = DataDir::open(&parent.path().join("b"), Some(&log)).unwrap_err();
    assert!(matches!(&error, StorageError::Locked { path } if path.starts_with(&log)), "{error}");
    drop(first);
    open(&root).unwrap();
}

#[test]
fn a_directory_is_free_although_a_program_that_is_being_started_has_a_copy_of_its_lock() {
    let parent = tempfile::tempdir().unwrap();
    let first = open(parent.path()).unwrap();
    let copy = first._locks[0].0.try_clone().unwrap();
    drop(first);
    open(parent.path()).unwrap();
    drop(copy);
}

#[test]
fn an_interrupted_first_start_begins_anew() {
    let parent = tempfile::tempdir().unwrap();
    let log = parent.path().join("log");
    let root = parent.path().join("data");
    fs::create_dir_all(root.join("fixtures")).unwrap();
    let dir = DataDir::open(&root, Some(&log)).unwrap();
    fs::write(dir.state().join("data"), b"half").unwrap();
    fs::write(log.join("0000000000000001.wal"), b"half").unwrap();
    fs::write(log.join("notes.txt"), b"not ours").unwrap();
    drop(dir);
    let dir = DataDir::open(&root, Some(&log)).unwrap();
    assert_eq!(fs::read_dir(dir.state()).unwrap().count(), 0);
    assert!(!log.join("0000000000000001.wal").exists());
    assert!(log.join("notes.txt").exists() && root.join("fixtures").exists());
}

#[test]
fn a_directory_of_the_go_etcd_is_refused() {
    for path in ["member/snap/db", "member/wal/0000000000000000-0000000000000000.wal"] {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, b"x").unwrap();
        let message = refusal(root.path());
        assert!(
            message.contains("data directory of the Go etcd") && message.contains(path),
            "{message}"
        );
        assert!(file.exists() && !root.path().join("format").exists());
    }
}

#[test]
fn what_the_go_etcd_wrote_after_a_first_start_of_ours_failed_is_refused_and_kept() {
    for (path, elsewhere) in [
        ("data/member/snap/db", false),
        ("data/member/wal/0000000000000000-0000000000000000.wal", false),
        ("log/0000000000000000-0000000000000000.wal", true),
    ] {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("data");
        let log = parent.path().join("log");
        let log = elsewhere.then_some(log.as_path());
        drop(DataDir::open(&root, None).unwrap());
        let file = parent.path().join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, b"x").unwrap();
        let error = DataDir::open(&root, log).unwrap_err();
        assert!(matches!(&error, StorageError::Foreign { .. }), "{path}: {error}");
        assert!(file.exists(), "{path}");
    }
}

#[test]
fn contents_without_a_header_are_refused_and_kept() {
    let root = tempfile::tempdir().unwrap();
    let mut dir = open(root.path()).unwrap();
    dir.mark_started(b"me").unwrap();
    fs::write(dir.wal().join("0000000000000001.wal"), b"x").unwrap();
    let file = dir.wal().join("0000000000000001.wal");
    drop(dir);
    for header in ["member/format", "format"] {
        fs::remove_file(root.path().join(header)).unwrap();
        assert!(refusal(root.path()).contains("no format header"));
        assert!(file.exists());
    }
}

#[test]
fn other_versions_and_damage_are_refused() {
    let root = tempfile::tempdir().unwrap();
    let header = root.path().join("member/format");
    let mut dir = open(root.path()).unwrap();
    dir.mark_started(b"me").unwrap();
    drop(dir);
    let text = fs::read_to_string(&header).unwrap();
    fs::write(
        &header,
        text.replace("version: 1", "version: 3").replace("checksum: ", "checksum: 0"),
    )
    .unwrap();
    assert!(
        refusal(root.path()).contains("has format version 3, this build reads up to version 2")
    );
    for at in 0..text.len() {
        let mut damaged = text.clone().into_bytes();
        damaged[at] ^= 4;
        fs::write(&header, damaged).unwrap();
        let error = open(root.path()).unwrap_err();
        assert!(matches!(error, StorageError::Damaged { .. }), "byte {at}: {error}");
        fs::write(&header, &text[..at]).unwrap();
        assert!(open(root.path()).is_err(), "cut at {at}");
    }
}

/// What file systems, editors, copying tools and people leave in a directory.
const FOREIGN: [&[u8]; 13] = [
    b".nfs000000000012d68700000001",
    b".fuse_hidden0000001a00000002",
    b".DS_Store",
    b"._0.jnl",
    b"0.JNL",
    b".1.Xq3zPa",
    b"v1~",
    b"01",
    b"checkpoint-1.bak",
    b"caf\xe9",
    b"lost+found/1",
    b"checkpoint.old/notes",
    b"7.jnl/notes",
];

/// `dir` and everything below it.
fn tree(dir: &Path) -> Vec<PathBuf> {
    let below = if dir.is_dir() { list(dir).unwrap() } else { Vec::new() };
    below.iter().flat_map(|path| tree(path)).chain([dir.to_path_buf()]).collect()
}

/// A started member with one key in a table, and the [`FOREIGN`] files in each of its directories.
/// Returns how many there are, without the remains of deleted files.
fn littered(root: &Path) -> usize {
    let mut dir = DataDir::open(root, None).unwrap();
    dir.mark_started(b"me").unwrap();
    let engine = Engine::open(&dir.state(), &engine::Options::default()).unwrap();
    let mut batch = engine.batch();
    batch.put(Space::Records, b"k", b"v");
    batch.commit().unwrap();
    engine.flush().unwrap();
    drop(engine);
    for folder in tree(root).iter().filter(|path| path.is_dir()) {
        for name in FOREIGN {
            let path = folder.join(OsStr::from_bytes(name));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let is_remains = name.starts_with(b".nfs") || name.starts_with(b".fuse");
            fs::write(path, if is_remains { "deleted" } else { "theirs" }).unwrap();
        }
    }
    theirs(root)
}

fn theirs(root: &Path) -> usize {
    let is_theirs = |path: &&PathBuf| {
        path.metadata().unwrap().len() == 6 && fs::read(path).is_ok_and(|it| it == b"theirs")
    };
    tree(root).iter().filter(is_theirs).count()
}

#[test]
fn foreign_files_are_no_damage_and_are_kept() {
    let root = tempfile::tempdir().unwrap();
    let count = littered(root.path());
    for _ in 0..2 {
        let dir = DataDir::open(root.path(), None).unwrap();
        dir.check_for_leftovers().unwrap();
        let engine = Engine::open(&dir.state(), &engine::Options::default()).unwrap();
        assert_eq!(engine.get(Space::Records, b"k").unwrap().unwrap(), "v");
        fs::create_dir_all(dir.state().join("keyspaces/@eaDir")).unwrap();
        engine.verify_manifests().unwrap();
        drop(engine);
        assert_eq!(theirs(root.path()), count);
    }
}

#[test]
fn foreign_files_outlast_the_database_that_they_are_in() {
    for is_removed_at_once in [true, false] {
        let root = tempfile::tempdir().unwrap();
        let count = littered(root.path());
        let dir = DataDir::open(root.path(), None).unwrap();
        let old = dir.state();
        dir.generations().begin().unwrap().make_valid().unwrap();
        if is_removed_at_once {
            Engine::open(&old, &engine::Options::default()).unwrap().remove();
        } else {
            drop(dir);
            DataDir::open(root.path(), None).unwrap();
        }
        assert!(!old.exists());
        assert_eq!(theirs(root.path()), count);
    }
}

#[test]
fn what_a_file_system_leaves_in_an_emptied_member_is_no_data() {
    let root = tempfile::tempdir().unwrap();
    let files = ["state/.nfs0001", "snap/.DS_Store", "wal/.fuse_hidden0001", "._wal"];
    let files = files.map(|name| root.path().join(MEMBER).join(name));
    for path in &files {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "x").unwrap();
    }
    assert_eq!(DataDir::open(root.path(), None).unwrap().identity(), None);
    assert!(files.iter().all(|path| path.exists()));
}
