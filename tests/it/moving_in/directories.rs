//! Imports from every etcd release, from several members, from frozen clusters, and with unknown
//! content.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::go_etcd::{GoEtcd, releases};
use super::{assert_says, etcdctl_ok, etcdutl, import, run, serve, try_etcdctl, try_import};
use crate::support::reference;
use crate::support::server::{ALONE, Kind, Server};
use crate::support::wait::eventually;

#[test]
#[ignore = "needs real etcd"]
fn every_release_is_imported_and_counted() {
    for release in releases() {
        let mut old = GoEtcd::start(&release, &[]);
        for line in ["put a 1", "put b 2", "put c 3", "del b", "lease grant 5000", "role add r"] {
            old.ctl(line);
        }
        // Before etcd 3.5 these entries are replayed from the WAL, which has the passwords in plain
        // text.
        for line in ["user add root:pw", "user grant-role root root", "user add late:word"] {
            old.ctl(line);
        }
        old.process.kill();
        let (ours, said) = import(&old.data(), &[]);
        assert_says(&said, "imported revision 5 ");
        assert_says(&said, "carried over: keys 2, leases 1, users 2, roles 1, v2 keys 0, ");
        for line in ["auth enable", "user get late --user=late:word"] {
            etcdctl_ok(ours.address(), line);
        }
        assert_eq!(etcdctl_ok(ours.address(), "get b --rev=4 --user=root:pw"), "b\n2\n");
    }
}

#[test]
#[ignore = "needs real etcd"]
fn a_password_that_is_only_in_the_log_comes_along() {
    for release in releases() {
        let mut old = GoEtcd::start(&release, &[]);
        old.process.signal("TERM");
        old.process.wait_end();
        let database = old.data().join("member/snap/db");
        let before = fs::read(&database).unwrap();
        old.restart();
        for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
            old.ctl(line);
        }
        old.process.kill();
        fs::write(&database, before).unwrap();
        let (ours, _) = import(&old.data(), &[]);
        etcdctl_ok(ours.address(), "put k v --user=root:pw");
        assert!(!try_etcdctl(ours.address(), "put k v --user=root:wrong").0);
    }
}

#[test]
#[ignore = "needs real etcd"]
fn of_several_directories_the_most_advanced_is_taken() {
    let mut members = GoEtcd::cluster(&reference::patched(), 3, &[]);
    members[0].process.kill();
    eventually("a write", || try_etcdctl(&members[1].address, "put late 1").0.then_some(()));
    // A clean stop saves the commit index, so the import applies the write and counts it.
    members[1].process.signal("TERM");
    members[1].process.wait_end();
    members[2].process.kill();
    let [behind, ahead] = [0, 1].map(|number| members[number].data());
    for (first, second) in [(&behind, &ahead), (&ahead, &behind)] {
        let flags = ["--name=m0", "--from", second.to_str().unwrap()];
        let (_, said) = try_import(first, &flags).unwrap();
        let chosen = said.lines().find(|line| line.ends_with("the most advanced, imported"));
        assert!(chosen.unwrap().starts_with(ahead.to_str().unwrap()), "{said}");
        assert_says(&said, "carried over: keys 1, ");
    }
    let mut stranger = GoEtcd::start(&reference::patched(), &[]);
    stranger.process.kill();
    let flags = ["--name=m0", "--from", ahead.to_str().unwrap()];
    assert_says(&try_import(&stranger.data(), &flags).unwrap_err(), "belong to different clusters");
}

/// Appends a record to the first segment of a Go etcd's WAL.
fn append_record(data_dir: &Path, kind: u8, data: &[u8]) {
    let path = data_dir.join("member/wal/0000000000000000-0000000000000000.wal");
    let mut log = fs::read(&path).unwrap();
    let mut at = 0;
    let mut crc = 0;
    while let word @ 1.. = u64::from_le_bytes(log[at..at + 8].try_into().unwrap()) {
        // Skip the length (8 bytes), the type field (2) and the tag of the checksum (1).
        crc = prost::encoding::decode_varint(&mut &log[at + 11..]).unwrap() as u32;
        at += 8 + (word as u32 as usize).next_multiple_of(8);
    }
    let mut record = vec![0x08, kind, 0x10];
    prost::encoding::encode_varint(crc32c::crc32c_append(crc, data).into(), &mut record);
    record.extend([&[0x1a, data.len() as u8], data].concat());
    log.truncate(at);
    log.extend((record.len() as u64).to_le_bytes());
    log.extend(record);
    fs::write(path, log).unwrap();
}

