//! One member of a test cluster: its fixed addresses and directory, and its current process.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use etcd::client::Client;
use etcd::config::Tls;

use super::inside::Inside;
use super::plan::Plan;
use crate::support::hardened;
use crate::support::process::Process;
use crate::support::server::Kind;

/// The state of a member's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Down,
    /// Paused with SIGSTOP.
    Paused,
    Up,
}

pub(super) struct Addresses {
    /// The client listener.
    pub(super) client: SocketAddr,
    /// The peer listener.
    pub(super) peer: SocketAddr,
    /// The advertised peer address; that of a proxy if the cluster has a shaped network.
    pub(super) advertised: SocketAddr,
    /// The plain HTTP listener for health and metrics, if there is one.
    pub(super) metrics: Option<SocketAddr>,
}

/// A member of a test cluster, or a process that is meant to join it.
pub(crate) struct Member {
    pub(crate) name: String,
    /// A client that speaks with this member only.
    pub(crate) client: Client,
    /// The running process, or the last one.
    pub(crate) process: Option<Process>,
    /// The running member, if it is embedded in the test process.
    pub(super) inside: Option<Inside>,
    /// A wrapper command that is given the daemon's path and arguments; empty to run the daemon
    /// directly.
    pub(crate) by: Vec<String>,
    /// The `--initial-*` flags, which matter only while the member has no data.
    pub(crate) bootstrap: Vec<String>,
    pub(super) state: State,
    pub(super) addresses: Addresses,
    home: PathBuf,
    scheme: &'static str,
    peer_scheme: &'static str,
    flags: Vec<String>,
    environment: Vec<(String, String)>,
}

impl Member {
    pub(super) fn new(
        name: &str,
        home: PathBuf,
        plan: &Plan,
        tls_flags: Vec<String>,
        client_tls: Option<Tls>,
        addresses: Addresses,
    ) -> Self {
        std::fs::create_dir(&home).unwrap();
        let scheme = if plan.tls { "https" } else { "http" };
        let peer_scheme = if plan.peer_tls { "https" } else { "http" };
        let mut flags = vec![
            format!("--heartbeat-interval={}", plan.heartbeat),
            format!("--election-timeout={}", plan.election),
            "--logger=zap".to_owned(),
        ];
        flags.extend(tls_flags);
        flags.extend(addresses.metrics.map(|at| format!("--listen-metrics-urls=http://{at}")));
        flags.extend(plan.flags.iter().cloned());
        let dir = home.to_str().unwrap();
        let mut environment: Vec<(String, String)> = plan
            .environment
            .iter()
            .map(|(name, value)| (name.clone(), value.replace("{home}", dir)))
            .collect();
        environment.extend(hardened::environment(&home));
        // The network tells members apart by `/proc/PID/fd`, which only root may read of a hardened
        // process.
        if plan.proxied && !rustix::process::geteuid().is_root() {
            environment.push(("ETCD_HARDEN_PROCESS".to_owned(), "false".to_owned()));
        }
        Self {
            name: name.to_owned(),
            client: super::client(&[format!("{scheme}://{}", addresses.client)], client_tls),
            process: None,
            inside: None,
            by: Vec::new(),
            bootstrap: Vec::new(),
            state: State::Down,
            addresses,
            home,
            scheme,
            peer_scheme,
            flags,
            environment,
        }
    }

    pub(crate) fn home(&self) -> &Path {
        &self.home
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.home.join("data")
    }

    pub(crate) fn client_url(&self) -> String {
        format!("{}://{}", self.scheme, self.addresses.client)
    }

    pub(crate) fn client_address(&self) -> String {
        self.addresses.client.to_string()
    }

    /// `host:port` for plain HTTP requests to `/health`, `/readyz` and `/metrics`.
    pub(crate) fn http_address(&self) -> String {
        self.addresses.metrics.unwrap_or(self.addresses.client).to_string()
    }

    pub(crate) fn peer_url(&self) -> String {
        format!("{}://{}", self.peer_scheme, self.addresses.advertised)
    }

    /// Changes the peer address for the next start, and returns the new peer URL.
    pub(crate) fn move_peer_listener(&mut self) -> String {
        self.addresses.peer = super::address::reserve();
        self.addresses.advertised = self.addresses.peer;
        self.peer_url()
    }

    /// Changes the scheme of the peer listener for the next start, and returns the new peer URL.
    pub(crate) fn set_peer_scheme(&mut self, scheme: &'static str) -> String {
        self.peer_scheme = scheme;
        self.peer_url()
    }

    /// This member's `name=url` entry for `--initial-cluster`.
    pub(crate) fn entry(&self) -> String {
        format!("{}={}", self.name, self.peer_url())
    }

    /// The command that starts this member, with the extra flags `once`.
    pub(super) fn command(&self, once: &[&str]) -> Command {
        let mut command = Kind::Ours.wrapped_daemon(&self.by);
        command
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .current_dir(&self.home)
            .args(self.arguments(once));
        command
    }

    /// This member's flags, followed by the extra flags `once`.
    pub(crate) fn arguments(&self, once: &[&str]) -> Vec<OsString> {
        let own = [
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data().display()),
            format!("--listen-client-urls={}", self.client_url()),
            format!("--advertise-client-urls={}", self.client_url()),
            format!("--listen-peer-urls={}://{}", self.peer_scheme, self.addresses.peer),
            format!("--initial-advertise-peer-urls={}", self.peer_url()),
        ];
        let once = once.iter().map(ToString::to_string);
        let all = own.into_iter().chain(self.flags.clone()).chain(self.bootstrap.clone());
        all.chain(once).map(OsString::from).collect()
    }

    /// Whether the member has exited or was never started.
    pub(crate) fn has_ended(&mut self) -> bool {
        match (&self.inside, &mut self.process) {
            (Some(inside), _) => inside.has_ended(),
            (None, Some(process)) => process.has_ended(),
            (None, None) => true,
        }
    }

    /// Everything the last process printed.
    pub(crate) fn output(&self) -> Vec<String> {
        self.process.as_ref().map(Process::output).unwrap_or_default()
    }

    /// Sends a signal by its name.
    pub(crate) fn signal(&self, name: &str) {
        self.process.as_ref().unwrap().signal(name);
    }

    /// Waits until the process has ended by itself.
    pub(crate) fn wait_end(&mut self) -> ExitStatus {
        self.state = State::Down;
        self.process.as_mut().unwrap().wait_end()
    }

    /// Whether the last process printed a line with these words.
    pub(crate) fn has_logged(&self, words: &str) -> bool {
        self.process.as_ref().is_some_and(|process| process.has_logged(words))
    }

    /// Deletes the data directory of a member that is down.
    pub(crate) fn wipe(&self) {
        std::fs::remove_dir_all(self.data()).unwrap();
    }
}
