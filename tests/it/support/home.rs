//! A temporary folder in which servers and tools run, and which outlives them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::SplitWhitespace;

use tempfile::TempDir;

use super::command::{TIMEOUT_VARIABLES, stdout_of};
use super::process::Process;
use super::server::{ALONE, Kind, alone_flags, client_address};

pub(crate) struct Home(TempDir);

/// A server that runs in a [`Home`].
pub(crate) struct Member<'a> {
    home: &'a Home,
    pub(crate) process: Process,
    pub(crate) address: String,
}

impl Home {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn below(parent: &str) -> Self {
        Self(tempfile::tempdir_in(parent).unwrap())
    }

    pub(crate) fn dir(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    /// Writes a file, with the folders above it, and returns its absolute path.
    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        path
    }

    /// One of our programs, with an empty environment.
    pub(crate) fn program(&self, name: &str) -> Command {
        let mut command = Kind::Ours.command(name);
        command.current_dir(self.dir());
        command
    }

    /// A program and its arguments, separated by spaces. It has long timeouts, and keeps its
    /// temporary files here.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        self.prepare(Kind::Ours.command(words.next().unwrap()), words)
    }

    fn prepare(&self, mut command: Command, words: SplitWhitespace<'_>) -> Command {
        command.current_dir(self.dir()).env("TMPDIR", self.dir());
        command.envs(TIMEOUT_VARIABLES).args(words);
        command
    }

    /// The standard output of a command that must succeed.
    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        stdout_of(&mut self.command(line))
    }

    /// The error of a command that must fail, which must be its last line.
    pub(crate) fn error(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(!output.status.success(), "{line}: {output:?}");
        let text = String::from_utf8(output.stderr).unwrap();
        let last = text.lines().last().unwrap_or_default();
        assert!(last.starts_with("Error: "), "{line}: {text}");
        last.to_owned()
    }

    /// The flags with which a tool makes a data directory that [`Self::daemon`] can serve.
    pub(crate) fn alone() -> String {
        alone_flags().join(" ")
    }

    /// The only member of a cluster, in plaintext, with the data directory `data`.
    pub(crate) fn daemon(&self) -> Command {
        Kind::Ours.daemon(self.dir(), "http", ALONE)
    }

    /// [`Self::daemon`] with a low bcrypt cost and more flags, separated by spaces.
    pub(crate) fn daemon_with(&self, flags: &str) -> Command {
        let mut command = self.daemon();
        command.arg("--bcrypt-cost=4").args(flags.split_whitespace());
        command
    }

    pub(crate) fn start(&self, flags: &str) -> Member<'_> {
        self.serving(Process::start(&mut self.daemon_with(flags)))
    }

    /// Waits until a server that was started here serves.
    pub(crate) fn serving(&self, mut process: Process) -> Member<'_> {
        let address = process.wait_line("the client address", client_address);
        Member { home: self, process, address }
    }
}

impl Member<'_> {
    #[track_caller]
    pub(crate) fn etcdctl(&self, words: &str) -> String {
        let command = Kind::Ours.bare_etcdctl(&self.address);
        stdout_of(&mut self.home.prepare(command, words.split_whitespace()))
    }

    pub(crate) fn stop(mut self) {
        self.process.signal("TERM");
        self.process.wait_end();
    }
}
