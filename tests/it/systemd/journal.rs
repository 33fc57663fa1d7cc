//! The journal as systemd 219 has it: no `JOURNAL_STREAM`, and the unit of a line is looked up in
//! `/proc` when the line is read.

use std::io::{BufRead, BufReader, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Command, Stdio};

use crate::support::server::{ALONE, Kind};
use crate::support::wait::LIMIT;

/// A process whose standard error is connected to a socket, and the other end of that socket.
struct Logged {
    process: Child,
    stream: UnixStream,
}

impl Logged {
    fn start(mut command: Command, socket: &str) -> Self {
        let run = tempfile::tempdir().unwrap();
        std::fs::create_dir(run.path().join("journal")).unwrap();
        let listener = UnixListener::bind(run.path().join(socket)).unwrap();
        let stderr = OwnedFd::from(UnixStream::connect(run.path().join(socket)).unwrap());
        command.env_remove("JOURNAL_STREAM").stdout(Stdio::null()).stderr(stderr);
        let process = command.spawn().unwrap();
        let (stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        Self { process, stream }
    }
}

impl Drop for Logged {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn log_lines_carry_their_priority_only_on_a_connection_to_the_journal() {
    for (socket, prefix) in [("journal/stdout", "<6>{"), ("collector", "{")] {
        let home = tempfile::tempdir().unwrap();
        let mut daemon = Kind::Ours.daemon(home.path(), "http", ALONE);
        daemon.current_dir(home.path());
        let logged = Logged::start(daemon, socket);
        let mut lines = BufReader::new(&logged.stream).lines().map(Result::unwrap);
        let ready = lines.find(|line| line.contains("ready to serve client requests")).unwrap();
        assert!(ready.starts_with(prefix), "{ready}");
    }
}

/// Each command ends at once. Its last line is followed by two empty ones, which it has waited for.
#[test]
fn a_failure_is_an_error_in_the_journal_and_is_read_while_its_process_lives() {
    for (program, words, reason) in [
        ("etcd", &["cert", "init", "--if-needed"][..], "ETCD_HEARTBEAT_INTERVAL"),
        ("etcd", &[], "ETCD_HEARTBEAT_INTERVAL"),
        ("etcdctl", &["snapshot", "backup", "backups", "--service"], "BACKUP_KEEP"),
    ] {
        let home = tempfile::tempdir().unwrap();
        let mut command = Kind::Ours.command(program);
        command.args(words).current_dir(home.path());
        command.env("ETCD_HEARTBEAT_INTERVAL", "often").env("BACKUP_KEEP", "many");
        let mut logged = Logged::start(command, "journal/stdout");
        let mut text = String::new();
        logged.stream.read_to_string(&mut text).unwrap();
        assert!(!logged.process.wait().unwrap().success());
        let filed = text.strip_suffix("\n\n\n").unwrap_or_else(|| panic!("no wait: {text:?}"));
        assert!(filed.contains(reason), "{text}");
        assert!(filed.lines().all(|line| line.starts_with("<3>")), "{text}");
    }
}

#[test]
fn a_process_ends_although_the_journal_reads_nothing() {
    let mut command = Kind::Ours.command("etcd");
    command.arg("--heartbeat-interval=often");
    assert!(!Logged::start(command, "journal/stdout").process.wait().unwrap().success());
}
