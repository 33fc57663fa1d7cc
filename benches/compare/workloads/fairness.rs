//! Workload: the latency of a modest client, alone and beside one connection that floods.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use etcd::proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, WatchCreateRequest};
use fastrand::Rng;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use crate::Error;
use crate::client::calls::{COUNT, GRANT, KEEP_ALIVE, PUT, RANGE};
use crate::client::keys;
use crate::client::measure::percentile;
use crate::client::unary::Unary;
use crate::client::watching::Watching;
use crate::client::wire::{Target, Wire};
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Scale;
use crate::report::machine::sync_time;
use crate::server::Server;
use crate::workloads::aging::Contents;

/// The modest client's pause after each put or get.
const PAUSE: Duration = Duration::from_millis(2);
/// Its lease has the shortest TTL that etcd grants, and is renewed as by etcd's client.
const TTL: i64 = 2;
const RENEWAL_INTERVAL: Duration = Duration::from_millis(TTL.unsigned_abs() * 1_000 / 3);
/// Its key, which no flood touches.
const MODEST_KEY: u64 = 1 << 40;

/// The keys that the floods write and list.
const KEYS: u64 = 10_000;
/// The watchers on each stream of a flood, and the past events that each of them gets.
const WATCHERS: usize = 100;
const PAST_EVENTS: u64 = 200;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Flood {
    Puts,
    /// Ranges of all keys. An operation is a range.
    Ranges,
    /// New streams whose watchers catch up and then get one live event. An operation is an event.
    Watches,
}

/// Measures the modest client and the flood, first each alone and then together.
pub(crate) async fn run(
    flood: Flood,
    in_flight: usize,
    server: &mut Server,
    identity: &Identity,
    scale: &Scale,
) -> Result<Sample, Error> {
    Contents::small_values(KEYS).age(server, identity).await?;
    let wire = server.wire(identity).await?;
    let sync = sync_time()?.as_secs_f64() * 1e6;
    let quiet = modest(&wire.target, scale).await?;
    let done = Arc::new(AtomicU64::new(0));
    let mut flooding = flood.start(in_flight, &wire, &done).await?;
    let count = || (done.load(Ordering::Relaxed), Instant::now());
    let rate = |(before, began): (u64, Instant)| {
        (done.load(Ordering::Relaxed) - before) as f64 / began.elapsed().as_secs_f64()
    };
    // The watchers' past is written first.
    while done.load(Ordering::Relaxed) == 0 {
        check(&mut flooding)?;
        sleep(PAUSE).await;
    }
    sleep(scale.warm_up).await;
    let began = count();
    sleep(scale.length / 2).await;
    let alone = rate(began);
    let began = count();
    let loaded = modest(&wire.target, scale).await?;
    let beside = rate(began);
    check(&mut flooding)?;
    Ok(Sample::from([
        (Figure::QuietPutP99, quiet.put),
        (Figure::LoadedPutP99, loaded.put),
        (Figure::PutOverBound, loaded.put / (2.0 * quiet.put + sync)),
        (Figure::QuietGetP99, quiet.get),
        (Figure::LoadedGetP99, loaded.get),
        (Figure::GetOverBound, loaded.get / (2.0 * quiet.get + sync)),
        (Figure::Sync, sync),
        (Figure::LeasesLost, f64::from(loaded.leases_lost)),
        (Figure::FloodAlone, alone),
        (Figure::FloodBeside, beside),
    ]))
}

/// How a sender of a flood ends.
type Failure = Result<Infallible, Error>;

fn check(senders: &mut JoinSet<Failure>) -> Result<(), Error> {
    let Some(ended) = senders.try_join_next() else { return Ok(()) };
    let Err(error) = ended?;
    Err(format!("the flood has ended: {error}").into())
}

impl Flood {
    /// Starts `in_flight` senders on one connection, which count their operations in `done`.
    async fn start(
        self,
        in_flight: usize,
        wire: &Wire,
        done: &Arc<AtomicU64>,
    ) -> Result<JoinSet<Failure>, Error> {
        let unary = Unary::beside(std::slice::from_ref(wire)).await?;
        let unary = unary.first().ok_or("no connection")?;
        let mut senders = JoinSet::new();
        for number in 0..in_flight as u64 {
            let done = Arc::clone(done);
            match self {
                Self::Puts => senders.spawn(put(unary.clone(), number, done)),
                Self::Ranges => senders.spawn(list(wire.clone(), done)),
                Self::Watches => senders.spawn(watch(wire.clone(), number, done)),
            };
        }
        Ok(senders)
    }
}

async fn put(unary: Unary, seed: u64, done: Arc<AtomicU64>) -> Failure {
    let mut rng = Rng::with_seed(seed);
    loop {
        unary.call(PUT, &keys::put(rng.u64(..KEYS), &mut rng)).await?;
        done.fetch_add(1, Ordering::Relaxed);
    }
}

