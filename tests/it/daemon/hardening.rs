//! Process hardening, directory modes and memory locking, seen from outside.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use etcd::certs::Purpose;

use crate::support::allowed::skip;
use crate::support::cluster::address;
use crate::support::files::chmod;
use crate::support::http;
use crate::support::pki::{Pki, valid};
use crate::support::process::Process;
use crate::support::server::{ALONE, Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::eventually;

fn status(pid: u32, name: &str) -> String {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    line.trim().to_owned()
}

fn line(process: &mut Process, text: &str) -> serde_json::Value {
    process.wait_line(text, |line| {
        let value: serde_json::Value = serde_json::from_str(line).ok()?;
        (value["msg"] == text).then_some(value)
    })
}

fn daemon(home: &Path, more: &[&str]) -> Command {
    let mut command = Kind::Ours.daemon(home, "http", ALONE);
    command.args(more);
    command
}

#[test]
fn hardening_is_applied_and_logged() {
    let mut server = Server::start(&Kind::Ours);
    let logged = line(&mut server.process, "hardened the process");
    assert_eq!(
        (&logged["undumpable"], &logged["no-new-privileges"]),
        (&"yes".into(), &"yes".into())
    );
    assert!(logged["landlock"].is_string(), "{logged}");
    let pid = server.process.pid();
    assert_eq!((status(pid, "NoNewPrivs:"), status(pid, "Umask:")), ("1".into(), "0077".into()));
    let mut off = Server::start_with(&Kind::Ours, "http", &["--harden-process=false"]);
    line(&mut off.process, "the process is not hardened: --harden-process is off");
    assert_eq!(status(off.process.pid(), "NoNewPrivs:"), "0");
    assert_eq!(status(off.process.pid(), "Umask:"), "0077");
}

/// Landlock rules bind to inodes, not paths, so a new directory at the old path is not writable.
#[test]
fn landlock_confines_writes_to_the_known_directories() {
    let probe = Server::start(&Kind::Ours);
    let has_landlock =
        probe.process.output().iter().any(|line| line.contains("etcd can write only below"));
    drop(probe);
    if !has_landlock {
        skip("this kernel has no landlock");
        return;
    }
    for (on, written) in [("true", false), ("false", true)] {
        let home = tempfile::tempdir().unwrap();
        let logs = home.path().join("logs");
        fs::create_dir(&logs).unwrap();
        let file = logs.join("etcd.log");
        let outputs = format!("--log-outputs=stderr,{}", file.display());
        let hardening = format!("--harden-process={on}");
        let mut process = Process::start(&mut daemon(home.path(), &[&outputs, &hardening]));
        line(&mut process, "ready to serve client requests");
        // In the original directory, SIGHUP recreates the log file.
        fs::rename(&file, logs.join("etcd.log.1")).unwrap();
        process.signal("HUP");
        eventually("the new file", || file.exists().then_some(()));
        fs::rename(&logs, home.path().join("old")).unwrap();
        fs::create_dir(&logs).unwrap();
        let reloads = |process: &Process| {
            process.output().iter().filter(|line| line.contains("received signal; reload")).count()
        };
        for wanted in [2, 3] {
            process.signal("HUP");
            // A signal's log line precedes its reopening, so only the next signal's line proves it
            // is done.
            eventually("the reload", || (reloads(&process) >= wanted).then_some(()));
        }
        assert_eq!(file.exists(), written, "hardening {on}");
    }
}

/// Landlock is applied before the logger creates its directory.
#[test]
fn the_directory_of_a_rotated_log_need_not_be_there() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("logs/etcd.log");
    let outputs = format!("--log-outputs=stderr,{}", file.display());
    let flags = [&*outputs, "--enable-log-rotation"];
    let mut process = Process::start(&mut daemon(home.path(), &flags));
    line(&mut process, "ready to serve client requests");
    assert!(file.exists());
}

#[test]
fn a_user_without_privileges_sees_its_own_metrics() {
    let home = tempfile::tempdir().unwrap();
    let user = 65_534;
    let is_root = fs::metadata("/proc/self").unwrap().uid() == 0
        && std::os::unix::fs::chown(home.path(), Some(user), Some(user)).is_ok();
    let mut command = daemon(home.path(), &[]);
    if is_root {
        command.uid(user).gid(user);
    }
    let mut process = Process::start(&mut command);
    let serving = "serving client traffic insecurely; this is strongly discouraged!";
    let address = line(&mut process, serving)["address"].as_str().unwrap().to_owned();
    let metrics = http::request(&address, "GET", "/metrics").body;
    for name in ["process_open_fds", "process_resident_memory_bytes", "process_start_time_seconds"]
    {
        let found = metrics.lines().find_map(|line| line.strip_prefix(name));
        let value: f64 = found.unwrap().trim().parse().unwrap();
        assert!(value > 1.0, "{name} {value}");
    }
    // The /proc files of an undumpable process belong to root.
    if is_root {
        let owner = fs::metadata(format!("/proc/{}/mem", process.pid())).unwrap().uid();
        assert_eq!(owner, 0);
    }
}

