//! The servers' side: one member or several that form a cluster, where they serve, what they use.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use etcd::proto::etcdserverpb::StatusRequest;
use etcd::types::clock::Clock;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::Error;
use crate::calls::{RANGE, STATUS};
use crate::identity::Identity;
use crate::member::{Member, Starting};
use crate::process::Usage;
use crate::wire::Wire;
use crate::{floor, keys};

/// Room for the largest load on either side: real etcd stops at 2 GB otherwise.
const QUOTA: &str = "--quota-backend-bytes=17179869184";
/// Seconds without work after which memory has settled, and how long that may take.
const QUIET_SECONDS: u32 = 3;
const LONGEST_SETTLE_SECONDS: u32 = 90;
/// Less of one core than this is no work.
const QUIET_CPU: Duration = Duration::from_millis(50);

/// How long a cluster may take to agree on a leader.
const LONGEST_ELECTION: Duration = Duration::from_secs(30);

/// Which program is measured.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    /// How the tables call it.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    /// What it must be told before its flags.
    pub(crate) word: Option<&'static str>,
    /// The folder for samples of what it does.
    pub(crate) perf: Option<PathBuf>,
}

impl Program {
    /// The `etcd` in a folder, called by its version.
    ///
    /// # Errors
    /// If it cannot be run.
    pub(crate) fn rival(folder: &Path) -> Result<Self, Error> {
        let path = folder.join("etcd");
        let output = Command::new(&path).arg("--version").env_clear().output()?;
        let output = String::from_utf8(output.stdout)?;
        let name = output.lines().next().unwrap_or_default().replace(" Version:", "");
        Ok(Self { name, path, word: None, perf: None })
    }

    /// The daemon that was built with this benchmark.
    pub(crate) fn ours(perf: Option<PathBuf>) -> Self {
        Self { name: "ours".into(), path: env!("CARGO_BIN_EXE_etcd").into(), word: None, perf }
    }

    /// The server of [`floor`].
    ///
    /// # Errors
    /// If the system does not say where this program is.
    pub(crate) fn floor() -> Result<Self, Error> {
        let path = std::env::current_exe()?;
        Ok(Self { name: "the floor".into(), path, word: Some(floor::WORD), perf: None })
    }

    /// The `etcdctl` that comes with it.
    pub(crate) fn tool(&self) -> PathBuf {
        self.path.with_file_name("etcdctl")
    }
}

/// A running server of one or more members; dropping it kills them and removes their directories.
pub(crate) struct Server {
    program: Program,
    /// Removed last.
    members: Vec<Member>,
    /// The cluster, if this is a proxy.
    _cluster: Option<Box<Self>>,
    _folder: TempDir,
}

impl Server {
    /// Starts so many members on empty directories and waits until all of them say where they serve.
    ///
    /// # Errors
    /// If one does not start.
    pub(crate) fn start(
        program: &Program,
        identity: &Identity,
        members: usize,
    ) -> Result<Self, Error> {
        let folder = tempfile::tempdir()?;
        let peers = if members > 1 { free_addresses(members)? } else { vec!["127.0.0.1:0".into()] };
        let scheme = if members > 1 { identity.scheme() } else { "http" };
        let name = |number: usize| format!("m{number}");
        let url = |peer: &String| format!("{scheme}://{peer}");
        let cluster: Vec<String> = peers
            .iter()
            .enumerate()
            .map(|(number, peer)| format!("{}={}", name(number), url(peer)))
            .collect();
        let mut starting = Vec::new();
        for (number, peer) in peers.iter().enumerate() {
            let client = format!("{}://127.0.0.1:0", identity.scheme());
            let mut flags = identity.server_flags();
            if members > 1 {
                flags.extend(identity.peer_flags());
            }
            flags.extend([
                format!("--name={}", name(number)),
                "--data-dir=data".to_owned(),
                format!("--listen-client-urls={client}"),
                format!("--advertise-client-urls={client}"),
                format!("--listen-peer-urls={}", url(peer)),
                format!("--initial-advertise-peer-urls={}", url(peer)),
                format!("--initial-cluster={}", cluster.join(",")),
                QUOTA.to_owned(),
            ]);
            let home = folder.path().join(name(number));
            std::fs::create_dir(&home)?;
            starting.push(Starting::new(program, home, flags)?);
        }
        let members = starting.into_iter().map(Starting::serving).collect::<Result<_, _>>()?;
        Ok(Self { program: program.clone(), members, _cluster: None, _folder: folder })
    }

    /// Starts a proxy before a server; from then on only the proxy is asked and measured.
    ///
    /// # Errors
    /// If it does not start.
    pub(crate) fn proxy(
        program: &Program,
        identity: &Identity,
        cluster: Self,
    ) -> Result<Self, Error> {
        let folder = tempfile::tempdir()?;
        let own = free_addresses(1)?.remove(0);
        let mut flags = vec!["grpc-proxy".to_owned(), "start".to_owned()];
        flags.extend(identity.proxy_flags());
        flags.extend([
            format!("--listen-addr={own}"),
            format!("--advertise-client-url={own}"),
            format!("--endpoints={}://{}", identity.scheme(), cluster.address()?),
        ]);
        let proxy = Starting::new(program, folder.path().to_owned(), flags)?.serving()?;
        let (program, cluster) = (program.clone(), Some(Box::new(cluster)));
        Ok(Self { program, members: vec![proxy], _cluster: cluster, _folder: folder })
    }

