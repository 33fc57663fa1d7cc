//! An in-memory network. Like TCP, connections deliver in order after a delay, and hold data back
//! while a link is cut.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, Sleep};

use super::world::World;
use etcd_base::types::url::Url;
use etcd_net::transport::Connection;

/// Maximum bytes in flight in one direction of a connection.
const WINDOW: usize = 256 << 10;

/// The current latency and packet loss of the network.
#[derive(Clone, Copy)]
pub(super) struct Conditions {
    /// Minimum and maximum one-way delay, in milliseconds.
    pub(super) delay: (usize, usize),
    /// Packets per thousand that are lost, and arrive after a retransmission delay.
    pub(super) loss: usize,
}

impl Conditions {
    pub(super) const FAIR: Self = Self { delay: (0, 3), loss: 0 };
}

/// The state of the machine at a simulated address.
enum Host {
    /// The member accepts connections; the number tells its runs apart across restarts.
    Up(u32, mpsc::UnboundedSender<Connection>),
    /// The simulated machine is up but its member is not, so connections are refused.
    Down,
    /// The simulated machine does not respond to connection attempts at all.
    Gone,
}

/// The simulated network between all members.
pub(super) struct Network {
    world: Arc<World>,
    state: Mutex<State>,
    changed: Notify,
}

/// The direction in which a connection is made. Its data flows both ways.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Dial {
    from: usize,
    to: usize,
}

struct State {
    hosts: BTreeMap<usize, Host>,
    cut: BTreeSet<(usize, usize)>,
    /// Pairs of members of which the first cannot dial the second.
    dial_blocks: BTreeSet<Dial>,
    conditions: Conditions,
    pipes: Vec<Weak<Mutex<Pipe>>>,
}

/// One direction of a simulated connection.
struct Pipe {
    from: usize,
    to: usize,
    /// The member that dialled this connection, and the one that accepted it.
    made: Dial,
    /// Data with its arrival time; an empty packet is the end of the stream.
    packets: VecDeque<(Instant, Bytes)>,
    waiting: usize,
    newest: Instant,
    /// The connection was reset, which both ends see as an error.
    broken: bool,
    /// The machine at one end of this simulated connection lost power, so nothing is delivered.
    silent: bool,
    /// The receiver has dropped its end of the simulated connection.
    unread: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }
}

/// Dials other simulated members on behalf of one run of a member.
#[derive(Clone)]
pub(crate) struct SimulatedDialer {
    pub(super) network: Arc<Network>,
    pub(super) from: usize,
    pub(super) life: u32,
}

pub(super) fn address(member: usize) -> String {
    format!("http://member:{}", member + 1)
}

impl SimulatedDialer {
    pub(crate) async fn dial(&self, url: &Url, limit: Duration) -> Result<Connection, String> {
        let port = url.authority.rsplit(':').next().and_then(|port| port.parse::<usize>().ok());
        let to = port.ok_or("no port")? - 1;
        let dialed = tokio::time::timeout(limit, self.connect(to)).await;
        dialed.unwrap_or_else(|_| Err(format!("member {to} does not respond")))
    }

    async fn connect(&self, to: usize) -> Result<Connection, String> {
        let network = &self.network;
        loop {
            let changed = network.changed.notified();
            let delay = network.delay() + network.delay();
            if network.can_call(self.from, to) {
                tokio::time::sleep(delay).await;
                if !network.lives(self.from, self.life) {
                    return Err("this member has crashed".to_owned());
                }
                match network.acceptor(to) {
                    Some(Some(acceptor)) => {
                        let (here, there) = network.pair(self.from, to);
                        acceptor.send(there).map_err(|_| "nobody takes connections".to_owned())?;
                        return Ok(here);
                    }
                    Some(None) => return Err("connection refused".to_owned()),
                    None => {}
                }
            }
            changed.await;
        }
    }
}

