//! Starting where a Go etcd's data lies, or beside it, must not silently create an empty store.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::{Command, Output};

use crate::support::process::Process;
use crate::support::server::Kind;

/// A daemon as a package starts it: in the parent of the data directory, configured by environment
/// variables.
fn service(home: &Path, variables: &[(&str, &str)]) -> Command {
    let mut command = Kind::Ours.command("etcd");
    command.current_dir(home).envs(variables.iter().copied()).args([
        "--listen-client-urls=http://127.0.0.1:0",
        "--advertise-client-urls=http://127.0.0.1:0",
        "--listen-peer-urls=http://127.0.0.1:0",
    ]);
    command
}

fn log(done: &Output) -> String {
    String::from_utf8([&done.stdout[..], &done.stderr[..]].concat()).unwrap()
}

/// Creates a dummy file at a path that the Go etcd uses.
fn leave(file: &Path) {
    DirBuilder::new().recursive(true).mode(0o700).create(file.parent().unwrap()).unwrap();
    fs::write(file, b"keys").unwrap();
}

#[test]
fn an_empty_store_is_not_begun_beside_a_full_one_unless_it_is_named() {
    // The data directory names of Debian, of CentOS with a custom member name, and of kubeadm.
    for old in ["default", "node1.etcd", "."] {
        let home = tempfile::tempdir().unwrap();
        let store = home.path().join(old);
        leave(&store.join("member/snap/db"));
        let done = service(home.path(), &[]).output().unwrap();
        let said = log(&done);
        assert_eq!(done.status.code(), Some(1), "{said}");
        let store = store.components().as_path().display().to_string();
        let new = home.path().join("default.etcd").display().to_string();
        for word in [&store, &format!("ETCD_DATA_DIR={new}"), "etcdutl import --from"] {
            assert!(said.contains(word), "no {word} in {said}");
        }
        let begun = fs::read_dir(&new).map_or(0, Iterator::count);
        assert_eq!(begun, 0, "{old}");
        // Follow the error's advice, and name the new directory explicitly.
        let mut named = Process::start(&mut service(home.path(), &[("ETCD_DATA_DIR", &new)]));
        named.wait_line("the other store", |line| {
            (line.contains("creating an empty store") && line.contains(&store)).then_some(())
        });
        named.wait_line("service", |line| line.contains("serving client traffic").then_some(()));
        named.kill();
        // Once the directory is in use, it no longer has to be named.
        let mut again = Process::start(&mut service(home.path(), &[]));
        again.wait_line("service", |line| line.contains("serving client traffic").then_some(()));
        assert_eq!(fs::read(home.path().join(old).join("member/snap/db")).unwrap(), b"keys");
    }
}

#[test]
fn a_go_store_in_the_data_directory_is_refused_and_kept() {
    let segment = "0000000000000000-0000000000000000.wal";
    let cases: [(&str, &[(&str, &str)]); 4] = [
        ("default.etcd/member/snap/db", &[]),
        ("n1.etcd/member/snap/db", &[("ETCD_NAME", "n1")]),
        ("default.etcd/member/wal/0000000000000000-0000000000000000.wal", &[]),
        ("log/0000000000000000-0000000000000000.wal", &[("ETCD_WAL_DIR", "log")]),
    ];
    for (file, variables) in cases {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join(file);
        leave(&file);
        let done = service(home.path(), variables).output().unwrap();
        let said = log(&done);
        assert_eq!(done.status.code(), Some(1), "{said}");
        let found = if file.ends_with("db") { "member/snap/db" } else { segment };
        for word in [found, "etcdutl import --from", "--data-dir (ETCD_DATA_DIR)", "--wal-dir"] {
            assert!(said.contains(word), "no {word} in {said}");
        }
        assert_eq!(fs::read(&file).unwrap(), b"keys");
    }
}
