//! The network between members: every member's peer URL leads to a proxy here, which knows who
//! connects and can hold back, delay or lose what one member sends to another.
//!
//! What is held back arrives later, as retransmissions do when a real network heals; whoever tried
//! to connect meanwhile is turned away then. A lost packet is one that takes the time of its
//! retransmission: a program above TCP sees no other loss.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::owner::{self, Caller};
use crate::support::random::Random;

const CHUNK: usize = 64 << 10;
/// On a slow link, connections take turns after so many bytes.
const SLOW_CHUNK: usize = 16 << 10;
/// Chunks under way in one direction of a connection.
const IN_FLIGHT: usize = 64;
/// The first retransmission of Linux; each further one takes twice as long.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// A process that was started a moment ago may not be known yet.
const LOOKS: usize = 40;
const BETWEEN_LOOKS: Duration = Duration::from_millis(5);

/// What becomes of bytes on their way from one member to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Path {
    /// Nothing arrives.
    pub(crate) cut: bool,
    /// Everything takes at least so long.
    pub(crate) delay: Duration,
    /// And up to so much longer.
    pub(crate) jitter: Duration,
    /// How many of a thousand packets are lost.
    pub(crate) loss: u64,
    /// Bytes per second for all connections together.
    pub(crate) bandwidth: Option<u32>,
}

type Processes = Arc<Mutex<BTreeMap<usize, u32>>>;
/// Until when each path with a bandwidth is taken by what was sent before.
type Busy = Arc<Mutex<BTreeMap<(usize, usize), Instant>>>;

#[derive(Clone, Debug, Default)]
struct Rules {
    all: Path,
    special: BTreeMap<(usize, usize), Path>,
    /// Who may not connect to whom.
    walls: BTreeSet<(usize, usize)>,
    /// Members whose connections are reset and refused.
    refused: BTreeSet<usize>,
}

impl Rules {
    fn path(&self, from: usize, to: usize) -> Path {
        self.special.get(&(from, to)).copied().unwrap_or(self.all)
    }

    /// Whether anything gets from one member to another on a connection that was `made` by one of them to the other.
    fn open(&self, from: usize, to: usize, made: (usize, usize)) -> bool {
        !self.path(from, to).cut && !self.walls.contains(&made)
    }
}

/// The proxies of a cluster and what they do.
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

    /// Leads connections that arrive at `listener` on to a member that listens at `target`.
    pub(super) fn attach(&mut self, member: usize, listener: TcpListener, target: SocketAddr) {
        listener.set_nonblocking(true).unwrap();
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let (rules, busy) = (self.rules.subscribe(), Arc::clone(&self.busy));
        let link = Link { to: member, target, rules, busy };
        self.proxies.spawn(link.listen(listener, self.broken.clone(), Arc::clone(&self.processes)));
    }

    /// Tells which process a member is now.
    pub(super) fn runs_as(&self, member: usize, pid: u32) {
        self.processes.lock().unwrap().insert(member, pid);
    }

    /// Nothing that `from` sends arrives at `to`; the other way stays open.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.set(from, to, |path| path.cut = true);
    }

    /// Opens both ways between two members.
    pub(crate) fn join(&self, one: usize, other: usize) {
        self.set(one, other, |path| path.cut = false);
        self.set(other, one, |path| path.cut = false);
    }

    /// A firewall drops what `from` sends to the peer port of `to`, on connections there are and to make new ones; `to`
    /// can connect to `from`.
    pub(crate) fn wall(&self, from: usize, to: usize) {
        self.rules.send_modify(|rules| {
            rules.walls.insert((from, to));
        });
    }

    /// What `from` sends takes so long to arrive at `to`.
    pub(crate) fn delay(&self, from: usize, to: usize, delay: Duration) {
        self.set(from, to, |path| path.delay = delay);
    }

    /// What `from` sends to `to`, on all connections together, flows at so many bytes per second.
    pub(crate) fn limit(&self, from: usize, to: usize, bandwidth: u32) {
        self.set(from, to, |path| path.bandwidth = Some(bandwidth));
    }

    /// Resets the peer connections from and to a member and refuses new ones for so long, as when its sidecar
    /// proxy restarts. Its own attempts are reset at once, since only an accepted connection shows who made it.
    pub(crate) async fn reset(&self, member: usize, duration: Duration) {
        self.rules.send_modify(|rules| {
            rules.refused.insert(member);
        });
        tokio::time::sleep(duration).await;
        self.rules.send_modify(|rules| {
            rules.refused.remove(&member);
        });
    }

    /// Cuts between every member of one side and every one of the other, both ways.
    pub(crate) fn part(&self, side: &[usize], other: &[usize]) {
        for (a, b) in side.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
            self.cut(a, b);
            self.cut(b, a);
        }
    }

    /// Breaks every connection there is; new ones are let through.
    pub(crate) fn break_connections(&self) {
        self.broken.send_replace(());
    }

    /// Makes every path such.
    pub(crate) fn shape(&self, path: Path) {
        self.rules.send_modify(|rules| *rules = Rules { all: path, ..Rules::default() });
    }

    /// Makes every path what the plan says: open, and in the production profile with its delay.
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

