//! How long-running commands react to a closed pipe and to SIGHUP, in both `etcdctl` programs.

use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

use super::ended;
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

/// A command that runs `etcdctl` under a wrapper such as `nohup`.
fn by(other: &[&str], program: &Kind, server: &Server, words: &[&str]) -> Command {
    let mut command = Command::new(other[0]);
    command.env_clear().env("PATH", "/usr/bin:/bin").args(&other[1..]);
    command.arg(program.program("etcdctl"));
    command.arg(format!("--endpoints={}", server.address())).args(words);
    command
}

/// Reads one line of a command's output, closes the pipe and runs `change`, which makes the command
/// print again. Returns its exit code and standard error.
fn unread(program: &Kind, server: &Server, words: &[&str], change: &[&str]) -> (i32, String) {
    // `timeout` ends a command that wrongly keeps running, with a distinct exit code.
    let mut command = by(&["timeout", "60"], program, server, words);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut reader = child.stdout.take().unwrap();
    let mut line = String::new();
    BufReader::new(&mut reader).read_line(&mut line).unwrap();
    // A write end of our own. Opened earlier, it would keep the read from seeing the command's exit.
    let path = format!("/proc/self/fd/{}", reader.as_raw_fd());
    let mut probe = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    drop(reader);
    // A process that another test has forked holds the read end until its exec.
    eventually("a closed pipe", || probe.write(b"\n").err());
    assert_eq!(ended(server, change).code, Some(0), "{line}");
    let output = child.wait_with_output().unwrap();
    let by_signal = output.status.signal().map(|signal| 128 + signal);
    let code = output.status.code().or(by_signal).unwrap();
    (code, String::from_utf8(output.stderr).unwrap())
}

#[test]
fn commands_end_when_nobody_reads_them_any_more() {
    for program in Kind::available() {
        let server = Server::start(&Kind::Ours);
        for words in [["put", "k", "1"], ["put", "e/1", "one"]] {
            assert_eq!(ended(&server, &words).code, Some(0));
        }
        let granted = ended(&server, &["lease", "grant", "6"]).stdout;
        let lease = granted.split(' ').nth(1).unwrap();
        for (words, change) in [
            // `keep-alive` prints every renewal, so the change does not matter.
            (&["lease", "keep-alive", lease][..], ["put", "other", "1"]),
            (&["watch", "k", "--rev=1"], ["put", "k", "2"]),
            (&["elect", "-l", "e"], ["put", "e/1", "two"]),
        ] {
            let ended = unread(&program, &server, words, &change);
            assert_eq!(ended, (141, String::new()), "{program:?} {words:?}");
        }
    }
}

#[test]
fn lock_and_elect_ignore_sighup_under_nohup() {
    let server = Server::start(&Kind::Ours);
    for program in Kind::available() {
        for words in [&["lock", "l"][..], &["elect", "l", "me"]] {
            let mut holding = Process::start(&mut by(&["nohup"], &program, &server, words));
            holding.wait_line("the key", |line| line.starts_with("l/").then_some(()));
            let path = format!("/proc/{}/status", holding.pid());
            let status = std::fs::read_to_string(path).unwrap();
            let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
            let ignored = u64::from_str_radix(ignored.trim(), 16).unwrap();
            assert_eq!(ignored & 1, 1, "{program:?} {words:?} listens to SIGHUP");
            holding.signal("TERM");
            assert!(holding.wait_end().success(), "{:?}", holding.output());
        }
    }
}
