//! The server under test: a single member, a cluster or a proxy.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use etcd::proto::etcdserverpb::StatusRequest;
use rustix::fs::{Advice, fadvise};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::Error;
use crate::client::calls::{RANGE, STATUS};
use crate::client::keys;
use crate::client::wire::Wire;
use crate::identity::Identity;
use crate::member::{Member, Starting};
use crate::process::{self, Thread, Usage};
use crate::profile::Profile;
use crate::program::Program;
use crate::relay::Relay;

/// A quota above the largest load; etcd's default is 2 GB.
const QUOTA: &str = "--quota-backend-bytes=68719476736";
/// Memory counts as settled after this many idle seconds. The second constant bounds the wait.
const QUIET_SECONDS: u32 = 3;
const MAX_SETTLE_SECONDS: u32 = 90;
/// A member that uses less CPU time than this per second counts as idle.
const QUIET_CPU: Duration = Duration::from_millis(50);
/// Work that a load has left behind counts as done after this long with under a fifth of a core for
/// each member.
const IDLE_WINDOW: Duration = Duration::from_millis(250);
const MAX_IDLE_WAIT: Duration = Duration::from_secs(30);

/// How long a cluster may take to agree on a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The members of a server, and how they are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    One,
    /// One member that another can join.
    Growing,
    Three,
    /// Three members with slow disks, each behind a [`Relay`].
    Distant,
}

/// A running server of one or more members; dropping it kills them and removes their directories.
pub(crate) struct Server {
    program: Program,
    /// Declared before the temporary directory, so that the processes are killed before it is
    /// removed.
    members: Vec<Member>,
    /// The URLs under which the first members know each other.
    peer_urls: Vec<String>,
    _relays: Vec<Relay>,
    /// The cluster, if this is a proxy.
    _cluster: Option<Box<Self>>,
    dir: TempDir,
}

impl Server {
    /// Starts members on empty directories and waits until all of them serve.
    pub(crate) fn start(
        program: &Program,
        identity: &Identity,
        layout: Layout,
    ) -> Result<Self, Error> {
        let (peers, scheme) = match layout {
            Layout::One => (vec!["127.0.0.1:0".to_owned()], "http"),
            Layout::Growing => (free_addresses(1)?, identity.scheme()),
            Layout::Three | Layout::Distant => (free_addresses(3)?, identity.scheme()),
        };
        let mut relays = Vec::new();
        let mut peer_urls = Vec::new();
        for peer in &peers {
            let mut address: SocketAddr = peer.parse()?;
            if layout == Layout::Distant {
                let relay = Relay::start(address)?;
                address = relay.address;
                relays.push(relay);
            }
            peer_urls.push(format!("{scheme}://{address}"));
        }
        let mut server = Self {
            program: Program { has_slow_disk: layout == Layout::Distant, ..program.clone() },
            members: Vec::new(),
            peer_urls,
            _relays: relays,
            _cluster: None,
            dir: tempfile::tempdir()?,
        };
        let mut starting = Vec::new();
        for (number, peer) in peers.iter().enumerate() {
            let peer = format!("{scheme}://{peer}");
            starting.push(server.spawn(identity, number, "127.0.0.1:0", &peer, "new")?);
        }
        server.members = starting.into_iter().map(Starting::serving).collect::<Result<_, _>>()?;
        Ok(server)
    }

    /// Starts the member that has `number` among the peer URLs, with its client address and the
    /// peer URL on which it listens.
    fn spawn(
        &self,
        identity: &Identity,
        number: usize,
        client: &str,
        peer: &str,
        cluster_state: &str,
    ) -> Result<Starting, Error> {
        let urls = self.peer_urls.iter().enumerate();
        let cluster: Vec<String> = urls.map(|(number, url)| format!("m{number}={url}")).collect();
        let client = format!("{}://{client}", identity.scheme());
        let mut flags = identity.server_flags();
        if peer.starts_with("https") {
            flags.extend(identity.peer_flags());
        }
        flags.extend([
            format!("--name=m{number}"),
            "--data-dir=data".to_owned(),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={}", self.peer_urls[number]),
            format!("--initial-cluster={}", cluster.join(",")),
            format!("--initial-cluster-state={cluster_state}"),
            QUOTA.to_owned(),
        ]);
        let home = self.dir.path().join(format!("m{number}"));
        std::fs::create_dir(&home)?;
        if let Some(feature) = self.program.feature {
            flags.extend(feature.prepare(&home)?);
        }
        Starting::new(&self.program, home, flags)
    }

    /// Starts a member that was added to the cluster, and does not wait for it.
    pub(crate) fn grow(
        &mut self,
        identity: &Identity,
        client: &str,
        peer: &str,
    ) -> Result<(), Error> {
        let peer = format!("{}://{peer}", identity.scheme());
        self.peer_urls.push(peer.clone());
        let starting = self.spawn(identity, self.members.len(), client, &peer, "existing")?;
        self.members.push(starting.at(client));
        Ok(())
    }

