//! The daily backups of an encrypted member, which its master key opens.

use std::fs;
use std::path::Path;

use crate::support::backup_unit;
use crate::support::files::unpack;
use crate::support::hardened::key_file;
use crate::support::home::{Home, Member};

fn names(home: &Home) -> Vec<String> {
    let entries = fs::read_dir(home.path("daily")).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Renames the newest backup, so that the next one needs no later second. Returns its path.
pub(super) fn age_by_a_year(home: &Home) -> String {
    let names = names(home);
    let newest = names.last().unwrap();
    let renamed = format!("daily/etcd-{}{}", 2000 + names.len(), &newest["etcd-2000".len()..]);
    fs::rename(home.path("daily").join(newest), home.path(&renamed)).unwrap();
    renamed
}

/// Runs the command of the packaged service, without any setting about encryption.
fn back_up(home: &Home, member: &Member<'_>) -> String {
    let mut command = backup_unit::command(&home.path("daily"));
    command.env("ETCDCTL_ENDPOINTS", &member.address).env("ETCDCTL_COMMAND_TIMEOUT", "60s");
    let output = command.env("BACKUP_MAX_DISK_PERCENT", "0").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    age_by_a_year(home)
}

#[test]
fn daily_backups_follow_the_master_key() {
    let home = Home::with_keys();
    let plain = back_up(&home, &home.start("").with_secrets());
    assert!(home.exposes(&plain));
    let saved_at = home.path(&plain).metadata().unwrap().modified().unwrap();

    let first = back_up(&home, &home.start("--encryption-key=a.key"));
    let converted = format!("{plain}.age");
    assert!(!home.exposes("daily") && names(&home).len() == 2, "{:?}", names(&home));
    assert_eq!(home.path(&converted).metadata().unwrap().modified().unwrap(), saved_at);
    let id = home.key_id("data").unwrap();
    for flag in ["", "--encryption-key=b.key"] {
        let error = home.error(&format!("etcdutl snapshot status {first} {flag}"));
        assert!(error.contains("--encryption-key") && error.contains(&id), "{error}");
    }

    let member = home.start("--encryption-key=b.key --encryption-old-keys=a.key");
    let second = back_up(&home, &member);
    drop(member);
    fs::remove_dir_all(home.path("data")).unwrap();
    let hash = home.ok(&format!("etcdutl hashkv {first} --encryption-key=a.key"));
    for backup in [&converted, &first, &second] {
        assert_eq!(home.ok(&format!("etcdutl hashkv {backup} --encryption-key=b.key")), hash);
    }
    home.error(&format!("etcdutl snapshot status {second} --encryption-key=a.key"));

    // One file and the key are all that a restore needs.
    fs::rename(home.path(&second), home.path("alone")).unwrap();
    fs::remove_dir_all(home.path("daily")).unwrap();
    let restore = "etcdutl snapshot restore alone --data-dir=new --encryption-key=b.key";
    home.ok(&format!("{restore} {}", Home::alone()));
    assert!(!home.exposes("new"));
    home.start("--data-dir=new --encryption-key=b.key").assert_has_secrets();
}

#[test]
fn an_operator_may_choose_another_key_or_plaintext() {
    let home = Home::with_keys();
    let member = home.start("--encryption-key=a.key").with_secrets();
    member.etcdctl("snapshot backup daily --max-disk-percent=0 --plaintext");
    assert!(home.exposes(&age_by_a_year(&home)));
    let recipient = home.ok("etcdctl archive keygen identity");
    member.etcdctl(&format!("snapshot backup daily --max-disk-percent=0 --encrypt-to={recipient}"));
    assert!(!home.exposes("daily"));
    for name in names(&home) {
        home.ok(&format!("etcdutl snapshot status daily/{name} --identity=identity"));
        home.error(&format!("etcdutl snapshot status daily/{name} --encryption-key=a.key"));
    }
}

/// The sample's member changed from test key 1 to test key 2 between its two daily snapshots.
#[test]
fn the_released_backups_and_their_keys_open() {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let sample = unpack(&released.join("backup-keys/archive-and-snapshots.tgz"));
    let home = Home::with_keys();
    for name in ["archive", "daily", "backup-keys"] {
        fs::rename(sample.path().join(name), home.path(name)).unwrap();
    }
    let key = key_file(home.dir(), 2);
    let verified =
        home.ok(&format!("etcdctl archive verify --archive=archive --encryption-key={key}"));
    assert!(verified.contains("ends at revision 4"), "{verified}");
    let has_revisions = |key: &str| {
        for (name, revision) in
            names(&home).iter().filter(|name| name.starts_with("etcd-2027")).zip([3, 4])
        {
            let status =
                format!("etcdutl snapshot status daily/{name} --encryption-key={key} -w json");
            assert!(home.ok(&status).contains(&format!("\"revision\":{revision},")), "{name}");
        }
    };
    assert_eq!(names(&home).len(), 2);
    has_revisions(&key);

    // The keys are beside the member file, so a member with new data passes them on.
    let flags = "--member-file=member.json --encryption-key=a.key";
    let member = home.start(&format!("{flags} --encryption-old-keys={key}"));
    member.etcdctl("snapshot backup new --max-disk-percent=0");
    let new = fs::read_dir(home.path("new")).unwrap().next().unwrap().unwrap();
    fs::rename(new.path(), home.path("daily/new.db.age")).unwrap();
    has_revisions("a.key");
}
