//! Runs a command to its end, and reads its output.

use std::path::Path;
use std::process::{Command, Output};

use super::server::Kind;

/// Flags of `etcdctl` with which a loaded machine fails no request.
pub(crate) const TIMEOUTS: [&str; 2] = ["--dial-timeout=1m", "--command-timeout=1m"];
/// [`TIMEOUTS`] as variables.
pub(crate) const TIMEOUT_VARIABLES: [(&str, &str); 2] =
    [("ETCDCTL_DIAL_TIMEOUT", "1m"), ("ETCDCTL_COMMAND_TIMEOUT", "1m")];

#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl CommandOutput {
    pub(crate) fn run(command: &mut Command) -> Self {
        Self::of(&command.output().unwrap())
    }

    pub(crate) fn of(output: &Output) -> Self {
        Self { code: output.status.code(), stdout: out(output), stderr: err(output) }
    }

    /// Asserts that the command succeeded.
    pub(crate) fn good(self) -> Self {
        assert_eq!(self.code, Some(0), "{}{}", self.stdout, self.stderr);
        self
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|_| panic!("no JSON: {}", self.stdout))
    }
}

/// Our `etcdctl` with [`TIMEOUTS`]. Single spaces separate the arguments in `line`.
pub(crate) fn etcdctl(endpoint: &str, line: &str) -> Command {
    let mut command = Kind::Ours.etcdctl(endpoint);
    command.args(line.split(' '));
    command
}

/// Our `etcdctl` as a user runs it, for tests of its own defaults.
pub(crate) fn bare_etcdctl(endpoints: &str) -> Command {
    Kind::Ours.bare_etcdctl(endpoints)
}

/// Runs our `etcdutl` in `home`.
pub(crate) fn etcdutl(home: &Path, words: &[&str]) -> Output {
    Kind::Ours.command("etcdutl").current_dir(home).args(words).output().unwrap()
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub(crate) fn stdout_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a command that must succeed, and returns all that it has [`printed`].
#[track_caller]
pub(crate) fn succeeds(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", printed(&output));
    printed(&output)
}

/// The standard output, followed by the standard error.
pub(crate) fn printed(output: &Output) -> String {
    out(output) + &err(output)
}

pub(crate) fn out(output: &Output) -> String {
    text(&output.stdout)
}

pub(crate) fn err(output: &Output) -> String {
    text(&output.stderr)
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
