//! The packaged units: their validity, their sandbox, compatibility with systemd 219, and the
//! backup job.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::allowed::skip;
use crate::support::cluster::address;
use crate::support::server::{Kind, Server};

const UNITS: [&str; 7] = [
    "etcd.service",
    "etcd-renew.service",
    "etcd-renew.timer",
    "etcd-archive.service",
    "etcd-backup.service",
    "etcd-backup.timer",
    "etcd-discovery.service",
];
/// The highest acceptable exposure score of `systemd-analyze security`.
const EXPOSURE: f64 = 1.5;

fn unit_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("systemd")
}

fn unit() -> PathBuf {
    unit_dir().join("etcd.service")
}

/// Runs systemd-analyze; `None` if it is not installed.
fn analyze(words: &[&str]) -> Option<Output> {
    match Command::new("systemd-analyze").args(words).env("PAGER", "cat").output() {
        Ok(output) => Some(output),
        Err(error) => {
            skip(&format!("systemd-analyze cannot be run: {error}"));
            None
        }
    }
}

/// A root directory with only the targets and programs that the units refer to.
fn root() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let units = root.path().join("usr/lib/systemd/system");
    std::fs::create_dir_all(&units).unwrap();
    let targets =
        ["sysinit", "basic", "shutdown", "timers", "network", "network-online", "multi-user"];
    for target in targets {
        let text = "[Unit]\nDescription=x\nDefaultDependencies=no\n";
        std::fs::write(units.join(format!("{target}.target")), text).unwrap();
    }
    for program in ["usr/bin/etcd", "usr/bin/etcdctl", "bin/sh"] {
        let path = root.path().join(program);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::copy("/bin/true", path).unwrap();
    }
    root
}

/// The output of `systemd-analyze verify` for the units, after `change` has edited them.
fn verify(change: impl Fn(String) -> String) -> Option<String> {
    let root = root();
    for unit in UNITS {
        let text = change(std::fs::read_to_string(unit_dir().join(unit)).unwrap());
        std::fs::write(root.path().join("usr/lib/systemd/system").join(unit), text).unwrap();
    }
    let at = format!("--root={}", root.path().display());
    let output = analyze(&[&["verify", &at, "--man=no"][..], &UNITS].concat())?;
    let report = [output.stdout, output.stderr].concat();
    Some(format!("{}{}", String::from_utf8_lossy(&report), output.status))
}

#[test]
fn the_units_pass_systemd_analyze_verify() {
    let Some(report) = verify(|text| text) else { return };
    assert_eq!(report, "exit status: 0");
    // A misspelt key shows that the verification can fail.
    let report = verify(|text| text.replace("LockPersonality", "LockPersonalty")).unwrap();
    assert!(report.contains("Unknown key"), "{report}");
}

#[test]
fn the_units_have_a_low_exposure_score() {
    for unit in UNITS.iter().filter(|unit| unit.ends_with(".service")) {
        let path = unit_dir().join(unit);
        let words = ["security", "--offline=true", "--no-pager", path.to_str().unwrap()];
        let Some(output) = analyze(&words) else { return };
        let report = String::from_utf8_lossy(&output.stdout).into_owned();
        let before = format!("exposure level for {unit}: ");
        let level = report.lines().find_map(|line| line.split_once(&before));
        let level = level.and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<f64>().ok());
        let level = level.unwrap_or_else(|| panic!("no level in\n{report}"));
        assert!(level <= EXPOSURE, "{unit}: {level}, more than {EXPOSURE}:\n{report}");
    }
}

/// The assignments of a unit file, in order.
fn settings(text: &str) -> Vec<(&str, &str)> {
    let lines = text.lines().filter(|line| !line.starts_with(['#', '[']));
    lines.filter_map(|line| line.split_once('=')).collect()
}

/// Operators and their scripts rely on these settings.
#[test]
fn the_unit_says_what_is_promised() {
    let text = std::fs::read_to_string(unit()).unwrap();
    let settings = settings(&text);
    for (key, promised) in [
        ("Wants", "network-online.target"),
        ("Type", "notify"),
        ("User", "etcd"),
        ("EnvironmentFile", "-/etc/etcd/etcd.conf"),
        ("ExecStart", "/usr/bin/etcd"),
        ("Restart", "on-failure"),
        ("RestartSec", "5"),
        ("LimitNOFILE", "65536"),
        ("WantedBy", "multi-user.target"),
    ] {
        assert!(settings.contains(&(key, promised)), "{key}={promised} is missing");
    }
    let after = settings.iter().find(|(key, _)| *key == "After").unwrap().1;
    assert!(after.split(' ').any(|unit| unit == "network-online.target"), "{after}");
    // `EnvironmentFile` comes last, as it overrides `Environment`.
    let at = |key: &str| settings.iter().rposition(|(found, _)| *found == key).unwrap();
    assert!(at("Environment") < at("EnvironmentFile"));
    for limit in ["WatchdogSec", "TimeoutStartSec", "TimeoutStopSec"] {
        let line = text.lines().position(|line| line.starts_with(&format!("{limit}="))).unwrap();
        assert!(text.lines().nth(line - 1).unwrap().starts_with('#'), "{limit} has no reason");
    }
}

