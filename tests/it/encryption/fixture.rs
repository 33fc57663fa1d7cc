//! A folder with key files and a data directory `data`, and the programs run inside it.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::support::command::TIMEOUT_VARIABLES;
use crate::support::hardened::files_with;
use crate::support::process::Process;
use crate::support::server::{ALONE, Kind};

/// Part of every key name and value that [`Member::fill`] writes.
pub(super) const SECRET: &str = "s3cr3t-marker";

pub(super) struct Home(TempDir);

/// A server that runs in a [`Home`].
pub(super) struct Member<'a> {
    home: &'a Home,
    pub(super) process: Process,
    pub(super) address: String,
}

impl Home {
    /// Makes the master keys `a.key` and `b.key`.
    pub(super) fn new() -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        home.ok("etcdutl encryption keygen a.key");
        home.ok("etcdutl encryption keygen b.key");
        home
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// A program and its arguments, separated by spaces.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let mut command = Command::new(Kind::Ours.program(words.next().unwrap()));
        command.env_clear().env("TMPDIR", self.0.path()).current_dir(self.0.path()).args(words);
        command.envs(TIMEOUT_VARIABLES);
        command
    }

    /// The standard output of a command that must succeed.
    pub(super) fn ok(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The error of a command that must fail, which must be its last line.
    pub(super) fn error(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(!output.status.success(), "{line}: {output:?}");
        let text = String::from_utf8(output.stderr).unwrap();
        let last = text.lines().last().unwrap_or_default();
        assert!(last.starts_with("Error: "), "{line}: {text}");
        last.to_owned()
    }

    /// The flags with which a tool makes a data directory that [`Self::start`] can serve.
    pub(super) fn alone() -> String {
        format!("--initial-cluster=default={ALONE} --initial-advertise-peer-urls={ALONE}")
    }

    pub(super) fn daemon(&self, flags: &str) -> Command {
        let mut command = Kind::Ours.daemon(self.0.path(), "http", ALONE);
        command.arg("--bcrypt-cost=4").args(flags.split_whitespace());
        command
    }

    pub(super) fn start(&self, flags: &str) -> Member<'_> {
        self.serving(Process::start(&mut self.daemon(flags)))
    }

    pub(super) fn serving(&self, mut process: Process) -> Member<'_> {
        let address = process.wait_line("the client address", |line| {
            let line: serde_json::Value = serde_json::from_str(line).ok()?;
            let is_serving = line["msg"].as_str()?.starts_with("serving client traffic");
            line["address"].as_str().filter(|_| is_serving).map(str::to_owned)
        });
        Member { home: self, process, address }
    }

    /// The one error with which the server refuses to start.
    pub(super) fn refusal(&self, flags: &str) -> String {
        let mut process = Process::start(&mut self.daemon(flags));
        assert_eq!(process.wait_end().code(), Some(1), "{flags}");
        let lines = process.output();
        let lines =
            lines.iter().filter_map(|it| serde_json::from_str::<serde_json::Value>(it).ok());
        let fatal: Vec<_> = lines.filter(|line| line["msg"] == "failed to start etcd").collect();
        assert_eq!(fatal.len(), 1, "{flags}");
        let error = fatal[0]["error"].as_str().unwrap();
        assert!(!error.contains(char::is_control) && !error.contains("damaged"), "{error}");
        error.to_owned()
    }

    /// The ID of the master key that a data directory is under; `None` for plaintext.
    pub(super) fn key_id(&self, data_dir: &str) -> Option<String> {
        let status = self.ok(&format!("etcdutl encryption status --data-dir={data_dir} -w json"));
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        assert_eq!(status["is_changing_key"], false);
        status["master_key_id"].as_str().map(str::to_owned)
    }

    /// Whether [`SECRET`] is readable in a file, or in any file below a folder.
    pub(super) fn exposes(&self, name: &str) -> bool {
        exposes(&self.path(name))
    }
}

pub(super) fn exposes(path: &Path) -> bool {
    !files_with(&[SECRET], path).is_empty()
}

impl Member<'_> {
    pub(super) fn etcdctl(&self, words: &str) -> String {
        self.home.ok(&format!("etcdctl --endpoints={} {words}", self.address))
    }

    /// Writes keys whose values span several blocks of every kind of encrypted file.
    pub(super) fn fill(self) -> Self {
        for number in 0..3 {
            self.etcdctl(&format!("put {SECRET}/{number} {}", SECRET.repeat(3000)));
        }
        self
    }

    pub(super) fn assert_is_filled(&self) {
        let value = self.etcdctl(&format!("get {SECRET}/2 --print-value-only"));
        assert!(value.trim_end() == SECRET.repeat(3000), "{} bytes", value.len());
    }
}
