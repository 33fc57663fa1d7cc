//! Snapshot files in the age format.

use crate::support::home::Home;
use std::fs;

/// Makes an identity file, and returns its public key.
fn recipient(home: &Home, file: &str) -> String {
    let printed = home.ok(&format!("etcdctl archive keygen {file}"));
    printed.split_whitespace().find(|word| word.starts_with("age1")).unwrap().to_owned()
}

#[test]
fn an_encrypted_snapshot_holds_what_a_plain_one_does() {
    let home = Home::with_keys();
    let to = format!("--encrypt-to={},{}", recipient(&home, "one"), recipient(&home, "two"));
    let member = home.start("--encryption-key=a.key").with_secrets();
    member.etcdctl("snapshot save plain.db");
    member.etcdctl(&format!("snapshot save online.age {to}"));
    drop(member);
    home.ok(&format!(
        "etcdutl snapshot save offline.age --data-dir=data --encryption-key=a.key {to}"
    ));
    assert!(home.exposes("plain.db"));
    let hash = home.ok("etcdutl hashkv plain.db");
    for (file, identity) in [("online.age", "--identity=one"), ("offline.age", "--identity=two")] {
        assert!(fs::read(home.path(file)).unwrap().starts_with(b"age-encryption.org/v1\n"));
        assert!(!home.exposes(file), "{file}");
        assert_eq!(home.ok(&format!("etcdutl hashkv {file} {identity}")), hash);
        let status = home.ok(&format!("etcdutl snapshot status {file} {identity} -w json"));
        assert!(status.contains("\"revision\":4,"), "{status}");
    }
    let restore = format!("etcdutl snapshot restore online.age --data-dir=new {}", Home::alone());
    home.ok(&format!("{restore} --identity=two --encryption-key=b.key"));
    assert!(!home.exposes("new"));
    home.start("--data-dir=new --encryption-key=b.key").assert_has_secrets();
}

#[test]
fn a_plain_snapshot_of_an_encrypted_member_gets_a_warning() {
    let home = Home::with_keys();
    let to = format!("--encrypt-to={}", recipient(&home, "identity"));
    let encrypted = home.start("--encryption-key=a.key");
    let plain = home.start("--data-dir=plain");
    for (member, flag, warns) in
        [(&encrypted, "", true), (&encrypted, to.as_str(), false), (&plain, "", false)]
    {
        let save = format!("etcdctl --endpoints={} snapshot save s.db {flag}", member.address);
        let output = home.command(&save).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(output.stdout.starts_with(b"Snapshot saved at s.db\n"), "{output:?}");
        let log = String::from_utf8(output.stderr).unwrap();
        for setting in ["--encrypt-to", "etcdctl snapshot backup"] {
            assert_eq!(log.contains(setting), warns, "{log}");
        }
    }
}

#[test]
fn a_wrong_identity_is_no_damage_and_damage_restores_nothing() {
    let home = Home::with_keys();
    let to = recipient(&home, "right");
    recipient(&home, "wrong");
    let member = home.start("").with_secrets();
    member.etcdctl(&format!("snapshot save s.age --encrypt-to={to}"));
    for (value, expected) in [("", "is empty"), ("age1x", "not an age public key")] {
        let save = format!("etcdctl --endpoints={} snapshot save x", member.address);
        assert!(home.error(&format!("{save} --encrypt-to={value}")).contains(expected));
        assert!(!home.path("x").exists() && !home.path("x.part").exists());
    }
    for command in ["snapshot status", "hashkv", "snapshot restore --data-dir=new"] {
        for (flag, expected) in
            [("", "s.age is encrypted: "), ("--identity=wrong", "not in --identity")]
        {
            let error = home.error(&format!("etcdutl {command} s.age {flag}"));
            assert!(error.contains(expected), "{command}: {error}");
        }
    }
    let whole = fs::read(home.path("s.age")).unwrap();
    let changed = [1000, 70_000, whole.len() - 1].map(|at| {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        bytes
    });
    for bytes in changed.iter().map(Vec::as_slice).chain([&whole[..whole.len() - 20], &whole[..60]])
    {
        fs::write(home.path("bad.age"), bytes).unwrap();
        let error = home.error("etcdutl snapshot restore bad.age --data-dir=new --identity=right");
        assert!(error.contains("is damaged") || error.contains("was changed"), "{error}");
        assert!(!home.path("new").exists());
    }
}

#[test]
fn the_backup_timer_encrypts_and_counts_both_kinds_of_files() {
    let home = Home::with_keys();
    let member = home.start("").with_secrets();
    fs::create_dir(home.path("backups")).unwrap();
    for name in [
        "etcd-20010109T000000Z.db",
        "etcd-20010110T000000Z.db.age",
        "etcd-20010111T000000Z.db",
        "etcd-20010112T000000Z.db.age.part",
    ] {
        fs::write(home.path("backups").join(name), "older").unwrap();
    }
    let etcdctl = home.command("etcdctl");
    let output = crate::support::backup_unit::command(&home.path("backups"))
        .envs(etcdctl.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .env("ETCDCTL_ENDPOINTS", &member.address)
        .env("BACKUP_DIR", home.path("backups"))
        .env("BACKUP_KEEP", "2")
        .env("BACKUP_ENCRYPT_TO", recipient(&home, "identity"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let entries = fs::read_dir(home.path("backups")).unwrap();
    let mut names: Vec<_> =
        entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    // The part that a killed run has left is not counted, and is removed.
    assert_eq!(names[0], "etcd-20010111T000000Z.db");
    assert!(names.len() == 2 && names[1].ends_with("Z.db.age"), "{names:?}");
    assert!(!home.exposes("backups"));
    home.ok(&format!("etcdutl snapshot status backups/{} --identity=identity", names[1]));
}