impl Network {
    pub(super) fn new(world: &Arc<World>) -> Self {
        let state = State {
            hosts: BTreeMap::new(),
            cut: BTreeSet::new(),
            dial_blocks: BTreeSet::new(),
            conditions: Conditions::FAIR,
            pipes: Vec::new(),
        };
        Self { world: Arc::clone(world), state: Mutex::new(state), changed: Notify::new() }
    }

    /// Starts accepting connections for a member, and returns them.
    pub(super) fn listen(&self, member: usize, life: u32) -> mpsc::UnboundedReceiver<Connection> {
        let (acceptor, come) = mpsc::unbounded_channel();
        self.state.lock().hosts.insert(member, Host::Up(life, acceptor));
        self.changed.notify_waiters();
        come
    }

    /// Breaks a crashed member's connections: silently if its machine died too, else with a reset.
    pub(super) fn sever(&self, member: usize, with_machine: bool) {
        let mut state = self.state.lock();
        let host = if with_machine { Host::Gone } else { Host::Down };
        state.hosts.insert(member, host);
        for pipe in state.pipes.iter().filter_map(Weak::upgrade) {
            let mut pipe = pipe.lock();
            if pipe.from == member || pipe.to == member {
                pipe.silent |= with_machine;
                pipe.broken |= !with_machine;
                pipe.wake();
            }
        }
        drop(state);
        self.changed.notify_waiters();
    }

    /// Resets a running member's connections; the data in them is lost.
    pub(super) fn reset(&self, member: usize) {
        for pipe in self.state.lock().pipes.iter().filter_map(Weak::upgrade) {
            let mut pipe = pipe.lock();
            if pipe.from == member || pipe.to == member {
                pipe.broken = true;
                pipe.wake();
            }
        }
    }

    /// Stops all traffic from one member to another.
    pub(super) fn cut(&self, from: usize, to: usize) {
        self.state.lock().cut.insert((from, to));
    }

    /// Stops traffic on connections that `from` dials to `to`; those that `to` dials still work.
    pub(super) fn block_dialing(&self, from: usize, to: usize) {
        self.state.lock().dial_blocks.insert(Dial { from, to });
    }

    /// Restores all links, and delivers the data that was held back.
    pub(super) fn heal(&self) {
        let mut state = self.state.lock();
        state.cut.clear();
        state.dial_blocks.clear();
        state.conditions = Conditions::FAIR;
        state.pipes.retain(|pipe| pipe.strong_count() > 0);
        let pipes: Vec<_> = state.pipes.iter().filter_map(Weak::upgrade).collect();
        drop(state);
        for pipe in pipes {
            let comes = Instant::now() + self.delay();
            let mut pipe = pipe.lock();
            pipe.packets.iter_mut().for_each(|(at, _)| *at = comes.max(*at));
            pipe.newest = comes.max(pipe.newest);
            pipe.wake();
        }
        self.changed.notify_waiters();
    }

    pub(super) fn set_conditions(&self, conditions: Conditions) {
        self.state.lock().conditions = conditions;
    }

    /// A member's listener: `Some(None)` if connections are refused, `None` if the machine is down.
    fn acceptor(&self, member: usize) -> Option<Option<mpsc::UnboundedSender<Connection>>> {
        match self.state.lock().hosts.get(&member) {
            Some(Host::Up(_, acceptor)) => Some(Some(acceptor.clone())),
            Some(Host::Down) | None => Some(None),
            Some(Host::Gone) => None,
        }
    }

    fn lives(&self, member: usize, life: u32) -> bool {
        matches!(self.state.lock().hosts.get(&member), Some(Host::Up(now, _)) if *now == life)
    }

    /// Whether a request of `from` would get to `to`, and the response back.
    pub(super) fn can_call(&self, from: usize, to: usize) -> bool {
        let made = Dial { from, to };
        self.is_open(from, to, made) && self.is_open(to, from, made)
    }

