//! Runs daemons that are expected to die, on a data directory that outlives them.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use crate::support::hardened;
use crate::support::home::Home;
use crate::support::process::Process;
use crate::support::server::{Kind, client_address};
use crate::support::shim;
use crate::support::wait::eventually_for;

/// Timeout for a start or a round of load, generous enough for a run under `nice -n 19`.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);

/// The outcome of starting a daemon.
pub(super) enum Start {
    /// The daemon serves at this URL.
    Serving(Process, String),
    /// The daemon exited before serving, with this output.
    Ended(ExitStatus, Vec<String>),
}

impl Start {
    /// Returns the running daemon, or panics with its output if it has exited.
    pub(super) fn serving(self, why: &str) -> (Process, String) {
        match self {
            Self::Serving(process, url) => (process, url),
            Self::Ended(status, lines) => panic!("{why}: {status}\n{}", lines.join("\n")),
        }
    }
}

/// The working directory of one member; its data directory is `data` inside it.
pub(super) struct Subject {
    home: Home,
    flags: Vec<String>,
}

impl Subject {
    /// Creates an empty working directory; `flags` are passed to every daemon started in it.
    pub(super) fn new(flags: &[&str]) -> Self {
        let flags = flags.iter().map(ToString::to_string).collect();
        Self { home: Home::new(), flags }
    }

    /// With its files on a disk, even if `TMPDIR` is in memory.
    pub(super) fn on_disk() -> Self {
        Self { home: Home::below("/var/tmp"), flags: Vec::new() }
    }

    pub(super) fn home(&self) -> &Path {
        self.home.dir()
    }

    pub(super) fn data(&self) -> PathBuf {
        self.home.path("data")
    }

    /// The path of the shim's rules file.
    pub(super) fn rules(&self) -> PathBuf {
        self.home.path("rules")
    }

    /// Atomically replaces the shim's rules.
    pub(super) fn set_rules(&self, rules: &str) {
        let draft = self.home.write("rules.new", rules);
        std::fs::rename(&draft, self.rules()).unwrap();
    }

    pub(super) fn clear_rules(&self) {
        std::fs::remove_file(self.rules()).unwrap();
    }

    /// Starts a daemon with the disk shim preloaded.
    pub(super) fn start_on_shim(&self, environment: &[(&str, &str)]) -> Start {
        self.start_on_shim_by(&[], environment)
    }

    /// Like [`Self::start_on_shim`], through the wrapper command `by`.
    pub(super) fn start_on_shim_by(&self, by: &[&str], environment: &[(&str, &str)]) -> Start {
        let root = self.data();
        let rules = self.rules();
        let mut all = vec![
            ("LD_PRELOAD", shim::library().to_str().unwrap()),
            ("SHIM_ROOT", root.to_str().unwrap()),
            ("SHIM_RULES", rules.to_str().unwrap()),
            // The shim writes its trace outside the data directory, which a hardened process may
            // not.
            ("ETCD_HARDEN_PROCESS", "false"),
        ];
        all.extend_from_slice(environment);
        settle(Process::start(&mut self.command(by, &all)))
    }

    /// Starts a daemon and waits until it serves or ends.
    pub(super) fn start(&self, environment: &[(&str, &str)]) -> Start {
        settle(Process::start(&mut self.command(&[], environment)))
    }

    /// The command line of a daemon, run through the wrapper command `by`.
    pub(super) fn command(&self, by: &[&str], environment: &[(&str, &str)]) -> Command {
        let mut command = Kind::Ours.wrapped_daemon(by);
        command
            .current_dir(self.home())
            .envs(hardened::environment(self.home()))
            .envs(environment.iter().copied())
            .args([
                "--data-dir=data",
                "--logger=zap",
                "--listen-client-urls=http://127.0.0.1:0",
                "--advertise-client-urls=http://127.0.0.1:0",
                "--listen-peer-urls=http://127.0.0.1:0",
                "--initial-advertise-peer-urls=http://127.0.0.1:0",
                "--initial-cluster=default=http://127.0.0.1:0",
            ]);
        command.args(&self.flags);
        command
    }
}

/// Waits until a daemon serves or has ended.
pub(super) fn settle(mut process: Process) -> Start {
    let address = eventually_for(TIMEOUT, "the daemon to serve or to end", || {
        let address = process.output().iter().find_map(|line| client_address(line));
        address.map(Some).or_else(|| process.has_ended().then_some(None))
    });
    match address {
        Some(address) => Start::Serving(process, format!("http://{address}")),
        None => {
            let status = process.wait_end();
            Start::Ended(status, process.output())
        }
    }
}
