//! The plain requests: put, get, range and count over a store of a known number of keys.

use std::collections::VecDeque;
use std::time::Duration;

use etcd::proto::etcdserverpb::RangeRequest;
use fastrand::Rng;

use crate::Error;
use crate::client::calls::{self, PUT};
use crate::client::keys;
use crate::client::measure::{Client, measure};
use crate::client::unary::Unary;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Scale;
use crate::report::machine;
use crate::server::Server;
use crate::workloads::Concurrency;

/// Default number of keys in the store.
pub(crate) const KEYS: u64 = 10_000;
/// Number of keys in the workload that hits the proxy's cache.
const CACHED: u64 = 1_000;
pub(crate) const RANGE: u64 = 1_000;

/// The kind of request that a workload sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Put,
    /// A linearizable get.
    Get,
    /// A serializable get.
    Serializable,
    /// A serializable get among so few keys that a proxy caches them all.
    Cached,
    /// A range of [`RANGE`] keys.
    Range,
    Count,
    /// A list of all keys without their values.
    KeysOnly,
}

impl Operation {
    /// The number of keys in its store.
    pub(crate) fn stored(self, scale: &Scale) -> u64 {
        if self == Self::KeysOnly { scale.items } else { KEYS }
    }
}

/// Measures one kind of request: puts on a fresh server, reads on an aged store.
pub(crate) async fn run(
    operation: Operation,
    Concurrency { in_flight, connections }: Concurrency,
    server: &Server,
    identity: &Identity,
    scale: &Scale,
) -> Result<Sample, Error> {
    let wires = server.connect(identity, connections).await?;
    let stored = operation.stored(scale);
    if operation == Operation::Put {
        keys::fill(&wires, stored).await?;
    }
    let wires = Unary::beside(&wires).await?;
    for wire in &wires {
        // A linearizable read makes the member catch up, so that serializable reads find all keys.
        wire.call(calls::RANGE, &keys::get(0)).await?;
    }
    let keys = if operation == Operation::Cached { CACHED } else { stored };
    if operation == Operation::Cached {
        for number in 0..keys {
            wires[0].call(calls::RANGE, &serializable(number)).await?;
        }
    }
    let mut sample = run_on(operation, in_flight, &wires, keys, server, scale).await?;
    if let (Operation::Put, 1, Some(median)) = (operation, in_flight, sample.get(&Figure::P50)) {
        sample.insert(Figure::BeyondSync, median - machine::sync_time()?.as_secs_f64() * 1e6);
    }
    Ok(sample)
}

/// Measures a server that holds `keys` keys. With more connections than clients, each client uses
/// several in turn.
pub(crate) async fn run_on(
    operation: Operation,
    in_flight: usize,
    wires: &[Unary],
    keys: u64,
    server: &Server,
    scale: &Scale,
) -> Result<Sample, Error> {
    let clients = (0..in_flight).map(|number| {
        let wires = wires.iter().skip(number % wires.len()).step_by(in_flight).cloned().collect();
        RequestLoop { operation, wires, keys, rng: Rng::with_seed(number as u64 + 1) }
    });
    measure(server, scale, clients.collect(), 1).await
}

fn serializable(number: u64) -> RangeRequest {
    RangeRequest { serializable: true, ..keys::get(number) }
}

struct RequestLoop {
    operation: Operation,
    /// Connections, used round robin; the next one is at the front.
    wires: VecDeque<Unary>,
    keys: u64,
    rng: Rng,
}

impl Client for RequestLoop {
    async fn step(&mut self) -> Result<Option<Duration>, Error> {
        self.wires.rotate_left(1);
        match self.operation {
            Operation::Put => {
                let number = self.rng.u64(..self.keys);
                self.wires[0].call(PUT, &keys::put(number, &mut self.rng)).await?;
            }
            Operation::Get => self.read(1, keys::get).await?,
            Operation::Serializable | Operation::Cached => self.read(1, serializable).await?,
            Operation::Range => self.read(RANGE, |from| keys::between(from, from + RANGE)).await?,
            Operation::Count => {
                let count = |_| RangeRequest { count_only: true, ..keys::between(0, u64::MAX / 8) };
                self.read(self.keys, count).await?;
            }
            Operation::KeysOnly => {
                let list = |_| RangeRequest { keys_only: true, ..keys::between(0, u64::MAX / 8) };
                self.read(self.keys, list).await?;
            }
        }
        Ok(None)
    }
}

impl RequestLoop {
    /// Reads `count` keys from a random start, and checks that all of them were returned.
    async fn read(&mut self, count: u64, build: impl Fn(u64) -> RangeRequest) -> Result<(), Error> {
        let from = self.rng.u64(..self.keys - count + 1);
        let request = build(from);
        let expected = if request.count_only { 0 } else { count };
        let response = self.wires[0].call(calls::RANGE, &request).await?;
        if response.count as u64 != count || response.kvs.len() as u64 != expected {
            let counted = response.count;
            let sent = response.kvs.len();
            return Err(format!("{count} keys from {from}: {counted} counted, {sent} sent").into());
        }
        Ok(())
    }
}