    /// Whether neither the way from `from` to `to` is cut nor the dial direction `made` is blocked.
    fn is_open(&self, from: usize, to: usize, made: Dial) -> bool {
        let state = self.state.lock();
        !state.cut.contains(&(from, to)) && !state.dial_blocks.contains(&made)
    }

    fn delay(&self) -> Duration {
        let conditions = self.state.lock().conditions;
        let again = if self.world.chance(conditions.loss) { self.world.below(200) } else { 0 };
        self.world.millis(conditions.delay.0 + again, conditions.delay.1 + again)
    }

    fn pair(self: &Arc<Self>, from: usize, to: usize) -> (Connection, Connection) {
        let made = Dial { from, to };
        let pipe = |from, to| {
            let pipe = Pipe {
                from,
                to,
                made,
                packets: VecDeque::new(),
                waiting: 0,
                newest: Instant::now(),
                broken: false,
                silent: false,
                unread: false,
                reader: None,
                writer: None,
            };
            Arc::new(Mutex::new(pipe))
        };
        let there = pipe(from, to);
        let back = pipe(to, from);
        self.state.lock().pipes.extend([Arc::downgrade(&there), Arc::downgrade(&back)]);
        let end = |incoming: &Arc<Mutex<Pipe>>, outgoing: &Arc<Mutex<Pipe>>| End {
            network: Arc::clone(self),
            incoming: Arc::clone(incoming),
            outgoing: Arc::clone(outgoing),
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
        };
        (Box::new(end(&back, &there)), Box::new(end(&there, &back)))
    }
}

struct End {
    network: Arc<Network>,
    incoming: Arc<Mutex<Pipe>>,
    outgoing: Arc<Mutex<Pipe>>,
    timer: Pin<Box<Sleep>>,
}

impl End {
    fn send(&self, bytes: Bytes) {
        let delay = self.network.delay();
        let mut pipe = self.outgoing.lock();
        if pipe.silent {
            return;
        }
        pipe.newest = pipe.newest.max(Instant::now() + delay);
        pipe.waiting += bytes.len();
        let arrives = pipe.newest;
        pipe.packets.push_back((arrives, bytes));
        pipe.reader.take().into_iter().for_each(Waker::wake);
    }
}

impl AsyncRead for End {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let mut pipe = this.incoming.lock();
        if pipe.broken {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        pipe.reader = Some(context.waker().clone());
        if pipe.silent || !this.network.is_open(pipe.from, pipe.to, pipe.made) {
            return Poll::Pending;
        }
        let Some((arrives, _)) = pipe.packets.front() else { return Poll::Pending };
        if *arrives > Instant::now() {
            this.timer.as_mut().reset(*arrives);
            ready!(this.timer.as_mut().poll(context));
        }
        let from = pipe.from;
        let to = pipe.to;
        let Some((_, bytes)) = pipe.packets.front_mut() else { return Poll::Pending };
        let taken = bytes.split_to(bytes.len().min(buffer.remaining()));
        buffer.put_slice(&taken);
        // Keep the empty end-of-stream packet, so that every later read sees the end too.
        if !bytes.has_remaining() && !taken.is_empty() {
            pipe.packets.pop_front();
        }
        pipe.waiting -= taken.len();
        pipe.writer.take().into_iter().for_each(Waker::wake);
        let len = taken.len();
        let hash = crc32c::crc32c(&taken);
        this.network.world.note(format_args!("{to} hears {from} {len} {hash:x}"));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for End {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        {
            let mut pipe = self.outgoing.lock();
            if pipe.broken || pipe.unread {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            if pipe.waiting >= WINDOW {
                pipe.writer = Some(context.waker().clone());
                return Poll::Pending;
            }
        }
        if !bytes.is_empty() {
            self.send(Bytes::copy_from_slice(bytes));
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(Bytes::new());
        Poll::Ready(Ok(()))
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.send(Bytes::new());
        let mut pipe = self.incoming.lock();
        pipe.unread = true;
        pipe.wake();
    }
}