/// The keys of our units that systemd 219 supports.
const KNOWN_TO_219: &[&str] = &[
    "Description",
    "Documentation",
    "After",
    "Wants",
    "RequiresMountsFor",
    "ConditionPathExists",
    "Type",
    "NotifyAccess",
    "User",
    "Group",
    "WorkingDirectory",
    "Environment",
    "EnvironmentFile",
    "ExecStartPre",
    "ExecStart",
    "ExecReload",
    "Restart",
    "RestartSec",
    "WatchdogSec",
    "TimeoutStartSec",
    "TimeoutStopSec",
    "LimitNOFILE",
    "OOMScoreAdjust",
    "UMask",
    "CapabilityBoundingSet",
    "NoNewPrivileges",
    "PrivateTmp",
    "PrivateDevices",
    "PrivateNetwork",
    "DevicePolicy",
    "ProtectHome",
    "ReadWriteDirectories",
    "RestrictAddressFamilies",
    "SystemCallArchitectures",
    "SystemCallErrorNumber",
    "WantedBy",
];
/// Newer keys, which systemd 219 ignores with a warning.
const NEWER_THAN_219: &[&str] = &[
    "StateDirectory",
    "StateDirectoryMode",
    "LogsDirectory",
    "LogsDirectoryMode",
    "ProtectKernelTunables",
    "ProtectKernelModules",
    "ProtectKernelLogs",
    "ProtectControlGroups",
    "ProtectClock",
    "ProtectHostname",
    "ProtectProc",
    "ProcSubset",
    "PrivateUsers",
    "PrivateIPC",
    "PrivateMounts",
    "KeyringMode",
    "RestrictNamespaces",
    "RestrictRealtime",
    "RestrictSUIDSGID",
    "LockPersonality",
    "MemoryDenyWriteExecute",
    "RemoveIPC",
];
/// Keys for which systemd 219 supports only some values; a separate test checks them.
const KNOWN_IN_PART: &[&str] = &["ProtectSystem", "SystemCallFilter"];

#[test]
fn every_setting_is_one_whose_fate_on_systemd_219_is_known() {
    for unit in UNITS.iter().filter(|unit| unit.ends_with(".service")) {
        let text = std::fs::read_to_string(unit_dir().join(unit)).unwrap();
        let settings = settings(&text);
        for (index, (key, value)) in settings.iter().enumerate() {
            let lists = [KNOWN_TO_219, NEWER_THAN_219, KNOWN_IN_PART];
            assert_eq!(lists.iter().filter(|list| list.contains(key)).count(), 1, "{unit}: {key}");
            let again = settings[..index].iter().filter(|(before, _)| before == key).count();
            // Only lists may repeat, and keys whose second value is a stricter one for newer
            // versions.
            let may = ["Wants", "Environment", "ProtectSystem", "SystemCallFilter"].contains(key);
            assert!(again == 0 || may, "{unit}: {key}={value} covers the one before");
        }
        let is_newer = |key: &str| NEWER_THAN_219.contains(&key);
        let first = settings.iter().position(|(key, _)| is_newer(key)).unwrap();
        let sandbox_keys =
            ["CapabilityBoundingSet", "ReadWriteDirectories", "SystemCallErrorNumber"];
        for sandbox_key in sandbox_keys {
            assert!(
                settings.iter().position(|(key, _)| *key == sandbox_key).unwrap() < first,
                "{sandbox_key}"
            );
        }
    }
}