#[test]
fn a_loose_data_directory_is_refused_without_allow_loose_modes() {
    let home = tempfile::tempdir().unwrap();
    for (dir, flag) in [("data", "--data-dir=data"), ("wal", "--wal-dir=wal")] {
        let path = home.path().join(dir);
        fs::create_dir_all(&path).unwrap();
        fs::write(path.join("something"), "").unwrap();
        chmod(&path, 0o755);
        let mut command = daemon(home.path(), &[flag]);
        let mut process = Process::start(command.env("ETCD_ALLOW_LOOSE_MODES", "false"));
        assert!(!process.wait_end().success());
        let logged = process.output().join("\n");
        let advice = format!("chmod 700 {dir}");
        assert!(logged.contains("mode 0755") && logged.contains(&advice), "{logged}");
        chmod(&path, 0o700);
        fs::remove_file(path.join("something")).unwrap();
    }
    // An explicit `--allow-loose-modes` leaves the mode unchanged.
    chmod(&home.path().join("data"), 0o750);
    let flags = ["--allow-loose-modes", "--wal-dir=wal"];
    let mut process = Process::start(&mut daemon(home.path(), &flags));
    line(&mut process, "ready to serve client requests");
    assert_eq!(mode(&home.path().join("data")), 0o750);
}

/// The kubelet loosens the modes on each mount of a volume with `fsGroup`; so do copies and
/// archives.
#[test]
fn loosened_modes_of_a_data_directory_are_reset() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    for opened in [None, Some((0o2770, 0o660)), Some((0o755, 0o644))] {
        if let Some((dir, file)) = opened {
            open_all(&data, dir, file);
            fs::write(data.join(".profile"), "").unwrap();
        }
        let mut process = Process::start(&mut daemon(home.path(), &[]));
        line(&mut process, "ready to serve client requests");
        for dir in ["", "member", "member/wal", "member/state"] {
            assert_eq!(mode(&data.join(dir)), 0o700, "{dir:?} after {opened:?}");
        }
        if opened.is_some() {
            line(
                &mut process,
                "changed the directory to mode 700, so that other users cannot access it",
            );
            let foreign = line(&mut process, "found invalid file under data directory");
            assert_eq!(foreign["filename"], ".profile");
        }
    }
}

#[test]
fn a_shared_data_directory_keeps_its_mode_with_a_warning() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    fs::create_dir_all(data.join("www")).unwrap();
    chmod(&data, 0o755);
    let mut process = Process::start(&mut daemon(home.path(), &[]));
    line(&mut process, "ready to serve client requests");
    assert_eq!(line(&mut process, "directory is accessible to other users")["permission"], "755");
    assert_eq!((mode(&data), mode(&data.join("member"))), (0o755, 0o700));
}

