//! Workloads: members of a reference are stopped, and a program is started with the same flags on
//! their directories. For the reference that is a restart, for ours a conversion.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fastrand::Rng;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Error;
use crate::client::calls::PUT;
use crate::client::keys;
use crate::client::wire::{Target, Wire};
use crate::figures::{Figure, Outcome, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::program::Program;
use crate::server::Server;

const VALUE_BYTES: usize = 4_000;
/// After this long the writer tries the next member.
const PUT_TIMEOUT: Duration = Duration::from_millis(250);
const PUT_INTERVAL: Duration = Duration::from_millis(5);
/// Puts that must be acknowledged before the next member is stopped.
const PUTS_BETWEEN: u64 = 20;
/// What a member of ours logs while the others run the Go etcd.
const WAITING: &str = "waiting for a majority";

pub(crate) async fn run(
    megabytes: usize,
    program: &Program,
    server: &mut Server,
    identity: &Identity,
    options: &Options,
) -> Result<Outcome, Error> {
    let count = fill(megabytes, server, identity).await?;
    server.use_program(program);
    if server.addresses().count() == 1 {
        return Ok(one(count, server, identity).await?.into());
    }
    Ok(three(count, server, identity, options).await?.into())
}

/// The time until a sole member serves again, and its peak memory until then.
async fn one(count: u64, server: &mut Server, identity: &Identity) -> Result<Sample, Error> {
    server.end(0, Signal::TERM)?;
    let took = server.start_again(identity).await?;
    let peak = server.usage()?.peak;
    check(count, server, identity).await?;
    Ok(Sample::from([(Figure::Duration, took.as_secs_f64()), (Figure::Peak, peak as f64 / 1e6)]))
}

/// The longest gap between two acknowledged puts while three members are exchanged in turn.
async fn three(
    count: u64,
    server: &mut Server,
    identity: &Identity,
    options: &Options,
) -> Result<Sample, Error> {
    let targets = server.connect(identity, 3).await?.into_iter().map(|wire| wire.target).collect();
    let writer =
        Arc::new(Writer { targets, next: count.into(), is_stopped: AtomicBool::new(false) });
    let mut writing = JoinSet::from_iter([Arc::clone(&writer).run()]);
    let mut starting = Vec::new();
    for member in 0..3 {
        writer.advance(options.timeout).await?;
        server.end(member, Signal::TERM)?;
        let started = server.begin_again(member)?;
        if member == 0 && server.is_ours() {
            starting.push((member, started.logged(WAITING)?));
            continue;
        }
        starting.push((member, started));
        for (member, started) in starting.drain(..) {
            server.admit(member, started)?;
        }
    }
    writer.advance(options.timeout).await?;
    writer.is_stopped.store(true, Ordering::Relaxed);
    let gap = writing.join_next().await.ok_or("no writer")??;
    check(writer.next.load(Ordering::Relaxed), server, identity).await?;
    Ok(Sample::from([(Figure::Gap, gap.as_secs_f64() * 1e3)]))
}

/// Returns the number of keys.
async fn fill(megabytes: usize, server: &Server, identity: &Identity) -> Result<u64, Error> {
    let count = (megabytes * 1_000_000 / VALUE_BYTES) as u64;
    let put = |number, rng: &mut Rng| keys::put_of(VALUE_BYTES, number, rng);
    keys::fill_with(&server.connect(identity, 1).await?, count, put).await?;
    server.idle().await?;
    Ok(count)
}

/// Fails unless every member has all of the keys `0..count`.
async fn check(count: u64, server: &Server, identity: &Identity) -> Result<(), Error> {
    for wire in server.connect(identity, server.addresses().count()).await? {
        let found = keys::count(&wire, count, 0).await?;
        if found != count {
            return Err(format!("a member has {found} of {count} acknowledged keys").into());
        }
    }
    Ok(())
}

/// A client that puts one new key after the other, each until it is acknowledged.
struct Writer {
    targets: Vec<Target>,
    /// The number of the first key that is not acknowledged.
    next: AtomicU64,
    is_stopped: AtomicBool,
}

impl Writer {
    /// Returns the longest gap between two acknowledgements.
    async fn run(self: Arc<Self>) -> Duration {
        let mut last = Instant::now();
        let mut longest = Duration::ZERO;
        for target in self.targets.iter().cycle() {
            if let Ok(Ok(wire)) = timeout(PUT_TIMEOUT, target.clone().connect()).await {
                while self.put(&wire).await {
                    longest = longest.max(last.elapsed());
                    last = Instant::now();
                    if self.is_stopped.load(Ordering::Relaxed) {
                        return longest;
                    }
                    sleep(PUT_INTERVAL).await;
                }
            }
            sleep(PUT_INTERVAL).await;
        }
        longest
    }

    async fn put(&self, wire: &Wire) -> bool {
        let number = self.next.load(Ordering::Relaxed);
        let put = keys::put(number, &mut Rng::with_seed(number));
        let is_acknowledged = matches!(timeout(PUT_TIMEOUT, wire.call(PUT, &put)).await, Ok(Ok(_)));
        self.next.fetch_add(is_acknowledged.into(), Ordering::Relaxed);
        is_acknowledged
    }

    async fn advance(&self, limit: Duration) -> Result<(), Error> {
        let wanted = self.next.load(Ordering::Relaxed) + PUTS_BETWEEN;
        let start = Instant::now();
        while self.next.load(Ordering::Relaxed) < wanted {
            if start.elapsed() > limit {
                return Err(format!("the writes did not go on within {limit:?}").into());
            }
            sleep(PUT_INTERVAL).await;
        }
        Ok(())
    }
}