    /// Kills the newest member and removes its directory.
    pub(crate) fn shrink(&mut self) -> Result<(), Error> {
        self.peer_urls.pop();
        let home = self.members.pop().ok_or("no member")?.home().to_owned();
        Ok(std::fs::remove_dir_all(home)?)
    }

    /// Starts a gRPC proxy in front of `cluster`. Requests and measurements then go to the proxy
    /// only.
    pub(crate) fn proxy(
        program: &Program,
        identity: &Identity,
        cluster: Self,
    ) -> Result<Self, Error> {
        let dir = tempfile::tempdir()?;
        let own = free_addresses(1)?.remove(0);
        let mut flags = vec!["grpc-proxy".to_owned(), "start".to_owned()];
        flags.extend(identity.proxy_flags());
        flags.extend([
            format!("--listen-addr={own}"),
            format!("--advertise-client-url={own}"),
            format!("--endpoints={}://{}", identity.scheme(), cluster.address()?),
        ]);
        let proxy = Starting::new(program, dir.path().to_owned(), flags)?.serving()?;
        let program = program.clone();
        let cluster = Some(Box::new(cluster));
        let members = vec![proxy];
        let peer_urls = Vec::new();
        Ok(Self { program, members, peer_urls, _relays: Vec::new(), _cluster: cluster, dir })
    }

    /// Stops the first member with `signal` and starts it again. Returns the time from the start of
    /// the process to the first successful linearizable read.
    pub(crate) async fn restart(
        &mut self,
        signal: Signal,
        identity: &Identity,
    ) -> Result<Duration, Error> {
        self.end(0, signal)?;
        self.start_again(identity).await
    }

