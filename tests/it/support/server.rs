//! One server process, ours or real etcd, on ephemeral ports.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd::types::version::Level;
use tempfile::TempDir;

use crate::support::command::{TIMEOUTS, etcdctl};
use crate::support::pki::Pki;
use crate::support::process::Process;
use crate::support::wait::eventually;
use crate::support::{http, reference};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The daemon of this crate.
    Ours,
    /// Real etcd from this folder.
    Reference(PathBuf),
}

impl Kind {
    /// Ours, and real etcd if there is one. Otherwise the comparison is reported as skipped.
    pub(crate) fn available() -> Vec<Self> {
        [Self::Ours].into_iter().chain(reference::optional().map(Self::Reference)).collect()
    }

    /// The path of `etcd`, `etcdctl` or `etcdutl`. `ETCD_SUBJECT_DIR` replaces this crate's
    /// programs; pointing it at real etcd validates the tests themselves.
    pub(crate) fn program(&self, name: &str) -> PathBuf {
        let stand_in = std::env::var_os("ETCD_SUBJECT_DIR").map(PathBuf::from);
        match (self, name) {
            (Self::Ours, name) if stand_in.is_some() => stand_in.unwrap_or_default().join(name),
            (Self::Ours, "etcd") => PathBuf::from(env!("CARGO_BIN_EXE_etcd")),
            (Self::Ours, "etcdctl") => PathBuf::from(env!("CARGO_BIN_EXE_etcdctl")),
            (Self::Ours, "etcdutl") => PathBuf::from(env!("CARGO_BIN_EXE_etcdutl")),
            (Self::Ours, other) => panic!("no program {other}"),
            (Self::Reference(folder), name) => folder.join(name),
        }
    }

    /// A program with an empty environment.
    pub(crate) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.program(name));
        command.env_clear();
        command
    }

    /// `etcd` as the last argument of the command `wrapper`, if there is one. Its only variable is
    /// `PATH`.
    pub(crate) fn wrapped_daemon(&self, wrapper: &[impl AsRef<OsStr>]) -> Command {
        let daemon = self.program("etcd");
        let mut words = wrapper.iter().map(AsRef::as_ref).chain([daemon.as_os_str()]);
        let mut command = Command::new(words.next().unwrap());
        command.args(words).env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command
    }

    /// `etcdctl` with no flag but the endpoints, and so with its short default timeouts.
    pub(crate) fn bare_etcdctl(&self, endpoints: &str) -> Command {
        let mut command = self.command("etcdctl");
        command.arg(format!("--endpoints={endpoints}"));
        command
    }

    /// `etcdctl` for one endpoint, with [`TIMEOUTS`].
    pub(crate) fn etcdctl(&self, endpoint: &str) -> Command {
        let mut command = self.bare_etcdctl(endpoint);
        command.args(TIMEOUTS);
        command
    }

    /// The command for a daemon with its data in `home`, on ephemeral ports. `scheme` is that of
    /// its client URL, and `peer` its advertised peer URL.
    pub(crate) fn daemon(&self, home: &Path, scheme: &str, peer: &str) -> Command {
        let mut command = self.command("etcd");
        command.current_dir(home).args([
            "--data-dir=data",
            &format!("--listen-client-urls={scheme}://127.0.0.1:0"),
            &format!("--advertise-client-urls={scheme}://127.0.0.1:0"),
            "--listen-peer-urls=http://127.0.0.1:0",
            &format!("--initial-advertise-peer-urls={peer}"),
            &format!("--initial-cluster=default={peer}"),
        ]);
        // Ours runs at the level of the real etcd that it may be compared with. A later flag overrides this.
        let is_real =
            reference::configured().is_some_and(|dir| self.program("etcd").starts_with(dir));
        if *self == Self::Ours && !is_real && reference::level() != Level::default() {
            command.arg(format!("--emulated-version={}", reference::level()));
        }
        command
    }
}

/// The advertised peer URL of a single-member cluster.
pub(crate) const ALONE: &str = "http://127.0.0.1:0";

/// The flags with which a tool makes a data directory that [`Kind::daemon`] can serve.
pub(crate) fn alone_flags() -> [String; 2] {
    [format!("--initial-cluster=default={ALONE}"), format!("--initial-advertise-peer-urls={ALONE}")]
}

/// A running server with its own directory.
pub(crate) struct Server {
    home: TempDir,
    scheme: &'static str,
    command: Command,
    address: String,
    pub(crate) process: Process,
}

impl Server {
    /// Starts a plaintext server and waits until it serves and knows its versions.
    pub(crate) fn start(kind: &Kind) -> Self {
        let server = Self::start_with(kind, "http", &[]);
        // Ours sets its versions before it serves.
        if *kind == Kind::Ours { server } else { server.with_versions() }
    }

