//! A child process whose output is captured, and which is killed on drop.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Once};
use std::thread::JoinHandle;
use std::time::Duration;

use signal_hook::consts::SIGINT;

use crate::support::wait::{LIMIT, eventually, eventually_for};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stream {
    Out,
    Err,
}

/// Makes child processes respond to SIGINT. A shell that runs the tests in the background ignores
/// the signal, and children inherit an ignored signal but not a handler.
pub(crate) fn restore_sigint() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let always = Arc::new(AtomicBool::new(true));
        signal_hook::flag::register_conditional_shutdown(SIGINT, 130, always).unwrap();
    });
}

/// Copies a program. Another process writes the copy: a child that a parallel test forks would
/// inherit the open file, and running it would fail with "text file busy".
pub(crate) fn install(from: &Path, to: &Path) {
    let status = Command::new("install").args([from, to]).status().unwrap();
    assert!(status.success(), "cannot install {}: {status}", from.display());
}

/// A memory field of `/proc/PID/status`, in bytes.
pub(crate) fn memory(status: &str, field: &str) -> usize {
    let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
    let kilobytes = line.trim_start_matches(':').split_whitespace().next().unwrap();
    kilobytes.parse::<usize>().unwrap() * 1024
}

/// A running child process. Dropping it kills it, and prints its output if the test is panicking.
pub(crate) struct Process {
    child: Child,
    lines: Arc<Mutex<Vec<(Stream, String)>>>,
    readers: Vec<JoinHandle<()>>,
}

impl Process {
    /// Starts `command` with both outputs collected line by line.
    pub(crate) fn start(command: &mut Command) -> Self {
        Self::start_on(command, Stdio::null())
    }

    /// Like [`Self::start`], with a standard input.
    pub(crate) fn start_on(command: &mut Command, stdin: Stdio) -> Self {
        restore_sigint();
        let mut child = command
            .stdin(stdin)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        let lines = Arc::new(Mutex::new(Vec::new()));
        let outputs: [(Stream, Option<Box<dyn Read + Send>>); 2] = [
            (Stream::Out, child.stdout.take().map(|pipe| Box::new(pipe) as _)),
            (Stream::Err, child.stderr.take().map(|pipe| Box::new(pipe) as _)),
        ];
        let readers = outputs
            .into_iter()
            .filter_map(|(stream, pipe)| Some((stream, pipe?)))
            .map(|(stream, pipe)| {
                let lines = Arc::clone(&lines);
                std::thread::spawn(move || {
                    for line in BufReader::new(pipe).lines().map_while(Result::ok) {
                        lines.lock().unwrap().push((stream, line));
                    }
                })
            })
            .collect();
        Self { child, lines, readers }
    }

    /// Everything printed so far.
    pub(crate) fn output(&self) -> Vec<String> {
        self.lines.lock().unwrap().iter().map(|(_, line)| line.clone()).collect()
    }

    /// What was printed on the standard output so far.
    pub(crate) fn printed(&self) -> Vec<String> {
        let lines = self.lines.lock().unwrap();
        let printed = lines.iter().filter(|(stream, _)| *stream == Stream::Out);
        printed.map(|(_, line)| line.clone()).collect()
    }

    /// Waits for a line that `pick` accepts.
    pub(crate) fn wait_line<T>(&mut self, what: &str, pick: impl Fn(&str) -> Option<T>) -> T {
        eventually(what, || {
            // Checked first: a process can exit before its last lines have been read.
            let is_drained = self.readers.iter().all(JoinHandle::is_finished);
            let found = self.lines.lock().unwrap().iter().find_map(|(_, line)| pick(line));
            if found.is_none()
                && is_drained
                && let Ok(Some(status)) = self.child.try_wait()
            {
                panic!("ended with {status} before: {what}\n{}", self.output().join("\n"));
            }
            found
        })
    }

    /// Waits for a line of a JSON log with this message, and returns the address that it names.
    pub(crate) fn wait_address(&mut self, message: &str) -> String {
        self.wait_line(message, |line| {
            let line: serde_json::Value = serde_json::from_str(line).ok()?;
            (line["msg"] == message).then(|| line["address"].as_str().unwrap().to_owned())
        })
    }

    pub(crate) fn has_logged(&self, words: &str) -> bool {
        self.output().iter().any(|line| line.contains(words))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The memory of the process in bytes: `VmRSS`, or `VmHWM` for its peak.
    pub(crate) fn memory(&self, field: &str) -> usize {
        memory(&std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap(), field)
    }

    /// The inode numbers of the open sockets of the process, other than Unix sockets.
    pub(crate) fn network_sockets(&self) -> BTreeSet<String> {
        let inode = |file: std::fs::DirEntry| {
            let target = std::fs::read_link(file.path()).ok()?;
            Some(target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.to_owned())
        };
        let files = std::fs::read_dir(format!("/proc/{}/fd", self.pid())).unwrap().flatten();
        let mut sockets: BTreeSet<String> = files.filter_map(inode).collect();
        let unix = std::fs::read(format!("/proc/{}/net/unix", self.pid())).unwrap();
        for line in String::from_utf8_lossy(&unix).lines() {
            sockets.remove(line.split_whitespace().nth(6).unwrap_or_default());
        }
        sockets
    }

    /// Sends a signal by its name. After `STOP` it waits until the process has stopped: the kernel
    /// wakes one thread to stop the others, which run on until that one is scheduled.
    pub(crate) fn signal(&self, name: &str) {
        // Every shell has `kill` built in, while a minimal system lacks the program.
        let status = Command::new("sh")
            .args(["-c", &format!("kill -s {name} {}", self.pid())])
            .status()
            .unwrap_or_else(|error| panic!("cannot run kill: {error}"));
        assert!(status.success(), "no process {} to send {name} to", self.pid());
        if name == "STOP" {
            eventually("the process to stop", || self.is_stopped().then_some(()));
        }
    }

    /// Whether every thread is stopped or has ended.
    fn is_stopped(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid())).unwrap().flatten();
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok()).all(
            |stat| {
                stat.rsplit_once(") ")
                    .is_some_and(|(_, rest)| rest.starts_with(['T', 't', 'Z', 'X']))
            },
        )
    }

    /// Sends SIGKILL and waits for the process to end.
    pub(crate) fn kill(&mut self) {
        let _already_dead = self.child.kill();
        let _reaped = self.child.wait();
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits until the process has exited and all its output is captured.
    pub(crate) fn wait_end(&mut self) -> ExitStatus {
        self.wait_end_for(LIMIT)
    }

    /// Like [`Self::wait_end`], with another timeout.
    pub(crate) fn wait_end_for(&mut self, limit: Duration) -> ExitStatus {
        let status = eventually_for(limit, "the process to end", || self.child.try_wait().unwrap());
        for reader in self.readers.drain(..) {
            reader.join().unwrap();
        }
        status
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- output of process {} ---", self.child.id());
            for line in self.output() {
                eprintln!("{line}");
            }
        }
    }
}
