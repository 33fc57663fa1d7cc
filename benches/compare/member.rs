//! Starting, stopping and restarting the process of one member.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::Error;
use crate::process::Usage;
use crate::program::Program;

const START_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) struct Member {
    child: Child,
    home: PathBuf,
    flags: Vec<String>,
    address: String,
}

/// A member that has not logged its client address yet. In a cluster it does so only once a quorum
/// is up.
pub(crate) struct Starting {
    member: Member,
    log: BufReader<ChildStderr>,
}

impl Starting {
    pub(crate) fn new(program: &Program, home: PathBuf, flags: Vec<String>) -> Result<Self, Error> {
        let mut child = program
            .command()
            .current_dir(&home)
            .env_clear()
            .args(program.word)
            .args(&flags)
            .stderr(Stdio::piped())
            .spawn()?;
        let log = BufReader::new(child.stderr.take().ok_or("no log")?);
        Ok(Self { member: Member { child, home, flags, address: String::new() }, log })
    }

    pub(crate) fn id(&self) -> u32 {
        self.member.id()
    }

    /// Waits until the member logs its client address.
    pub(crate) fn serving(mut self) -> Result<Member, Error> {
        let log = self.log;
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let mut lines = log.lines().map_while(Result::ok);
            let mut logged = Vec::new();
            let address = lines.find_map(|line| {
                let address = serving_address(&line);
                logged.push(line);
                address
            });
            let last = logged[logged.len().saturating_sub(3)..].join("\n");
            let _timed_out = sender.send(address.ok_or(last));
            drain(lines);
        });
        let address =
            receiver.recv_timeout(START_TIMEOUT).unwrap_or_else(|end| Err(end.to_string()));
        self.member.address = address.map_err(|last| format!("a member did not start:\n{last}"))?;
        Ok(self.member)
    }

    /// Waits until the member logs a line that contains `text`.
    pub(crate) fn logged(self, text: &'static str) -> Result<Self, Error> {
        let Self { member, mut log } = self;
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let mut lines = (&mut log).lines().map_while(Result::ok);
            let mut last = String::new();
            let is_found = lines.any(|line| {
                last = line;
                last.contains(text)
            });
            let _timed_out = sender.send(if is_found { Ok(log) } else { Err(last) });
        });
        let log = receiver.recv_timeout(START_TIMEOUT).unwrap_or_else(|end| Err(end.to_string()));
        let log = log.map_err(|last| format!("a member did not log {text:?}:\n{last}"))?;
        Ok(Self { member, log })
    }

    /// The member at once, whether it serves at `address` yet or not.
    pub(crate) fn at(mut self, address: &str) -> Member {
        let lines = self.log.lines().map_while(Result::ok);
        std::thread::spawn(move || drain(lines));
        address.clone_into(&mut self.member.address);
        self.member
    }
}

/// Reads a member's log to its end, so that the member never blocks on the pipe, and shows why it
/// died.
fn drain(lines: impl Iterator<Item = String>) {
    for line in lines.filter(|line| line.contains("panic") || line.contains("fatal")) {
        eprintln!("{line}");
    }
}

impl Member {
    pub(crate) fn end(&mut self, signal: Signal) -> Result<(), Error> {
        kill_process(Pid::from_child(&self.child), signal)?;
        self.child.wait()?;
        Ok(())
    }

    /// Starts the member on the client port that it had, so that its clients can reconnect.
    pub(crate) fn again(&self, program: &Program) -> Result<Starting, Error> {
        let pin = |flag: &String| match flag.split_once("://") {
            Some((start, _)) if start.starts_with("--listen-client-urls=") => {
                format!("{start}://{}", self.address)
            }
            _ => flag.clone(),
        };
        Starting::new(program, self.home.clone(), self.flags.iter().map(pin).collect())
    }

    pub(crate) fn has_ended(&mut self) -> Result<bool, Error> {
        Ok(self.child.try_wait()?.is_some())
    }

    pub(crate) fn home(&self) -> &Path {
        &self.home
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// `host:port` of its client listener.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// The rest of the flag that starts with `start`.
    pub(crate) fn flag(&self, start: &str) -> Option<&str> {
        self.flags.iter().find_map(|flag| flag.strip_prefix(start))
    }

    pub(crate) fn usage(&self) -> Result<Usage, Error> {
        Usage::of(&self.child.id().to_string())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // Killing fails if the process has already exited.
        let _dead = self.child.kill();
        let _reaped = self.child.wait();
    }
}

fn serving_address(line: &str) -> Option<String> {
    let value: serde_json::Value = serde_json::from_str(line).ok()?;
    let logged = value["msg"].as_str()?;
    let serving = logged.starts_with("serving client traffic") || logged == "started gRPC proxy";
    serving.then(|| value["address"].as_str().map(str::to_owned)).flatten()
}