    /// Starts a server with extra flags; the scheme says whether clients speak TLS to it.
    pub(crate) fn start_with(kind: &Kind, scheme: &'static str, extra: &[&str]) -> Self {
        Self::start_in(kind, scheme, extra, &[])
    }

    /// Starts a server that presents `server.crt` and requires client certificates.
    pub(crate) fn start_tls(kind: &Kind, pki: &Pki, extra: &[&str]) -> Self {
        let flags = pki.server_flags();
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        Self::start_with(kind, "https", &[&flags, extra].concat())
    }

    /// Starts a server with extra flags and environment variables.
    pub(crate) fn start_in(
        kind: &Kind,
        scheme: &'static str,
        extra: &[&str],
        environment: &[(&str, &str)],
    ) -> Self {
        let home = tempfile::tempdir().unwrap();
        let mut command = kind.daemon(home.path(), scheme, ALONE);
        command.envs(environment.iter().copied()).arg("--logger=zap").args(extra);
        Self::launch(home, scheme, command)
    }

    /// Starts a subcommand of `etcd` that takes the server's flags.
    pub(crate) fn start_command(words: &[&str], scheme: &'static str, extra: &[&str]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let mut command = Kind::Ours.command("etcd");
        command.current_dir(home.path()).args(words).args([
            "--data-dir=data",
            &format!("--listen-client-urls={scheme}://127.0.0.1:0"),
            &format!("--advertise-client-urls={scheme}://127.0.0.1:0"),
        ]);
        command.args(extra);
        Self::launch(home, scheme, command)
    }

    /// Starts a plaintext server on the existing data directory `home/data`.
    pub(crate) fn start_on(kind: &Kind, home: TempDir, extra: &[&str]) -> Self {
        let mut command = kind.daemon(home.path(), "http", ALONE);
        command.arg("--logger=zap").args(extra);
        Self::launch(home, "http", command)
    }

    pub(crate) fn launch(home: TempDir, scheme: &'static str, mut command: Command) -> Self {
        let (process, address) = launch(&mut command);
        Self { home, scheme, command, address, process }
    }

    /// Waits until a plaintext server's cluster and storage versions are those of its release. etcd
    /// sets them up to some seconds after it is ready. Until then the storage version of 3.7 is
    /// first `unknown` and then 3.5.0; etcd 3.5 reports none.
    pub(crate) fn with_versions(self) -> Self {
        eventually("the cluster and storage versions", || {
            let body = http::request(&self.address, "GET", "/version").body;
            let versions: serde_json::Value = serde_json::from_str(&body).ok()?;
            let (minor, _patch) = versions["etcdserver"].as_str()?.rsplit_once('.')?;
            let expected = format!("{minor}.0");
            let cluster = versions["etcdcluster"].as_str()?;
            let storage = versions["storage"].as_str().unwrap_or(cluster);
            (cluster == expected && storage == expected).then_some(())
        });
        self
    }

    /// The value of a plaintext server's first metric series with this prefix.
    pub(crate) fn metric(&self, prefix: &str) -> f64 {
        let text = http::request(&self.address, "GET", "/metrics").body;
        let line = text.lines().find(|line| line.starts_with(prefix));
        let value = line.and_then(|line| line.rsplit_once(' ')?.1.parse().ok());
        value.unwrap_or_else(|| panic!("no {prefix} in\n{text}"))
    }

    /// Kills the server if it still runs, and starts it on the same data.
    pub(crate) fn restart(&mut self) {
        self.process.kill();
        (self.process, self.address) = launch(&mut self.command);
    }

    /// `host:port` clients connect to.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// URL clients connect to.
    pub(crate) fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    /// The server's working directory; its data directory is `data` inside it.
    pub(crate) fn home(&self) -> &Path {
        self.home.path()
    }

    /// [`etcdctl`] for this server, in the server's working directory.
    pub(crate) fn etcdctl(&self, line: &str) -> Command {
        let mut command = etcdctl(&self.url(), line);
        command.current_dir(self.home());
        command
    }

    /// Waits until the server has logged that it rejected a connection for this reason.
    pub(crate) fn wait_rejection(&mut self, reason: &str) {
        self.process.wait_line(reason, |line| {
            (line.contains("rejected connection") && line.contains(reason)).then_some(())
        });
    }
}

fn launch(command: &mut Command) -> (Process, String) {
    let mut process = Process::start(command);
    let address = process.wait_line("the client address", client_address);
    (process, address)
}

/// The address for gRPC clients, if this line of a server's log announces it.
pub(crate) fn client_address(line: &str) -> Option<String> {
    let value: serde_json::Value = serde_json::from_str(line).ok()?;
    let serving = value["msg"].as_str()?.starts_with("serving client traffic");
    let serving = serving && value["traffic"] != "http";
    serving.then(|| value["address"].as_str().map(str::to_owned)).flatten()
}