#[test]
#[ignore = "needs real etcd"]
fn what_is_not_understood_is_an_error() {
    let mut old = GoEtcd::start(&reference::patched(), &[]);
    old.ctl("role add r");
    let status = old.ctl("endpoint status -w json");
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    let next = status[0]["Status"]["raftIndex"].as_u64().unwrap() as u8 + 1;
    old.process.signal("TERM");
    old.process.wait_end();
    let changed = |change: &dyn Fn(&Path)| {
        let copy = TempDir::new().unwrap();
        assert!(
            run(Command::new("/bin/cp").arg("-a").arg(old.data().join("member")).arg(copy.path()))
                .0
        );
        change(copy.path());
        try_import(copy.path(), &[]).map(|(_, said)| said)
    };
    let entry = |kind: u8, request: &[u8]| {
        let head = [0x08, kind, 0x10, 9, 0x18, next, 0x22, request.len() as u8];
        changed(&|copy| append_record(copy, 2, &[&head, request].concat()))
    };
    // The entries are a put of `k`, that put with an unknown field 15, and an unknown request 15.
    assert_says(&entry(0, &[0x22, 3, 0x0a, 1, b'k']).unwrap(), "carried over: keys 1, ");
    let unknown = format!("entry {next} of the log cannot be read");
    assert_says(&entry(0, &[0x22, 5, 0x0a, 1, b'k', 0x78, 1]).unwrap_err(), &unknown);
    assert_says(&entry(0, &[0x7a, 0]).unwrap_err(), &unknown);
    assert_says(&entry(2, &[]).unwrap_err(), "has the unknown type 2");
    let record = changed(&|copy| append_record(copy, 9, b"x"));
    assert_says(&record.unwrap_err(), "a record has the unknown type 9");
    for (known, other) in [("authRoles", "authRolez"), ("clusterVersion", "clusterVersioz")] {
        let refused = changed(&|copy| {
            let path = copy.join("member/snap/db");
            let mut bytes = fs::read(&path).unwrap();
            for at in 0..bytes.len() {
                if bytes[at..].starts_with(known.as_bytes()) {
                    bytes[at..at + other.len()].copy_from_slice(other.as_bytes());
                }
            }
            fs::write(path, bytes).unwrap();
        });
        assert_says(&refused.unwrap_err(), other);
    }
}

/// Restores a snapshot of a server with the tool of `kind`, into `data` in a new directory.
fn restore(kind: &Kind, address: &str) -> TempDir {
    let home = TempDir::new().unwrap();
    etcdctl_ok(address, &format!("snapshot save {}", home.path().join("s.db").display()));
    let (is_done, said) =
        run(Command::new(kind.program("etcdutl")).current_dir(home.path()).args([
            "snapshot",
            "restore",
            "s.db",
            "--data-dir=data",
            &format!("--initial-cluster=default={ALONE}"),
            &format!("--initial-advertise-peer-urls={ALONE}"),
        ]));
    assert!(is_done, "{said}");
    home
}

#[test]
#[ignore = "needs real etcd"]
fn a_freeze_is_not_carried_along_in_either_direction() {
    let mut old = GoEtcd::start(&reference::patched(), &[]);
    old.ctl("put k before");
    old.ctl("freeze");
    assert!(!try_etcdctl(&old.address, "put k refused").0);
    let restored = serve(restore(&Kind::Ours, &old.address));
    old.process.kill();
    let (imported, _) = import(&old.data(), &[]);
    etcdctl_ok(imported.address(), "put other 1");
    etcdctl_ok(imported.address(), "freeze");
    let real = Kind::Reference(reference::patched());
    let back = Server::start_on(&real, restore(&real, imported.address()), &[]);
    for server in [&restored, &back] {
        assert_eq!(etcdctl_ok(server.address(), "get k"), "k\nbefore\n");
        etcdctl_ok(server.address(), "put k after");
    }
    let (is_clean, said) = etcdutl(back.home(), &["check", "v2store", "--data-dir=data"]);
    assert!(is_clean, "{said}");
}