/// Checks for constructs that break CentOS 7's systemd 219, which is not available to the tests.
#[test]
fn the_unit_is_one_that_systemd_219_starts() {
    let text = std::fs::read_to_string(unit()).unwrap();
    let settings = settings(&text);
    let values = |key: &str| -> Vec<&str> {
        settings.iter().filter(|(found, _)| *found == key).map(|(_, value)| *value).collect()
    };
    // systemd 219 ignores system call groups, so an allow list would allow almost nothing. The
    // first line makes it a deny list, and the second exempts one call.
    let filter = values("SystemCallFilter");
    assert!(filter[0].starts_with('~') && filter[1..] == ["quotactl"], "{filter:?}");
    // systemd 219 ignores `strict`, which leaves `full` in force.
    assert_eq!(values("ProtectSystem"), ["full", "strict"]);
    // systemd 219 knows only the old name of `ReadWritePaths`, and not the newer command prefixes.
    assert!(values("ReadWritePaths").is_empty());
    assert_eq!(values("ReadWriteDirectories"), ["-/var/lib/etcd -/etc/etcd/pki"]);
    for command in [values("ExecStartPre"), values("ExecStart"), values("ExecReload")].concat() {
        assert!(command.starts_with('/'), "{command}");
    }
}

/// `quotactl` takes the path of the disk, so the service must see that, yet not be able to open it.
#[test]
fn the_service_can_read_its_disk_quotas() {
    let text = std::fs::read_to_string(unit()).unwrap();
    let settings = settings(&text);
    assert!(settings.contains(&("SystemCallFilter", "quotactl")));
    assert!(settings.contains(&("DevicePolicy", "closed")));
    assert!(!settings.iter().any(|(key, _)| *key == "PrivateDevices"));
}

/// The renewal unit must find the same certificates as the server, however those are configured.
#[test]
fn the_renewal_reads_the_settings_of_the_service() {
    let [service, renewal] = ["etcd.service", "etcd-renew.service"]
        .map(|name| std::fs::read_to_string(unit_dir().join(name)).unwrap());
    let (service, renewal) = (settings(&service), settings(&renewal));
    for key in ["WorkingDirectory", "EnvironmentFile", "ReadWriteDirectories"] {
        let [own, other] = [&renewal, &service].map(|settings| -> Vec<&str> {
            settings.iter().filter(|(found, _)| *found == key).map(|(_, value)| *value).collect()
        });
        assert!(own == other && !own.is_empty(), "{key}: {own:?}, not {other:?}");
    }
    let dir = ("Environment", "ETCD_PKI_DIR=/etc/etcd/pki");
    assert!(renewal.contains(&dir) && service.contains(&dir));
}

/// Runs the command of the backup unit as systemd would, with its files in `backups`.
fn back_up(server: &Server, url: &str, keep: &str) -> Output {
    let text = std::fs::read_to_string(unit_dir().join("etcd-backup.service")).unwrap();
    let command = settings(&text).into_iter().find(|(key, _)| *key == "ExecStart").unwrap().1;
    let script = command.strip_prefix("/bin/sh -euc '").unwrap().strip_suffix('\'').unwrap();
    let script = script.replace("$$", "$").replace("%%", "%");
    let programs = Kind::Ours.program("etcdctl").parent().unwrap().display().to_string();
    Command::new("/bin/sh")
        .args(["-euc", &script])
        .env_clear()
        .env("PATH", format!("{programs}:/usr/bin:/bin"))
        .env("ETCDCTL_ENDPOINTS", url)
        .env("ETCDCTL_DIAL_TIMEOUT", "5s")
        .env("BACKUP_DIR", server.home().join("backups"))
        .env("BACKUP_KEEP", keep)
        .output()
        .unwrap()
}

#[test]
fn the_backup_keeps_the_newest_files_and_removes_none_when_it_fails() {
    let server = Server::start(&Kind::Ours);
    let url = server.url();
    let backups = server.home().join("backups");
    let names = || {
        let entries = std::fs::read_dir(&backups).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    };
    let first = back_up(&server, &url, "2");
    assert!(first.status.success(), "{first:?}");
    assert_eq!(names().len(), 1);
    for name in ["etcd-20010101T000000Z.db", "etcd-20020101T000000Z.db", "another.db"] {
        std::fs::write(backups.join(name), "older").unwrap();
    }
    for keep in ["0", "many", ""] {
        assert!(!back_up(&server, &url, keep).status.success(), "{keep:?}");
    }
    let before = names();
    assert_eq!(before.len(), 4);
    std::fs::remove_file(backups.join(&before[3])).unwrap();
    assert!(back_up(&server, &url, "2").status.success());
    let kept = names();
    assert_eq!(kept[..2], ["another.db", "etcd-20020101T000000Z.db"]);
    assert_eq!(kept.len(), 3);
    let nowhere = format!("http://{}", address::reserve());
    assert!(!back_up(&server, &nowhere, "1").status.success());
    assert_eq!(names(), kept);
}
