//! A shaped network between members: each peer URL leads to a proxy that identifies the caller and
//! can cut, delay or throttle its traffic.
//!
//! Data held back by a cut arrives after healing, like TCP retransmissions; connection attempts
//! made meanwhile are closed then. Packet loss appears as a retransmission delay, which is all that
//! a program above TCP sees.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::owner::{self, Caller};
use crate::support::random::RngExt;
use crate::support::relay;

const CHUNK: usize = 64 << 10;
/// Chunk size on a throttled link, so that connections share it fairly.
const SLOW_CHUNK: usize = 16 << 10;
/// Maximum chunks in flight in one direction of a connection.
const IN_FLIGHT: usize = 64;
/// Linux's first retransmission timeout; each further one doubles.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// Attempts to identify the caller of a connection, whose process may have just been started.
const LOOKUP_ATTEMPTS: usize = 40;
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The properties of the network path from one member to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Path {
    /// Whether all data is held back.
    pub(crate) cut: bool,
    /// The minimum one-way delay.
    pub(crate) delay: Duration,
    /// The maximum random delay that is added.
    pub(crate) jitter: Duration,
    /// How many of a thousand packets are lost.
    pub(crate) loss: u64,
    /// Bytes per second for all connections together.
    pub(crate) bandwidth: Option<u32>,
}

type Processes = Arc<Mutex<BTreeMap<usize, u32>>>;
/// For each throttled path, the time until which earlier data occupies it.
type Busy = Arc<Mutex<BTreeMap<(usize, usize), Instant>>>;

/// The direction in which a connection is made. Its data flows both ways.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Dial {
    from: usize,
    to: usize,
}

#[derive(Clone, Debug, Default)]
struct Rules {
    all: Path,
    special: BTreeMap<(usize, usize), Path>,
    /// Pairs of members of which the first cannot dial the second.
    walls: BTreeSet<Dial>,
    /// Members whose connections are reset and refused.
    refused: BTreeSet<usize>,
}

impl Rules {
    fn path(&self, from: usize, to: usize) -> Path {
        self.special.get(&(from, to)).copied().unwrap_or(self.all)
    }

    /// Whether data flows from `from` to `to` on a connection that was dialled in direction `made`.
    fn open(&self, from: usize, to: usize, made: Dial) -> bool {
        !self.path(from, to).cut && !self.walls.contains(&made)
    }
}

/// The peer proxies of a test cluster and their rules.
pub(crate) struct Network {
    rules: watch::Sender<Rules>,
    broken: watch::Sender<()>,
    processes: Processes,
    busy: Busy,
    healthy: Path,
    proxies: JoinSet<()>,
}

impl Network {
    pub(super) fn new(healthy: Path) -> Self {
        Self {
            rules: watch::Sender::new(Rules { all: healthy, ..Rules::default() }),
            broken: watch::Sender::new(()),
            processes: Arc::default(),
            busy: Arc::default(),
            healthy,
            proxies: JoinSet::new(),
        }
    }

    /// Proxies the connections that arrive at `listener` to a member that listens at `target`.
    pub(super) fn attach(&mut self, member: usize, listener: TcpListener, target: SocketAddr) {
        listener.set_nonblocking(true).unwrap();
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let rules = self.rules.subscribe();
        let busy = Arc::clone(&self.busy);
        let link = Link { to: member, target, rules, busy };
        self.proxies.spawn(link.listen(listener, self.broken.clone(), Arc::clone(&self.processes)));
    }

    /// Records the process ID of a member, by which its connections are identified.
    pub(crate) fn runs_as(&self, member: usize, pid: u32) {
        self.processes.lock().unwrap().insert(member, pid);
    }

