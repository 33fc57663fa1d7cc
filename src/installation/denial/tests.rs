//! The sandbox's part of a denial. `tests/changes` runs the cures, also those for owners and modes.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::*;
use etcd_config::Service;

const STRICT: &str =
    "ProtectSystem=strict\nProtectHome=true\nPrivateUsers=true\nCapabilityBoundingSet=\n";

/// The unit runs as the tests' user. `DIR` stands for a directory of that user's, with `data` in it.
fn denial(lines: &str, systemd_version: fn() -> u32) -> Option<String> {
    denial_with(lines, &Tls::default(), systemd_version)
}

fn denial_with(lines: &str, old: &Tls, systemd_version: fn() -> u32) -> Option<String> {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(dir.path().join("data")).unwrap();
    let shown = dir.path().to_str().unwrap();
    let user = rustix::process::geteuid().as_raw();
    let unit = format!(
        "[Service]\nUser={user}\nEnvironment=ETCD_DATA_DIR=DIR/data\nExecStart=etcd\n{lines}"
    );
    let unit = unit.replace("=DIR", &format!("={shown}"));
    fs::write(dir.path().join("etcd.service"), unit).unwrap();
    let on = Installation::of_found(&Service::find(Some(shown)).unwrap()).unwrap();
    let denial = find(&on, on.unit().unwrap(), None, [old, old], &[], systemd_version)?;
    Some(denial.to_string().replace(shown, "DIR"))
}

fn strict(lines: &str) -> Option<String> {
    denial(&format!("{STRICT}{lines}"), || 252)
}

#[test]
fn only_the_directory_that_is_read_only_is_opened() {
    assert_eq!(
        strict("").unwrap(),
        "etcd.service cannot write the data directory DIR/data (data-dir), because \
         ProtectSystem=strict makes DIR/data read-only. To fix this, run `mkdir -p \
         DIR/etcd.service.d && (echo '[Service]'; echo 'ReadWriteDirectories=-DIR/data') \
         >>DIR/etcd.service.d/zz-allow.conf && systemctl daemon-reload`, and restart etcd.service. \
         After that, the sandbox lets the service write below DIR/data."
    );
}

#[test]
fn the_deepest_directive_decides() {
    for open in [
        "ReadWritePaths=DIR",
        "BindPaths=DIR/data",
        "ProtectSystem=full",
        "ReadOnlyPaths=DIR\nReadWriteDirectories=DIR/data",
        "RootDirectory=DIR",
    ] {
        assert_eq!(strict(open), None, "{open}");
    }
    for (closed, cause) in [
        ("ReadWritePaths=DIR\nReadWriteDirectories=", "ProtectSystem=strict"),
        ("ReadWritePaths=DIR\nReadOnlyPaths=DIR/data", "ReadOnlyPaths=DIR/data"),
        ("ReadWritePaths=DIR/data\nInaccessiblePaths=DIR", "InaccessiblePaths= hides DIR"),
    ] {
        assert!(strict(closed).unwrap().contains(cause), "{closed}");
    }
}

#[test]
fn a_home_directory_is_revealed_as_narrowly_as_systemd_can() {
    let lines = format!("{STRICT}Environment=ETCD_DATA_DIR=/home/nobody-here/etcd");
    let new = denial(&lines, || 238).unwrap();
    assert!(
        new.contains("'ProtectHome=tmpfs'; echo 'BindPaths=-/home/nobody-here/etcd')"),
        "{new}"
    );
    let old = denial(&lines, || 219).unwrap();
    assert!(old.contains("'ProtectHome=read-only'; echo 'ReadWriteDirectories=-/home/"), "{old}");
    assert!(
        old.contains("can read in all home directories") && old.contains("install -d"),
        "{old}"
    );
}

#[test]
fn the_old_files_of_a_transition_are_revealed_with_their_directory() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let file = dir.path().join("old.crl");
    fs::write(&file, "").unwrap();
    let old = Tls { crl_file: Some(file), ..Tls::default() };
    assert_eq!(denial("PrivateTmp=true", || 252), None);
    let text = denial_with("PrivateTmp=true", &old, || 252).unwrap();
    assert!(text.contains(&format!("'BindReadOnlyPaths=-{}'", dir.path().display())), "{text}");
}

#[test]
fn a_directory_with_other_files_is_never_given_away() {
    let text = strict("Environment=ETCD_DATA_DIR=/usr").unwrap();
    assert!(!text.contains("chown"), "{text}");
}

#[test]
fn a_priority_program_gets_its_system_call_alone() {
    let lines = "ReadWritePaths=DIR\nExecStart=\nExecStart=/usr/bin/ionice -c2 -n0 /usr/bin/etcd\n\
                 SystemCallFilter=~@privileged @resources\n";
    assert!(strict(lines).unwrap().contains("echo 'SystemCallFilter=ioprio_set'"));
    assert_eq!(strict(&format!("{lines}SystemCallFilter=ioprio_set")), None);
}

#[test]
fn what_systemd_would_refuse_is_named() {
    assert!(
        strict("ReadWritePaths=DIR\nExecStart=etcd --name a").unwrap().contains("one ExecStart=")
    );
    assert_eq!(strict("ReadWritePaths=DIR -/gone"), None);
    assert!(strict("ReadWritePaths=DIR /gone").unwrap().contains("ReadWritePaths= names /gone"));
}

#[test]
fn a_link_of_the_services_user_gets_no_command() {
    let dir = tempfile::tempdir().unwrap();
    let link = dir.path().join("data");
    std::os::unix::fs::symlink("/srv/a\nExecStartPre=+`b`", &link).unwrap();
    let text = strict(&format!("Environment=ETCD_DATA_DIR={}", link.display())).unwrap();
    assert!(text.contains("no command") && !text.contains(['\n', '`']), "{text}");
}
