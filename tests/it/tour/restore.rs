//! A snapshot is a backup from which a new cluster starts.

use std::fs;

use crate::support::home::Home;

/// A new directory with the file `snapshot.db`, which holds one key.
fn home_with_snapshot() -> Home {
    let source = Home::new();
    let member = source.start("");
    member.etcdctl("put colour blue");
    member.etcdctl("snapshot save snapshot.db");
    let home = Home::new();
    fs::copy(source.path("snapshot.db"), home.path("snapshot.db")).unwrap();
    home
}

fn restore_command() -> String {
    format!("etcdutl snapshot restore snapshot.db --data-dir=data {}", Home::alone())
}

#[test]
fn a_restored_member_serves_the_keys_of_the_snapshot() {
    let home = home_with_snapshot();
    home.ok(&restore_command());
    assert_eq!(home.start("").etcdctl("get colour"), "colour\nblue\n");
}

#[test]
fn a_damaged_snapshot_is_not_restored() {
    let home = home_with_snapshot();
    let mut bytes = fs::read(home.path("snapshot.db")).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    home.write("snapshot.db", bytes);

    let refused = home.error(&restore_command());
    assert!(refused.contains("sha256"), "{refused}");
    assert!(!home.path("data").exists());
}