    /// Holds back all data from `from` to `to`; the other direction stays open.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.set(from, to, |path| path.cut = true);
    }

    /// Opens both directions between two members.
    pub(crate) fn join(&self, one: usize, other: usize) {
        self.set(one, other, |path| path.cut = false);
        self.set(other, one, |path| path.cut = false);
    }

    /// Drops traffic on connections that `from` dials to `to`, like a firewall; `to` can still dial
    /// `from`.
    pub(crate) fn wall(&self, from: usize, to: usize) {
        self.rules.send_modify(|rules| {
            rules.walls.insert(Dial { from, to });
        });
    }

    /// Sets the one-way delay from `from` to `to`.
    pub(crate) fn delay(&self, from: usize, to: usize, delay: Duration) {
        self.set(from, to, |path| path.delay = delay);
    }

    /// Limits all traffic from `from` to `to` to `bandwidth` bytes per second.
    pub(crate) fn limit(&self, from: usize, to: usize, bandwidth: u32) {
        self.set(from, to, |path| path.bandwidth = Some(bandwidth));
    }

    /// Resets a member's peer connections and refuses new ones for `duration`, as when its sidecar
    /// proxy restarts. Its own attempts are accepted and reset, since only then is the caller
    /// known.
    pub(crate) async fn reset(&self, member: usize, duration: Duration) {
        self.refuse(member);
        tokio::time::sleep(duration).await;
        self.admit(member);
    }

    /// Like [`Self::reset`], until [`Self::admit`].
    pub(crate) fn refuse(&self, member: usize) {
        self.rules.send_modify(|rules| {
            rules.refused.insert(member);
        });
    }

    /// Accepts a member's peer connections again.
    pub(crate) fn admit(&self, member: usize) {
        self.rules.send_modify(|rules| {
            rules.refused.remove(&member);
        });
    }

    /// Partitions the members of `side` from those of `other`, in both directions.
    pub(crate) fn part(&self, side: &[usize], other: &[usize]) {
        for (a, b) in side.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
            self.cut(a, b);
            self.cut(b, a);
        }
    }

    /// Closes all open connections; new ones are accepted.
    pub(crate) fn break_connections(&self) {
        self.broken.send_replace(());
    }

    /// Gives every path these properties.
    pub(crate) fn shape(&self, path: Path) {
        self.rules.send_modify(|rules| *rules = Rules { all: path, ..Rules::default() });
    }

    /// Restores every path to the plan's: open, and with the production profile's delay if it has
    /// one.
    pub(crate) fn heal(&self) {
        self.shape(self.healthy);
    }

    fn set(&self, from: usize, to: usize, change: impl FnOnce(&mut Path)) {
        self.rules.send_modify(|rules| {
            let all = rules.all;
            change(rules.special.entry((from, to)).or_insert(all));
        });
    }
}

/// The proxy in front of one member.
#[derive(Clone)]
struct Link {
    to: usize,
    target: SocketAddr,
    rules: watch::Receiver<Rules>,
    busy: Busy,
}

impl Link {
    async fn listen(
        mut self,
        mut listener: tokio::net::TcpListener,
        broken: watch::Sender<()>,
        processes: Processes,
    ) {
        let address = listener.local_addr().unwrap();
        let to = self.to;
        let mut connections = JoinSet::new();
        loop {
            let hook = |stream| {
                let serving = self.clone().serve(stream, Arc::clone(&processes));
                let mut broken = broken.subscribe();
                async move {
                    tokio::select! {
                        () = serving => {}
                        _ = broken.changed() => {}
                    }
                }
            };
            tokio::select! {
                () = relay::accept(listener, &mut connections, hook) => {}
                () = refusal(self.rules.clone(), [to, to]) => {}
            }
            if self.rules.wait_for(|rules| !rules.refused.contains(&to)).await.is_err() {
                return;
            }
            // Another test may hold the port for a moment, while it searches for a free one.
            listener = loop {
                match tokio::net::TcpListener::bind(address).await {
                    Ok(listener) => break listener,
                    Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
                }
            };
        }
    }

    async fn serve(mut self, mut stream: TcpStream, processes: Processes) {
        let Some(from) = caller(&stream, &processes).await else { return };
        let made = Dial { from, to: self.to };
        if [from, self.to].iter().any(|member| self.rules.borrow().refused.contains(member)) {
            return reset_on_close(&stream);
        }
        let both =
            |rules: &Rules| rules.open(from, self.to, made) && rules.open(self.to, from, made);
        if !both(&self.rules.borrow()) {
            // A handshake needs both directions. Hold the connection until they are open, then
            // close it.
            let _ended = self.rules.wait_for(both).await;
            return;
        }
        let Ok(mut target) = TcpStream::connect(self.target).await else { return };
        let _ = (stream.set_nodelay(true), target.set_nodelay(true));
        let seed = u64::from(stream.peer_addr().map_or(0, |address| address.port()));
        let (near_reader, near_writer) = stream.split();
        let (far_reader, far_writer) = target.split();
        let onwards = Way { from, to: self.to, made, rules: self.rules.clone(), busy: self.busy };
        let back = Way { from: self.to, to: from, ..onwards.clone() };
        let carried = futures::future::try_join(
            onwards.carry(near_reader, far_writer, Rng::with_seed(seed)),
            back.carry(far_reader, near_writer, Rng::with_seed(!seed)),
        );
        tokio::select! {
            _ended = carried => return,
            () = refusal(self.rules, [from, self.to]) => {}
        }
        reset_on_close(&stream);
        reset_on_close(&target);
    }
}

