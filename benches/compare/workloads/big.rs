//! Workload on a large store: load rate, memory, read latency, restart time, and how long a
//! snapshot, a compaction and a defragmentation stall writes.

use std::time::{Duration, Instant};

use etcd::proto::etcdserverpb::{CompactionRequest, DefragmentRequest};
use rustix::process::Signal;

use crate::Error;
use crate::client::calls::{COMPACT, DEFRAGMENT};
use crate::client::keys;
use crate::client::unary::Unary;
use crate::client::wire::Wire;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;
use crate::workloads::aging::Contents;
use crate::workloads::requests::{self, Operation};
use crate::workloads::snapshot;
use crate::workloads::stall;

const CONNECTIONS: usize = 2;
const RANGES_IN_FLIGHT: usize = 4;
const GETS_IN_FLIGHT: usize = 100;

/// Report rows as (name, requests in flight, sample). Rows that do not measure requests have 0 in
/// flight.
pub(crate) type Rows = Vec<(String, usize, Sample)>;

/// Loads `keys` keys, then measures every operation that a large store may slow down.
pub(crate) async fn run(
    keys: u64,
    server: &mut Server,
    identity: &Identity,
    options: &Options,
) -> Result<Rows, Error> {
    let mut facts = Sample::new();
    let mut wires = server.connect(identity, CONNECTIONS).await?;
    load(keys, &wires, server, options.quick, &mut facts).await?;
    let scale = &options.scale;
    Contents::small_values(keys).overwrite_and_compact(&wires).await?;
    server.idle().await?;

    facts.insert(Figure::Restart, millis(server.restart(Signal::TERM, identity).await?));
    let unary = Unary::beside(&server.connect(identity, CONNECTIONS).await?).await?;
    let again = server.settle(options.quick).await?;
    facts.insert(Figure::ResidentAgain, again.resident as f64 / 1e6);
    let cold =
        requests::run_on(Operation::Range, RANGES_IN_FLIGHT, &unary, keys, server, scale).await?;
    let far = requests::run_on(Operation::Get, GETS_IN_FLIGHT, &unary, keys, server, scale).await?;
    let count = requests::run_on(Operation::Count, 1, &unary, keys, server, scale).await?;
    let hot =
        requests::run_on(Operation::Range, RANGES_IN_FLIGHT, &unary, keys, server, scale).await?;
    facts.insert(Figure::RestartKilled, millis(server.restart(Signal::KILL, identity).await?));
    let saved = snapshot::run(server, identity, options).await?;

    wires = server.connect(identity, CONNECTIONS).await?;
    maintenance(keys, &wires, scale.length, &mut facts).await?;
    let name = |what: &str| format!("{what} {}", grouped(keys));
    Ok(vec![
        (name("count of"), 1, count),
        (name("range of 1,000 in"), RANGES_IN_FLIGHT, hot),
        (name("range of 1,000 after a restart in"), RANGES_IN_FLIGHT, cold),
        (name("get after a restart in"), GETS_IN_FLIGHT, far),
        (format!("{} keys", grouped(keys)), 0, facts),
        (format!("snapshot of {} keys", grouped(keys)), 0, saved),
    ])
}

/// Loads `keys` keys and measures only the load rate and memory.
pub(crate) async fn fill(
    keys: u64,
    server: &Server,
    identity: &Identity,
    quick: bool,
) -> Result<Sample, Error> {
    let mut facts = Sample::new();
    let wires = server.connect(identity, CONNECTIONS).await?;
    load(keys, &wires, server, quick, &mut facts).await?;
    Ok(facts)
}

/// Writes every key once, and records the load rate and the server's memory.
async fn load(
    keys: u64,
    wires: &[Wire],
    server: &Server,
    quick: bool,
    facts: &mut Sample,
) -> Result<(), Error> {
    let before = server.usage()?;
    let start = Instant::now();
    Contents::small_values(keys).scatter(wires).await?;
    let rate = keys as f64 / start.elapsed().as_secs_f64();
    let cpu = (server.usage()?.cpu - before.cpu).as_secs_f64();
    let settled = server.settle(quick).await?;
    facts.extend([
        (Figure::LoadRate, rate),
        (Figure::LoadCpu, cpu * 1e6 / keys as f64),
        (Figure::Resident, settled.resident as f64 / 1e6),
        (Figure::Anonymous, settled.anonymous as f64 / 1e6),
        (Figure::Peak, settled.peak as f64 / 1e6),
    ]);
    Ok(())
}

/// Overwrites every key, compacts and defragments, while other clients keep writing.
async fn maintenance(
    keys: u64,
    wires: &[Wire],
    quiet: Duration,
    facts: &mut Sample,
) -> Result<(), Error> {
    let wire = wires.first().ok_or("no connection")?;
    // Compacting at this revision drops the first version of every key.
    let revision = keys::fill(wires, keys).await?;
    let nothing = async {
        tokio::time::sleep(quiet).await;
        Ok(())
    };
    facts.insert(Figure::QuietGap, millis(stall::during(wires, nothing).await?.gap));
    let compaction = stall::during(wires, async {
        let request = CompactionRequest { revision, physical: true };
        wire.call(COMPACT, &request).await?;
        Ok(())
    });
    let compaction = compaction.await?;
    let defrag = stall::during(wires, async {
        wire.call(DEFRAGMENT, &DefragmentRequest {}).await?;
        // A server may respond before it has finished defragmenting, so keep measuring.
        tokio::time::sleep(quiet).await;
        Ok(())
    });
    let defrag = defrag.await?;
    facts.extend([
        (Figure::CompactionTook, compaction.took.as_secs_f64()),
        (Figure::CompactionGap, millis(compaction.gap)),
        (Figure::CompactionFailed, compaction.failed as f64),
        (Figure::DefragTook, defrag.took.saturating_sub(quiet).as_secs_f64()),
        (Figure::DefragGap, millis(defrag.gap)),
        (Figure::DefragFailed, defrag.failed as f64),
    ]);
    Ok(())
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Formats a number with thousands separators.
pub(crate) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
