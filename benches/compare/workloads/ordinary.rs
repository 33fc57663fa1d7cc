//! Workload: the life of a small Kubernetes' store, and the idle time after it.

use std::time::{Duration, Instant};

use etcd::proto::etcdserverpb::{
    CompactionRequest, LeaseGrantRequest, PutRequest, WatchCreateRequest,
};
use etcd::proto::mvccpb::event::EventType;
use fastrand::Rng;

use crate::Error;
use crate::client::calls::{COMPACT, GRANT, PUT, RANGE};
use crate::client::keys;
use crate::client::watching::Watching;
use crate::client::wire::Wire;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;
use crate::workloads::Sink;
use crate::workloads::step::within;

pub(crate) const LOAD: &str = "ordinary load";
pub(crate) const IDLE: &str = "idle afterwards";

const PUTS_PER_SECOND: u64 = 100;
const VALUE_BYTES: usize = 2_000;
/// The keys that every other put overwrites. The rest make new keys, on leases.
const OVERWRITTEN: u64 = 2_500;
const PUTS_PER_CLIENT: u64 = 2 * PUTS_PER_SECOND;
const MEMBERS: usize = 3;

/// The first period fills the history, and is not measured.
pub(crate) async fn run(
    server: &Server,
    identity: &Identity,
    options: &Options,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    let scale = &options.scale;
    let wires = server.connect(identity, MEMBERS).await?;
    keys::fill_with(&wires, OVERWRITTEN, |number, rng| keys::put_of(VALUE_BYTES, number, rng))
        .await?;
    let wanted = WatchCreateRequest {
        key: keys::PREFIX.into(),
        range_end: keys::END.into(),
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let mut watcher = Watching::open(&wires[1], vec![wanted]).await?;
    let mut life = Life {
        wires,
        period: scale.period,
        start: Instant::now(),
        rng: Rng::with_seed(0),
        puts: 0,
        revision: 1,
    };
    let puts = life.puts_per_period() * (scale.periods + 1);
    let limit = scale.period * u32::try_from(scale.periods + 1)? + options.timeout;
    let watched = within(limit, follow(&mut watcher, puts));
    let (sample, ()) = tokio::try_join!(life.measure(server, scale.periods), watched)?;
    sink(LOAD.to_owned(), 0, sample.into());
    sink(IDLE.to_owned(), 0, idle(server, scale.period / 4).await?.into());
    Ok(())
}

/// Reads the events of `puts` puts, and the expiry of all that have a lease.
async fn follow(watcher: &mut Watching, puts: u64) -> Result<(), Error> {
    let mut left = puts + puts / 2;
    while left > 0 {
        for event in watcher.next().await? {
            let is_new =
                event.r#type() == EventType::Put && event.kv.is_some_and(|kv| kv.version == 1);
            if is_new == event.prev_kv.is_some() {
                return Err("an event has the wrong previous value".into());
            }
            left = left.checked_sub(1).ok_or("there are more events than changes")?;
        }
    }
    Ok(())
}

struct Life {
    /// One to each member. The puts take them in turn, as those of etcd's Go client do.
    wires: Vec<Wire>,
    /// The time between two compactions. A lease lasts for half of it.
    period: Duration,
    start: Instant,
    rng: Rng,
    puts: u64,
    revision: i64,
}

impl Life {
    fn puts_per_period(&self) -> u64 {
        self.period.as_secs() * PUTS_PER_SECOND
    }

    async fn measure(&mut self, server: &Server, periods: u64) -> Result<Sample, Error> {
        self.live_period(server).await?;
        let _profile = server.profile("life").await?;
        let before = server.usage()?;
        let mut resident = 0.0;
        for _ in 0..periods {
            resident = self.live_period(server).await?;
        }
        let after = server.usage()?;
        let rate = self.puts as f64 / self.start.elapsed().as_secs_f64();
        let puts = (self.puts_per_period() * periods) as f64;
        Ok(Sample::from([
            (Figure::Rate, rate),
            (Figure::Cpu, (after.cpu - before.cpu).as_secs_f64() * 1e6 / puts),
            (Figure::ResidentMean, resident),
        ]))
    }

    /// Writes for one period, and then compacts what came before it, as kube-apiserver does. Returns
    /// the mean of [`resident`].
    async fn live_period(&mut self, server: &Server) -> Result<f64, Error> {
        let compaction = CompactionRequest { revision: self.revision, physical: false };
        let seconds = self.period.as_secs();
        let grant = LeaseGrantRequest { ttl: i64::try_from(seconds / 2)?, id: 0 };
        let mut sum = 0.0;
        for _ in 0..seconds {
            let lease = self.wires[0].call(GRANT, &grant).await?.id;
            for _ in 0..PUTS_PER_SECOND {
                self.put(lease).await?;
            }
            sum += resident(server)?;
        }
        self.wires[0].call(COMPACT, &compaction).await?;
        Ok(sum / seconds as f64)
    }

    async fn put(&mut self, lease: i64) -> Result<(), Error> {
        self.puts += 1;
        let due = self.start + Duration::from_millis(1_000 * self.puts / PUTS_PER_SECOND);
        tokio::time::sleep_until(due.into()).await;
        let (number, lease) = if self.puts.is_multiple_of(2) {
            (self.rng.u64(..OVERWRITTEN), 0)
        } else {
            (OVERWRITTEN + self.puts, lease)
        };
        let put = PutRequest { lease, ..keys::put_of(VALUE_BYTES, number, &mut self.rng) };
        let wire = &self.wires[self.puts as usize % MEMBERS];
        self.revision = wire.call(PUT, &put).await?.header.ok_or("a put has no header")?.revision;
        if self.puts.is_multiple_of(PUTS_PER_CLIENT) {
            wire.target.clone().connect().await?.call(RANGE, &keys::get(number)).await?;
        }
        Ok(())
    }
}

/// Lets the members rest for `length`, and then measures them for as long.
async fn idle(server: &Server, length: Duration) -> Result<Sample, Error> {
    tokio::time::sleep(length).await;
    let _profile = server.profile("idle").await?;
    let threads = || (0..MEMBERS).map(|member| server.threads(member));
    let before: Vec<_> = threads().collect::<Result<_, _>>()?;
    let start = Instant::now();
    tokio::time::sleep(length).await;
    let seconds = start.elapsed().as_secs_f64();
    // The time of a process has too few digits for this.
    let mut cpu = Duration::ZERO;
    let mut wakeups = 0;
    for (before, after) in before.iter().zip(threads()) {
        for (id, thread) in after? {
            let known = before.get(&id);
            cpu += thread.cpu - known.map_or(Duration::ZERO, |known| known.cpu);
            wakeups += thread.runs - known.map_or(0, |known| known.runs);
        }
    }
    Ok(Sample::from([
        (Figure::IdleCpu, cpu.as_secs_f64() * 1e3 / seconds),
        (Figure::Wakeups, wakeups as f64 / seconds / MEMBERS as f64),
        (Figure::Resident, resident(server)?),
    ]))
}

/// Megabytes of the largest member.
fn resident(server: &Server) -> Result<f64, Error> {
    let largest = server.usages()?.iter().map(|usage| usage.resident).max();
    Ok(largest.unwrap_or_default() as f64 / 1e6)
}