/// Returns when the connections of one of these members are to be reset.
async fn refusal(mut rules: watch::Receiver<Rules>, members: [usize; 2]) {
    let is_refused = |rules: &Rules| members.iter().any(|member| rules.refused.contains(member));
    let _ended = rules.wait_for(is_refused).await;
}

fn reset_on_close(stream: &TcpStream) {
    let _closed_already = rustix::net::sockopt::set_socket_linger(stream, Some(Duration::ZERO));
}

/// The member whose process made this connection.
async fn caller(stream: &TcpStream, processes: &Mutex<BTreeMap<usize, u32>>) -> Option<usize> {
    let near = stream.local_addr().ok()?;
    let far = stream.peer_addr().ok()?;
    for _ in 0..LOOKUP_ATTEMPTS {
        let known = processes.lock().unwrap().clone();
        match owner::of_connection(near, far, &known) {
            Caller::Member(member) => return Some(member),
            Caller::Gone => return None,
            Caller::Stranger => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
    None
}

/// One direction of one connection.
#[derive(Clone)]
struct Way {
    from: usize,
    to: usize,
    /// The member that dialled this connection, and the one that accepted it.
    made: Dial,
    rules: watch::Receiver<Rules>,
    busy: Busy,
}

impl Way {
    /// Waits until a throttled path is free, and returns when the last of `length` bytes will have
    /// left.
    async fn transmit(&self, length: usize) -> Instant {
        let now = Instant::now();
        let Some(bandwidth) = self.path().bandwidth else { return now };
        let duration = Duration::from_secs(length as u64) / bandwidth;
        let start = {
            let mut busy = self.busy.lock().unwrap();
            let until = busy.entry((self.from, self.to)).or_insert(now);
            let start = now.max(*until);
            *until = start + duration;
            start
        };
        // Timers have steps of a millisecond, which would limit a fast link to one chunk in each.
        if start > now + Duration::from_millis(2) {
            tokio::time::sleep_until(start).await;
        }
        start + duration
    }

    fn path(&self) -> Path {
        self.rules.borrow().path(self.from, self.to)
    }

    async fn carry(
        self,
        reader: ReadHalf<'_>,
        writer: WriteHalf<'_>,
        random: Rng,
    ) -> std::io::Result<()> {
        let (sender, receiver) = mpsc::channel(IN_FLIGHT);
        let reading = self.clone().take(reader, sender, random.clone());
        let writing = self.deliver(writer, receiver, random);
        tokio::try_join!(reading, writing).map(drop)
    }

    async fn take(
        self,
        mut reader: ReadHalf<'_>,
        sender: mpsc::Sender<(Instant, Vec<u8>)>,
        mut random: Rng,
    ) -> std::io::Result<()> {
        let mut buffer = vec![0; CHUNK];
        loop {
            let max = if self.path().bandwidth.is_some() { SLOW_CHUNK } else { CHUNK };
            let length = reader.read(&mut buffer[..max]).await?;
            let chunk = buffer[..length].to_vec();
            let sent = self.transmit(length).await;
            let path = self.path();
            let jitter = u64::try_from(path.jitter.as_micros()).unwrap();
            let late = path.delay + Duration::from_micros(random.u64(..jitter + 1));
            let ended = sender.send((sent + late, chunk)).await.is_err() || length == 0;
            if ended {
                return Ok(());
            }
        }
    }

    async fn deliver(
        mut self,
        mut writer: WriteHalf<'_>,
        mut receiver: mpsc::Receiver<(Instant, Vec<u8>)>,
        mut random: Rng,
    ) -> std::io::Result<()> {
        while let Some((due, chunk)) = receiver.recv().await {
            tokio::time::sleep_until(due).await;
            let mut again = RETRANSMISSION;
            while random.chance(self.path().loss) {
                tokio::time::sleep(again).await;
                again *= 2;
            }
            let from = self.from;
            let to = self.to;
            let made = self.made;
            let open = self.rules.wait_for(|rules| rules.open(from, to, made)).await.is_ok();
            if !open || chunk.is_empty() {
                break;
            }
            writer.write_all(&chunk).await?;
        }
        writer.shutdown().await
    }
}