async fn list(wire: Wire, done: Arc<AtomicU64>) -> Failure {
    loop {
        let count = wire.call(COUNT, &keys::between(0, KEYS)).await?.count;
        if count != KEYS {
            return Err(format!("a range has {count} of {KEYS} keys").into());
        }
        done.fetch_add(1, Ordering::Relaxed);
    }
}

async fn watch(wire: Wire, key: u64, done: Arc<AtomicU64>) -> Failure {
    let mut rng = Rng::with_seed(key);
    let mut past = VecDeque::new();
    for _ in 0..PAST_EVENTS {
        past.push_back(write(&wire, key, &mut rng).await?);
    }
    while let Some(start_revision) = past.pop_front() {
        let create =
            WatchCreateRequest { key: keys::key(key), start_revision, ..Default::default() };
        let mut watching = Watching::request(&wire, vec![create; WATCHERS]).await?;
        receive(&mut watching, PAST_EVENTS * WATCHERS as u64, &done).await?;
        past.push_back(write(&wire, key, &mut rng).await?);
        receive(&mut watching, WATCHERS as u64, &done).await?;
    }
    Err("no past events".into())
}

/// Puts a key and returns the revision.
async fn write(wire: &Wire, key: u64, rng: &mut Rng) -> Result<i64, Error> {
    let response = wire.call(PUT, &keys::put(key, rng)).await?;
    Ok(response.header.ok_or("a response without a header")?.revision)
}

async fn receive(watching: &mut Watching, mut left: u64, done: &AtomicU64) -> Result<(), Error> {
    while left > 0 {
        let events = watching.next().await?.len() as u64;
        left = left.checked_sub(events).ok_or("more events than changes")?;
        done.fetch_add(events, Ordering::Relaxed);
    }
    Ok(())
}

/// What the modest client has seen: the p99 of its puts and gets in microseconds.
struct Seen {
    put: f64,
    get: f64,
    leases_lost: u32,
}

/// Runs the modest client with a thread and a runtime of its own, so that it never waits for the
/// flood's senders.
async fn modest(target: &Target, scale: &Scale) -> Result<Seen, Error> {
    let target = target.clone();
    let warm_up = scale.warm_up;
    let length = scale.length;
    let client = async move {
        let wire = target.connect().await?;
        let mut leases_lost = 0;
        let requests = async {
            put_and_get(&wire, warm_up).await?;
            put_and_get(&wire, length).await
        };
        let [put, get] = tokio::select! {
            latencies = requests => latencies?,
            Err(error) = keep_lease(&wire, &mut leases_lost) => return Err(error),
        };
        Ok::<Seen, Error>(Seen { put, get, leases_lost })
    };
    spawn_blocking(move || -> Result<Seen, Error> {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(client)
    })
    .await?
}

/// Puts a key and reads it back, for `length`. Returns the p99 of both.
async fn put_and_get(wire: &Wire, length: Duration) -> Result<[f64; 2], Error> {
    let mut rng = Rng::with_seed(0);
    let end = Instant::now() + length;
    let micros = |began: Instant| u32::try_from(began.elapsed().as_micros()).unwrap_or(u32::MAX);
    let mut puts = Vec::new();
    let mut gets = Vec::new();
    while Instant::now() < end {
        let put = keys::put(MODEST_KEY, &mut rng);
        let began = Instant::now();
        wire.call(PUT, &put).await?;
        puts.push(micros(began));
        sleep(PAUSE).await;
        let began = Instant::now();
        let found = wire.call(RANGE, &keys::get(MODEST_KEY)).await?;
        gets.push(micros(began));
        if found.kvs.first().is_none_or(|kv| kv.value != put.value) {
            return Err("a get does not have the value that was put".into());
        }
        sleep(PAUSE).await;
    }
    Ok([puts, gets].map(|mut latencies| {
        latencies.sort_unstable();
        percentile(&latencies, 0.99)
    }))
}

/// Keeps a lease alive. It counts as `lost` if the server has ended it, or, as for etcd's client, if
/// a renewal is not confirmed within the TTL.
async fn keep_lease(wire: &Wire, lost: &mut u32) -> Failure {
    loop {
        let id = wire.call(GRANT, &LeaseGrantRequest { ttl: TTL, id: 0 }).await?.id;
        let mut stream = wire.open(KEEP_ALIVE).await?;
        loop {
            stream.send(&LeaseKeepAliveRequest { id })?;
            let Ok(response) = timeout(2 * RENEWAL_INTERVAL, stream.next()).await else { break };
            if response?.ttl <= 0 {
                break;
            }
            sleep(RENEWAL_INTERVAL).await;
        }
        *lost += 1;
    }
}