#[test]
fn an_unwritable_directory_is_reported_with_its_absolute_path_and_flag() {
    let home = tempfile::tempdir().unwrap();
    chmod(home.path(), 0o755);
    if fs::metadata("/proc/self").unwrap().uid() != 0 {
        skip("only root starts others");
        return;
    }
    let whole = home.path().canonicalize().unwrap();
    for (flag, dir) in [("--data-dir", "data"), ("--wal-dir", "wal")] {
        let mut command = daemon(home.path(), &[&format!("{flag}={dir}")]);
        if flag == "--wal-dir" {
            let data = home.path().join("data");
            fs::create_dir(&data).unwrap();
            std::os::unix::fs::chown(&data, Some(65_534), Some(65_534)).unwrap();
        }
        let mut process = Process::start(command.uid(65_534).gid(65_534));
        assert!(!process.wait_end().success());
        let logged = process.output().join("\n");
        let path = whole.join(dir);
        assert!(logged.contains(path.to_str().unwrap()) && logged.contains(flag), "{logged}");
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn open_all(path: &Path, dir: u32, file: u32) {
    chmod(path, if path.is_dir() { dir } else { file });
    for entry in fs::read_dir(path).into_iter().flatten() {
        open_all(&entry.unwrap().path(), dir, file);
    }
}

#[test]
fn a_directory_that_was_made_beforehand_is_closed_to_others() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    fs::create_dir(&data).unwrap();
    chmod(&data, 0o755);
    let mut process = Process::start(&mut daemon(home.path(), &[]));
    line(&mut process, "ready to serve client requests");
    assert_eq!(fs::metadata(&data).unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn the_root_of_a_fresh_disk_is_an_empty_directory() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    fs::create_dir_all(data.join("lost+found")).unwrap();
    chmod(&data, 0o755);
    let mut process = Process::start(&mut daemon(home.path(), &[]));
    line(&mut process, "ready to serve client requests");
    assert_eq!(fs::metadata(&data).unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn a_world_readable_key_gets_a_warning_or_is_refused() {
    let pki = Pki::new();
    pki.issue("server", Purpose::Server, &["127.0.0.1"], valid());
    chmod(&pki.file("server.key"), 0o644);
    let home = tempfile::tempdir().unwrap();
    let mut flags = pki.server_flags();
    flags.extend(
        ["listen", "advertise"].map(|what| format!("--{what}-client-urls=https://127.0.0.1:0")),
    );
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let strict = [&flags[..], &["--allow-loose-modes=false"]].concat();
    let mut process = Process::start(&mut daemon(home.path(), &strict));
    assert!(!process.wait_end().success());
    let logged = process.output().join("\n");
    assert!(logged.contains("server.key has mode 0644"), "{logged}");
    let address = address::reserve().to_string();
    let metrics = format!("--listen-metrics-urls=http://{address}");
    let allowed = [&flags[..], &[&metrics]].concat();
    let mut process = Process::start(&mut daemon(home.path(), &allowed));
    line(&mut process, "ready to serve client requests");
    assert!(process.output().iter().any(|line| line.contains("every user of this machine")));
    let body = http::request(&address, "GET", "/metrics").body;
    let exposed = body.lines().find(|line| line.starts_with("etcd_rs_private_key_exposed{"));
    assert!(exposed.unwrap().ends_with("server.key\"} 1"), "{exposed:?}");
    let printed = process.output().join("\n");
    assert!(!printed.contains("PRIVATE KEY"), "a key is in the log");
}

/// Whether a child process may lock any amount of memory.
fn may_lock_memory() -> bool {
    const CAP_IPC_LOCK: u64 = 1 << 14;
    let capabilities = u64::from_str_radix(&status(std::process::id(), "CapEff:"), 16).unwrap();
    // The capability counts only in the initial user namespace.
    let is_initial = fs::read_to_string("/proc/self/uid_map").unwrap().contains("4294967295");
    let limit = rustix::process::getrlimit(rustix::process::Resource::Memlock);
    limit.maximum.is_none() || (is_initial && capabilities & CAP_IPC_LOCK != 0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_mlock_locks_all_memory_if_permitted_without_populating_it() {
    if !may_lock_memory() {
        let home = tempfile::tempdir().unwrap();
        let mut process = Process::start(&mut daemon(home.path(), &["--memory-mlock"]));
        let refusal = line(&mut process, "failed to start etcd");
        assert!(refusal["error"].to_string().contains("cannot lock memory"), "{refusal}");
        return;
    }
    let kib = |server: &Server, name| -> u64 {
        status(server.process.pid(), name).trim_end_matches(" kB").parse().unwrap()
    };
    assert_eq!(kib(&Server::start(&Kind::Ours), "VmLck:"), 0);
    let server = Server::start_with(&Kind::Ours, "http", &["--memory-mlock"]);
    let mut session = Session::connect(&server.url()).await;
    // Together the values exceed the usual limit of 8 MiB.
    for number in 0..16 {
        session.kv.put(put_request(&number.to_string(), &"v".repeat(1 << 20))).await.unwrap();
    }
    let locked = kib(&server, "VmLck:");
    let resident = kib(&server, "VmRSS:");
    assert!(locked > 2 * resident, "{locked} KiB locked, {resident} KiB resident");
}

#[test]
fn memory_mlock_is_refused_under_a_finite_limit() {
    let home = tempfile::tempdir().unwrap();
    let server = daemon(home.path(), &["--experimental-memory-mlock"]);
    let mut command = Command::new("sh");
    command.current_dir(home.path()).args(["-c", "ulimit -l 32 && exec \"$0\" \"$@\""]);
    command.arg(server.get_program()).args(server.get_args());
    // Dropping root also drops CAP_IPC_LOCK.
    if std::os::unix::fs::chown(home.path(), Some(65_534), Some(65_534)).is_ok() {
        command.uid(65_534).gid(65_534);
    }
    let mut process = Process::start(&mut command);
    let error = line(&mut process, "failed to start etcd")["error"].to_string();
    assert!(error.contains("is 32768 bytes") && error.contains("LimitMEMLOCK=infinity"), "{error}");
    assert_eq!(process.wait_end().code(), Some(1));
}
