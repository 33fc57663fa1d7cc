//! The configuration of a test cluster.

use std::time::Duration;

use super::Path;
use crate::support::shim;

/// The default election timeout in milliseconds: 500, or `ETCD_FAULT_ELECTION` on a busy machine.
fn election() -> u32 {
    let configured = std::env::var("ETCD_FAULT_ELECTION").ok();
    configured.map_or(500, |text| text.parse().unwrap())
}

/// The size, TLS setup, network, timers and flags of a test cluster.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(super) size: usize,
    pub(super) tls: bool,
    pub(super) peer_tls: bool,
    pub(super) proxied: bool,
    /// The network path between members while no fault is injected.
    pub(super) path: Path,
    pub(super) production: bool,
    pub(super) inside: bool,
    pub(super) heartbeat: u32,
    pub(super) election: u32,
    pub(super) token: String,
    pub(super) flags: Vec<String>,
    pub(super) environment: Vec<(String, String)>,
}

impl Plan {
    /// A cluster of `size` members without TLS, with short timers so that elections are quick.
    pub(crate) fn of(size: usize) -> Self {
        Self {
            size,
            tls: false,
            peer_tls: false,
            proxied: false,
            path: Path::default(),
            production: false,
            inside: false,
            heartbeat: election() / 10,
            election: election(),
            token: "test-cluster".to_owned(),
            flags: Vec::new(),
            environment: Vec::new(),
        }
    }

    /// Three members as they are deployed: mutual TLS from `etcd cert`, authentication, default timers, 2 to 50 ms
    /// each way between members, and syncs of 3 ms. The file `rules` in a member's folder adds faults to its disk.
    pub(crate) fn production() -> Self {
        let delay = Duration::from_millis(2);
        let jitter = Duration::from_millis(48);
        let path = Path { delay, jitter, ..Path::default() };
        Self { production: true, path, ..Self::of(3) }
            .with_mutual_tls()
            .on_a_network()
            .paced(100, 1_000)
            // The default cost takes a debug build longer than a client's deadline.
            .flags(&["--bcrypt-cost=4"])
            .variable("LD_PRELOAD", shim::library().to_str().unwrap())
            .variable("SHIM_ROOT", "{home}/data")
            .variable("SHIM_RULES", "{home}/rules")
            .variable("SHIM_SYNC_MS", "3")
    }

    /// Sets the number of members.
    pub(crate) fn members(self, size: usize) -> Self {
        Self { size, ..self }
    }

    /// Enables mutual TLS for clients and between members.
    pub(crate) fn with_mutual_tls(self) -> Self {
        Self { tls: true, peer_tls: true, ..self }
    }

    /// TLS between members only, with whatever certificates the flags say.
    pub(crate) fn encrypted_among_members(self) -> Self {
        Self { peer_tls: true, ..self }
    }

    /// Embeds the members in the test process. Killing or pausing one then stops it gracefully, and
    /// resuming restarts it on its data.
    pub(crate) fn inside(self) -> Self {
        Self { inside: true, ..self }
    }

    /// Members reach each other through a network that can be cut and slowed down.
    pub(crate) fn on_a_network(self) -> Self {
        Self { proxied: true, ..self }
    }

    /// Sets the heartbeat interval and the election timeout, in milliseconds.
    pub(crate) fn paced(self, heartbeat: u32, election: u32) -> Self {
        Self { heartbeat, election, ..self }
    }

    /// Sets an election timeout that a busy machine does not reach, for tests that count on one
    /// leader.
    pub(crate) fn steady(self) -> Self {
        Self { election: self.election.max(1_500), ..self }
    }

    /// Sets `--initial-cluster-token`, from which the cluster's IDs are derived.
    pub(crate) fn token(self, token: &str) -> Self {
        Self { token: token.to_owned(), ..self }
    }

    /// Adds flags for every start of every member.
    pub(crate) fn flags(mut self, flags: &[&str]) -> Self {
        self.flags.extend(flags.iter().map(ToString::to_string));
        self
    }

    /// Adds an environment variable for every member; `{home}` in the value stands for its
    /// directory.
    pub(crate) fn variable(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }
}