/// The way to one member.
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
        let (address, to) = (listener.local_addr().unwrap(), self.to);
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => Some(accepted),
                Some(_ended) = connections.join_next() => continue,
                () = refusal(self.rules.clone(), [to, to]) => None,
            };
            let Some(accepted) = accepted else {
                drop(listener);
                if self.rules.wait_for(|rules| !rules.refused.contains(&to)).await.is_err() {
                    return;
                }
                // Another test may hold the port for a moment, while it searches for a free one.
                listener = loop {
                    match tokio::net::TcpListener::bind(address).await {
                        Ok(listener) => break listener,
                        Err(_) => tokio::time::sleep(BETWEEN_LOOKS).await,
                    }
                };
                continue;
            };
            let Ok((stream, _)) = accepted else { continue };
            let (link, mut broken) = (self.clone(), broken.subscribe());
            let processes = Arc::clone(&processes);
            connections.spawn(async move {
                tokio::select! {
                    () = link.serve(stream, processes) => {}
                    _ = broken.changed() => {}
                }
            });
        }
    }

    async fn serve(mut self, mut stream: TcpStream, processes: Processes) {
        let Some(from) = caller(&stream, &processes).await else { return };
        let made = (from, self.to);
        if [from, self.to].iter().any(|member| self.rules.borrow().refused.contains(member)) {
            return reset_on_close(&stream);
        }
        let both =
            |rules: &Rules| rules.open(from, self.to, made) && rules.open(self.to, from, made);
        if !both(&self.rules.borrow()) {
            // A connection needs both ways. Whoever waited for one is let go when it could be had.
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
            onwards.carry(near_reader, far_writer, Random::new(seed)),
            back.carry(far_reader, near_writer, Random::new(!seed)),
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

/// Who is at the other end.
async fn caller(stream: &TcpStream, processes: &Mutex<BTreeMap<usize, u32>>) -> Option<usize> {
    let (near, far) = (stream.local_addr().ok()?, stream.peer_addr().ok()?);
    for _ in 0..LOOKS {
        let known = processes.lock().unwrap().clone();
        match owner::of_connection(near, far, &known) {
            Caller::Member(member) => return Some(member),
            Caller::Gone => return None,
            Caller::Stranger => tokio::time::sleep(BETWEEN_LOOKS).await,
        }
    }
    None
}

/// One direction of one connection.
#[derive(Clone)]
struct Way {
    from: usize,
    to: usize,
    /// Who connected to whom.
    made: (usize, usize),
    rules: watch::Receiver<Rules>,
    busy: Busy,
}

impl Way {
    /// Waits until the path is free for so many bytes, and returns when the last of them has left.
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
        random: Random,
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
        mut random: Random,
    ) -> std::io::Result<()> {
        let mut buffer = vec![0; CHUNK];
        loop {
            let max = if self.path().bandwidth.is_some() { SLOW_CHUNK } else { CHUNK };
            let length = reader.read(&mut buffer[..max]).await?;
            let chunk = buffer[..length].to_vec();
            let sent = self.transmit(length).await;
            let path = self.path();
            let jitter = u64::try_from(path.jitter.as_micros()).unwrap();
            let late = path.delay + Duration::from_micros(random.below(jitter + 1));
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
        mut random: Random,
    ) -> std::io::Result<()> {
        while let Some((due, chunk)) = receiver.recv().await {
            tokio::time::sleep_until(due).await;
            let mut again = RETRANSMISSION;
            while random.chance(self.path().loss) {
                tokio::time::sleep(again).await;
                again *= 2;
            }
            let (from, to, made) = (self.from, self.to, self.made);
            let open = self.rules.wait_for(|rules| rules.open(from, to, made)).await.is_ok();
            if !open || chunk.is_empty() {
                break;
            }
            writer.write_all(&chunk).await?;
        }
        writer.shutdown().await
    }
}
