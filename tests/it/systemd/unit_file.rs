//! The packaged units: their validity, their sandbox, compatibility with systemd 219, and the
//! backup job.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::allowed::skip;
use crate::support::backup_unit;
use crate::support::cluster::address;
use crate::support::process::Process;
use crate::support::server::{Kind, Server};

const UNITS: [&str; 15] = [
    "etcd.service",
    SETUP,
    "etcd-pki.service",
    "etcd-issuer.service",
    "etcd-renew.service",
    "etcd-renew.timer",
    "etcd-applications.service",
    "etcd-applications.timer",
    "etcd-archive.service",
    "etcd-backup.service",
    "etcd-backup.timer",
    "etcd-backup-first.timer",
    "etcd-backup-key.path",
    "etcd-backup-trust.path",
    "etcd-discovery.service",
];
const SETUP: &str = "etcd-setup@.service";
const PRESET: &str = "90-etcd.preset";
/// The highest acceptable exposure score of `systemd-analyze security`.
const EXPOSURE: f64 = 1.5;
/// That of `etcd-pki.service`, which needs to be root and to own and read the files of others.
const EXPOSURE_OF_ROOT: f64 = 2.3;

fn unit_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("systemd")
}

fn unit() -> PathBuf {
    unit_dir().join("etcd.service")
}

/// What `systemctl --version` prints where systemd knows all of the sandbox.
const CURRENT: &str = "systemd 252 (252.39-1~deb12u2)";

/// The text of a unit, followed by the drop-in that the generator adds to it on a machine whose
/// `systemctl --version` begins with `version`.
fn in_effect(unit: &str, version: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    // A function, because a script that was just written may still be open in another thread's
    // child, and then cannot be run.
    let script = r#"systemctl() { printf '%s\n+PAM -SECCOMP\n' "$VERSION"; }; . "$0""#;
    let mut generator = Command::new("/bin/sh");
    generator.args(["-c", script]).arg(unit_dir().join("etcd-generator")).arg(folder.path());
    let output = generator.env("VERSION", version).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    let mut text = std::fs::read_to_string(unit_dir().join(unit)).unwrap();
    for drop_in in std::fs::read_dir(folder.path().join(format!("{unit}.d"))).into_iter().flatten()
    {
        text += &std::fs::read_to_string(drop_in.unwrap().path()).unwrap();
    }
    text
}

/// The sandboxed services: all but the one that runs the administrator's own commands, and the one
/// that must see what the sandbox hides.
fn services() -> impl Iterator<Item = &'static str> {
    UNITS.into_iter().filter(|unit| {
        unit.ends_with(".service") && !["etcd-applications.service", SETUP].contains(unit)
    })
}

#[test]
fn every_file_of_the_directory_is_checked_here() {
    let entries = std::fs::read_dir(unit_dir()).unwrap();
    let mut others: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
    others.retain(|name| !UNITS.iter().any(|unit| name == unit));
    others.sort();
    assert_eq!(others, [PRESET, "etcd-generator"]);
    let mode = unit_dir().join("etcd-generator").metadata().unwrap().permissions().mode();
    assert_ne!(mode & 0o100, 0, "the archive has the generator with the mode that it has here");
}

#[test]
fn the_preset_disables_each_unit_that_can_be_enabled_and_no_other() {
    let read = |name: &str| std::fs::read_to_string(unit_dir().join(name)).unwrap();
    let installable = UNITS.into_iter().filter(|unit| read(unit).contains("\n[Install]\n"));
    let expected: BTreeSet<_> = installable.map(|unit| format!("disable {unit}")).collect();
    let preset = read(PRESET);
    let rules = preset.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(rules.map(str::to_owned).collect::<BTreeSet<_>>(), expected);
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
    let targets = [
        "sysinit",
        "basic",
        "shutdown",
        "timers",
        "paths",
        "network",
        "network-online",
        "multi-user",
    ];
    for target in targets {
        let text = "[Unit]\nDescription=x\nDefaultDependencies=no\n";
        std::fs::write(units.join(format!("{target}.target")), text).unwrap();
    }
    for program in ["usr/bin/etcd", "usr/bin/etcdctl"] {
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
        let text = change(in_effect(unit, CURRENT));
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
    let folder = tempfile::tempdir().unwrap();
    for unit in services() {
        let path = folder.path().join(unit);
        std::fs::write(&path, in_effect(unit, CURRENT)).unwrap();
        let words = ["security", "--offline=true", "--no-pager", path.to_str().unwrap()];
        let Some(output) = analyze(&words) else { return };
        let report = String::from_utf8_lossy(&output.stdout).into_owned();
        let before = format!("exposure level for {unit}: ");
        let level = report.lines().find_map(|line| line.split_once(&before));
        let level = level.and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<f64>().ok());
        let level = level.unwrap_or_else(|| panic!("no level in\n{report}"));
        let limit = if unit == "etcd-pki.service" { EXPOSURE_OF_ROOT } else { EXPOSURE };
        assert!(level <= limit, "{unit}: {level}, more than {limit}:\n{report}");
    }
}