    /// The part of a [restart](Self::restart) after the first member has ended.
    pub(crate) async fn start_again(&mut self, identity: &Identity) -> Result<Duration, Error> {
        let start = Instant::now();
        let starting = self.members.first().ok_or("no member")?.again(&self.program)?;
        let perf = self.program.perf.as_ref();
        let _profile = perf.map(|perf| perf.record("restart", &[starting.id()])).transpose()?;
        *self.member(0)? = starting.serving()?;
        loop {
            let response = match identity.connect(self.address()?, 1).await {
                Ok(wires) => linearizable_read(&wires).await,
                Err(error) => Err(error),
            };
            match response {
                Ok(()) => return Ok(start.elapsed()),
                Err(error) if self.member(0)?.has_ended()? => return Err(error),
                Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    }

    pub(crate) fn end(&mut self, member: usize, signal: Signal) -> Result<(), Error> {
        self.members.get_mut(member).ok_or("no such member")?.end(signal)
    }

    /// Restarts a stopped member on its data directory and waits until it serves.
    pub(crate) fn revive(&mut self, member: usize) -> Result<(), Error> {
        self.admit(member, self.begin_again(member)?)
    }

    /// Starts a stopped member on its data directory, and does not wait for it.
    pub(crate) fn begin_again(&self, member: usize) -> Result<Starting, Error> {
        self.members.get(member).ok_or("no such member")?.again(&self.program)
    }

    /// Waits until a member that was started again serves.
    pub(crate) fn admit(&mut self, member: usize, starting: Starting) -> Result<(), Error> {
        *self.member(member)? = starting.serving()?;
        Ok(())
    }

    /// Sets the program of all later starts.
    pub(crate) fn use_program(&mut self, program: &Program) {
        self.program = program.clone();
    }

    /// Restarts the members that have ended by themselves.
    pub(crate) fn revive_ended(&mut self) -> Result<(), Error> {
        for member in 0..self.members.len() {
            if self.member(member)?.has_ended()? {
                self.revive(member)?;
            }
        }
        Ok(())
    }

    pub(crate) fn is_ours(&self) -> bool {
        self.program.name == Program::OURS
    }

    /// The `etcdctl` that belongs to the members' program.
    pub(crate) fn tool(&self) -> PathBuf {
        self.program.tool()
    }

    pub(crate) fn address(&self) -> Result<&str, Error> {
        Ok(self.members.first().ok_or("no member")?.address())
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(Member::address)
    }

    /// [`Member::flag`] of the first member.
    pub(crate) fn flag(&self, start: &str) -> Option<&str> {
        self.members.first()?.flag(start)
    }

    fn member(&mut self, member: usize) -> Result<&mut Member, Error> {
        Ok(self.members.get_mut(member).ok_or("no such member")?)
    }

    /// The index of the member that reports itself as leader.
    pub(crate) async fn leader(&self, identity: &Identity) -> Result<usize, Error> {
        let start = Instant::now();
        while start.elapsed() < ELECTION_TIMEOUT {
            for (number, member) in self.members.iter().enumerate() {
                let wires = identity.connect(member.address(), 1).await?;
                let wire = wires.first().ok_or("no connection")?;
                let status = wire.call(STATUS, &StatusRequest {}).await?;
                if status.header.is_some_and(|header| header.member_id == status.leader) {
                    return Ok(number);
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err("no member says that it leads".into())
    }

    /// Opens `count` connections, round robin over the members, starting with the leader.
    pub(crate) async fn connect(
        &self,
        identity: &Identity,
        count: usize,
    ) -> Result<Vec<Wire>, Error> {
        let first = if self.members.len() > 1 { self.leader(identity).await? } else { 0 };
        let mut wires = Vec::new();
        for member in self.members.iter().cycle().skip(first).take(count) {
            wires.extend(identity.connect(member.address(), 1).await?);
        }
        Ok(wires)
    }

    /// A new connection to the leader.
    pub(crate) async fn wire(&self, identity: &Identity) -> Result<Wire, Error> {
        Ok(self.connect(identity, 1).await?.pop().ok_or("no connection")?)
    }

    /// One connection to each member but this one.
    pub(crate) async fn connect_others(
        &self,
        identity: &Identity,
        but: usize,
    ) -> Result<Vec<Wire>, Error> {
        let mut wires = Vec::new();
        for (_, member) in self.members.iter().enumerate().filter(|(number, _)| *number != but) {
            wires.extend(identity.connect(member.address(), 1).await?);
        }
        Ok(wires)
    }

    /// CPU time and memory, summed over all members.
    pub(crate) fn usage(&self) -> Result<Usage, Error> {
        self.members.iter().map(Member::usage).sum()
    }

    pub(crate) fn usages(&self) -> Result<Vec<Usage>, Error> {
        self.members.iter().map(Member::usage).collect()
    }

    pub(crate) fn threads(&self, member: usize) -> Result<BTreeMap<u32, Thread>, Error> {
        process::threads(self.members.get(member).ok_or("no such member")?.id())
    }

    /// Bytes that the directories of all members take on the disk.
    pub(crate) fn disk_bytes(&self) -> Result<u64, Error> {
        Ok(self.files()?.iter().map(|(_, facts)| facts.blocks() * 512).sum())
    }

    /// Drops the files of all members from the page cache, except the pages that are dirty.
    pub(crate) fn evict(&self) -> Result<(), Error> {
        for (path, _) in self.files()? {
            if let Some(file) = unless_deleted(File::open(path))? {
                fadvise(file, 0, None, Advice::DontNeed)?;
            }
        }
        Ok(())
    }

    /// Reads the files of all members into the page cache. Some kernels reclaim pages that were idle
    /// while the other program was loaded.
    pub(crate) fn cache_files(&self) -> Result<(), Error> {
        for (path, _) in self.files()? {
            if let Some(mut file) = unless_deleted(File::open(path))? {
                io::copy(&mut file, &mut io::sink())?;
            }
        }
        Ok(())
    }

    fn files(&self) -> Result<Vec<(PathBuf, Metadata)>, Error> {
        let mut dirs: Vec<PathBuf> = self.members.iter().map(|one| one.home().into()).collect();
        let mut files = Vec::new();
        while let Some(dir) = dirs.pop() {
            for entry in unless_deleted(dir.read_dir())?.into_iter().flatten() {
                let path = entry?.path();
                match unless_deleted(path.symlink_metadata())? {
                    Some(facts) if facts.is_dir() => dirs.push(path),
                    Some(facts) => files.push((path, facts)),
                    None => {}
                }
            }
        }
        Ok(files)
    }

    /// With `--perf`, samples all members until the result is dropped.
    pub(crate) async fn profile(&self, name: &str) -> Result<Option<Profile>, Error> {
        let Some(perf) = &self.program.perf else { return Ok(None) };
        let members: Vec<u32> = self.members.iter().map(Member::id).collect();
        Ok(Some(perf.record(name, &members)?.attached().await?))
    }

    /// Waits for flushes and merges to end, up to [`MAX_IDLE_WAIT`]. Memory takes longer to
    /// [settle](Self::settle).
    pub(crate) async fn idle(&self) -> Result<(), Error> {
        let start = Instant::now();
        let members = u32::try_from(self.members.len())?;
        let idle = IDLE_WINDOW / 5 * members;
        loop {
            let before = self.usage()?.cpu;
            tokio::time::sleep(IDLE_WINDOW).await;
            if self.usage()?.cpu - before < idle || start.elapsed() > MAX_IDLE_WAIT {
                return Ok(());
            }
        }
    }

    /// Waits until the server is idle or `MAX_SETTLE_SECONDS` have passed, and returns its
    /// usage.
    pub(crate) async fn settle(&self, quick: bool) -> Result<Usage, Error> {
        let idle = QUIET_CPU * self.members.len().try_into()?;
        let mut before = self.usage()?;
        let mut quiet = 0;
        for _ in 0..if quick { 1 } else { MAX_SETTLE_SECONDS } {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let now = self.usage()?;
            quiet = if now.cpu.saturating_sub(before.cpu) < idle { quiet + 1 } else { 0 };
            before = now;
            if quiet == QUIET_SECONDS {
                break;
            }
        }
        Ok(before)
    }
}

/// Unused local addresses. Members must know each other's peer addresses before they start.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<String>, Error> {
    let listeners: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}

/// A running server may delete a file after its directory was listed.
fn unless_deleted<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

async fn linearizable_read(wires: &[Wire]) -> Result<(), Error> {
    let wire = wires.first().ok_or("no connection")?;
    wire.call(RANGE, &keys::get(0)).await?;
    Ok(())
}