    /// Ends a server of one member with this signal and starts it again on its data. Tells how long it
    /// took from the start of the program to the first linearizable answer.
    ///
    /// # Errors
    /// If it does not end, start or answer.
    pub(crate) async fn restart(
        &mut self,
        signal: Signal,
        identity: &Identity,
    ) -> Result<Duration, Error> {
        self.end(0, signal)?;
        let start = Clock.now();
        self.revive(0)?;
        loop {
            let answer = match self.connect(identity, 1).await {
                Ok(wires) => first_answer(&wires).await,
                Err(error) => Err(error),
            };
            match answer {
                Ok(()) => return Ok(start.elapsed()),
                Err(error) if self.member(0)?.has_ended()? => return Err(error),
                Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    }

    /// Ends a member by a signal and waits until it is gone.
    ///
    /// # Errors
    /// If there is none of this number, or it cannot be signalled.
    pub(crate) fn end(&mut self, member: usize, signal: Signal) -> Result<(), Error> {
        self.members.get_mut(member).ok_or("no such member")?.end(signal)
    }

    /// Starts a member again on its data and waits until it serves.
    ///
    /// # Errors
    /// If it does not.
    pub(crate) fn revive(&mut self, member: usize) -> Result<(), Error> {
        let place = self.members.get_mut(member).ok_or("no such member")?;
        *place = place.again(&self.program)?.serving()?;
        Ok(())
    }

    /// Where the first member serves.
    ///
    /// # Errors
    /// If there is none.
    pub(crate) fn address(&self) -> Result<&str, Error> {
        Ok(self.members.first().ok_or("no member")?.address())
    }

    fn member(&mut self, member: usize) -> Result<&mut Member, Error> {
        Ok(self.members.get_mut(member).ok_or("no such member")?)
    }

    /// The number of the member that leads, according to itself.
    ///
    /// # Errors
    /// If none says so within a while.
    pub(crate) async fn leader(&self, identity: &Identity) -> Result<usize, Error> {
        let start = Clock.now();
        while start.elapsed() < LONGEST_ELECTION {
            for (number, member) in self.members.iter().enumerate() {
                let wires = identity.connect(member.address(), 1).await?;
                let wire = wires.first().ok_or("no connection")?;
                let status = wire.ask(STATUS, &StatusRequest {}).await?;
                if status.header.is_some_and(|header| header.member_id == status.leader) {
                    return Ok(number);
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err("no member says that it leads".into())
    }

    /// Opens so many connections, spread over the members and the leader first.
    ///
    /// # Errors
    /// If nobody leads or listens.
    pub(crate) async fn connect(
        &self,
        identity: &Identity,
        many: usize,
    ) -> Result<Vec<Wire>, Error> {
        let first = if self.members.len() > 1 { self.leader(identity).await? } else { 0 };
        let mut wires = Vec::new();
        for member in self.members.iter().cycle().skip(first).take(many) {
            wires.extend(identity.connect(member.address(), 1).await?);
        }
        Ok(wires)
    }

    /// One connection to each member but this one.
    ///
    /// # Errors
    /// If one does not listen.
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

    /// What all members have used so far.
    ///
    /// # Errors
    /// If one is gone.
    pub(crate) fn usage(&self) -> Result<Usage, Error> {
        self.members.iter().map(Member::usage).sum()
    }

    /// Bytes that the directories of all members take on the disk.
    ///
    /// # Errors
    /// If one cannot be read.
    pub(crate) fn disk_bytes(&self) -> Result<u64, Error> {
        self.members.iter().map(|member| blocks_in(member.home())).sum()
    }

    /// Takes samples of all members for so long, if that is asked for, into a file named after the number
    /// of clients in flight; those of a later round replace them.
    ///
    /// # Errors
    /// If `perf` cannot be run.
    pub(crate) fn sample(&self, clients: usize, length: Duration) -> Result<Option<Child>, Error> {
        let Some(folder) = &self.program.perf else { return Ok(None) };
        std::fs::create_dir_all(folder)?;
        let members: Vec<String> =
            self.members.iter().map(|member| member.id().to_string()).collect();
        let file = folder.join(format!("{clients}.data"));
        let mut perf = Command::new("perf");
        perf.args(["record", "-q", "-F", "499", "--call-graph", "dwarf"]);
        perf.args(["-p", &members.join(","), "-o"]).arg(file);
        perf.args(["--", "sleep", &length.as_secs_f64().to_string()]);
        Ok(Some(perf.spawn()?))
    }

    /// Waits until it has nothing to do any more, or for so long that it never will.
    pub(crate) async fn settle(&self, quick: bool) -> Result<Usage, Error> {
        let idle = QUIET_CPU * self.members.len().try_into()?;
        let mut before = self.usage()?;
        let mut quiet = 0;
        for _ in 0..if quick { 1 } else { LONGEST_SETTLE_SECONDS } {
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

/// Addresses that nobody listens on; members must know them of each other before they start.
pub(crate) fn free_addresses(many: usize) -> Result<Vec<String>, Error> {
    let listeners: Vec<TcpListener> =
        (0..many).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}

fn blocks_in(folder: &Path) -> Result<u64, Error> {
    let mut bytes = 0;
    for entry in folder.read_dir()? {
        let entry = entry?;
        bytes += match entry.metadata() {
            Ok(facts) if facts.is_dir() => blocks_in(&entry.path())?,
            Ok(facts) => facts.blocks() * 512,
            // A file that was removed since.
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            Err(error) => return Err(error.into()),
        };
    }
    Ok(bytes)
}

async fn first_answer(wires: &[Wire]) -> Result<(), Error> {
    let wire = wires.first().ok_or("no connection")?;
    wire.ask(RANGE, &keys::get(0)).await?;
    Ok(())
}