/// The assignments of a unit file, in order.
fn settings(text: &str) -> Vec<(&str, &str)> {
    let lines = text.lines().filter(|line| !line.starts_with(['#', '[']));
    lines.filter_map(|line| line.split_once('=')).collect()
}

/// The values of one key, in order.
fn values<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    settings(text).into_iter().filter(|(found, _)| *found == key).map(|(_, value)| value).collect()
}

/// systemd merges the request for a first backup into a backup that is still running.
#[test]
fn no_backup_outlives_the_start_that_it_waits_for() {
    let text = in_effect("etcd-backup.service", CURRENT);
    assert_eq!(values(&text, "PartOf"), ["etcd.service"]);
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
        ("Environment", "ETCD_MEMBER_FILE=/etc/etcd/pki/member.json"),
        ("Environment", "ETCD_REJOIN_ON_DAMAGE=true"),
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

/// The keys of our units that CentOS 7's systemd 219 supports.
const KNOWN_TO_219: &[&str] = &[
    "Description",
    "Documentation",
    "After",
    "Wants",
    "RequiresMountsFor",
    "ConditionPathExists",
    "ConditionPathExistsGlob",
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
    "DevicePolicy",
    "ProtectHome",
    "ReadWriteDirectories",
    "RestrictAddressFamilies",
    "SystemCallArchitectures",
    "SystemCallErrorNumber",
    "ProtectSystem",
    "InaccessibleDirectories",
    "StartLimitInterval",
    "StartLimitBurst",
    "Before",
    "Conflicts",
    "DefaultDependencies",
    "PartOf",
    "OnCalendar",
    "PathChanged",
    "OnActiveSec",
    "AccuracySec",
    "Unit",
    "RandomizedDelaySec",
    "Persistent",
    "WantedBy",
];
/// The generator's keys, by the version of systemd that first understands them with our values.
const NEWER: &[(u32, &[&str])] = &[
    (231, &["RestrictRealtime", "MemoryDenyWriteExecute"]),
    (232, &["ProtectSystem", "ProtectKernelTunables", "ProtectKernelModules"]),
    (232, &["ProtectControlGroups", "PrivateUsers", "RemoveIPC"]),
    (233, &["RestrictNamespaces", "SystemCallFilter"]),
    (235, &["LockPersonality", "KeyringMode"]),
    (239, &["PrivateMounts"]),
    (240, &["Environment"]),
    (242, &["ProtectHostname", "RestrictSUIDSGID"]),
    (244, &["ProtectKernelLogs"]),
    (245, &["ProtectClock"]),
    (247, &["ProtectProc", "ProcSubset"]),
    (248, &["PrivateIPC"]),
];

/// CentOS 7's systemd is not available to the tests. It warns of every key that it does not know.
#[test]
fn systemd_219_is_given_only_what_it_knows() {
    for unit in UNITS {
        let text = in_effect(unit, "systemd 219");
        let settings = settings(&text);
        for (index, (key, value)) in settings.iter().enumerate() {
            assert!(KNOWN_TO_219.contains(key), "{unit}: {key}");
            let is_first = settings[..index].iter().all(|(before, _)| before != key);
            let is_list =
                ["Wants", "After", "Environment", "EnvironmentFile", "PathChanged"].contains(key);
            assert!(is_first || is_list, "{unit}: {key}={value} covers the one before");
            // It knows neither the newer prefixes of commands nor `strict`.
            assert!(!key.starts_with("Exec") || value.starts_with('/'), "{unit}: {value}");
            assert!(*key != "ProtectSystem" || *value == "full", "{unit}: {value}");
        }
    }
}

#[test]
fn a_newer_systemd_is_given_all_that_it_knows_and_no_more() {
    for (version, banner) in
        [(239, "systemd 239 (239-82.el8)"), (245, "systemd 245"), (252, CURRENT)]
    {
        let known = NEWER.iter().filter(|(since, _)| *since <= version);
        let known: BTreeSet<&str> = known.flat_map(|(_, keys)| keys.iter().copied()).collect();
        for unit in services() {
            let text = in_effect(unit, banner);
            let added = text.strip_prefix(&in_effect(unit, "systemd 219")).unwrap();
            let added: BTreeSet<&str> = settings(added).into_iter().map(|(key, _)| key).collect();
            assert!(added.is_subset(&known), "{unit} on {version}: {added:?}");
            for key in known.difference(&added) {
                let is_exempt = *key == "Environment" && version < 247 && unit != "etcd.service"
                    || (unit, *key) == ("etcd-pki.service", "PrivateUsers");
                assert!(is_exempt, "{unit} on {version} lacks {key}");
            }
            assert_eq!(values(&text, "ProtectSystem"), ["full", "strict"], "{unit}");
            // The first line decides whether the list denies or allows.
            assert!(values(&text, "SystemCallFilter")[0].starts_with("~@privileged "), "{unit}");
        }
    }
}

#[test]
fn a_systemd_of_unknown_version_is_given_the_whole_sandbox() {
    for banner in ["", "something else"] {
        assert_eq!(in_effect("etcd.service", banner), in_effect("etcd.service", CURRENT));
    }
}

/// `quotactl` takes the path of the disk, so the service must see that, yet not be able to open it.
#[test]
fn the_service_can_read_its_disk_quotas() {
    let text = in_effect("etcd.service", CURRENT);
    let settings = settings(&text);
    assert_eq!(values(&text, "SystemCallFilter")[1..], ["quotactl"]);
    assert!(settings.contains(&("DevicePolicy", "closed")));
    assert!(!settings.iter().any(|(key, _)| *key == "PrivateDevices"));
}

#[test]
fn no_unit_of_the_members_user_sees_the_keys_of_the_ca() {
    for unit in services() {
        let text = in_effect(unit, "systemd 219");
        match unit {
            "etcd-pki.service" => assert!(values(&text, "User").is_empty()),
            "etcd-issuer.service" => assert_eq!(values(&text, "User"), ["etcd-issuer"]),
            _ => {
                assert_eq!(values(&text, "User"), ["etcd"], "{unit}");
                let hidden = values(&text, "InaccessibleDirectories");
                assert_eq!(hidden, ["-/etc/etcd/pki-issuer"], "{unit}");
            }
        }
    }
}

/// The renewal unit must find the same certificates as the server, however those are configured.
#[test]
fn the_renewal_reads_the_settings_of_the_service() {
    let [service, renewal] = ["etcd.service", "etcd-renew.service"]
        .map(|name| std::fs::read_to_string(unit_dir().join(name)).unwrap());
    for key in ["WorkingDirectory", "EnvironmentFile"] {
        let own = values(&renewal, key);
        let other = values(&service, key);
        assert!(own == other && !own.is_empty(), "{key}: {own:?}, not {other:?}");
    }
    let written = "-/var/lib/etcd -/etc/etcd/pki";
    assert_eq!(values(&renewal, "ReadWriteDirectories"), [written]);
    assert_eq!(values(&service, "ReadWriteDirectories"), [format!("{written} -/var/log/etcd")]);
    let dir = ("Environment", "ETCD_PKI_DIR=/etc/etcd/pki");
    assert!(settings(&renewal).contains(&dir) && settings(&service).contains(&dir));
}

/// Runs the command of the backup unit as systemd would, with its files in `backups`.
fn back_up(server: &Server, url: &str, keep: &str) -> Output {
    backup_unit::command(&server.home().join("backups"))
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

#[test]
fn a_backup_in_another_directory_is_noted_in_the_usual_one() {
    let server = Server::start(&Kind::Ours);
    let [usual, other] = ["backups", "other"].map(|name| server.home().join(name));
    let back_up_in = |dir: &Path| {
        let mut command = backup_unit::command(&usual);
        command.env("ETCDCTL_ENDPOINTS", server.url()).env("BACKUP_DIR", dir);
        // An empty variable counts as unset.
        command.envs(
            ["MAX_DISK_PERCENT", "PLAINTEXT", "ENCRYPT_TO"].map(|it| (format!("BACKUP_{it}"), "")),
        );
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        std::fs::read_to_string(usual.join("elsewhere")).ok()
    };
    assert_eq!(back_up_in(&usual.join(".")), None);
    assert_eq!(back_up_in(&other), Some(format!("{}\n", other.display())));
    assert_eq!(std::fs::read_dir(other).unwrap().count(), 1);
}

/// SELinux logs a denial when a unit with `NoNewPrivileges` runs a shell.
#[test]
fn the_units_run_only_our_programs() {
    for unit in services() {
        let text = in_effect(unit, CURRENT);
        let commands = settings(&text).into_iter().filter(|(key, _)| key.starts_with("Exec"));
        for (key, command) in commands {
            let program = command.split(' ').next().unwrap();
            assert!(
                ["/usr/bin/etcd", "/usr/bin/etcdctl"].contains(&program),
                "{unit}: {key}={command}"
            );
        }
    }
}

#[test]
fn the_reload_command_signals_one_process_and_never_a_group() {
    let mut server = Server::start(&Kind::Ours);
    let reload = |pid: &str| Kind::Ours.command("etcd").args(["reload", pid]).output().unwrap();
    assert!(reload(&server.process.pid().to_string()).status.success());
    server.process.wait_line("the reload", |line| line.contains("reload").then_some(()));
    let mut other = Process::start(Command::new("sleep").arg("600"));
    let refused = reload(&other.pid().to_string());
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("not etcd") && !other.has_ended());
    for not_a_process in ["0", "", "etcd"] {
        assert_eq!(reload(not_a_process).status.code(), Some(2), "{not_a_process:?}");
    }
}
