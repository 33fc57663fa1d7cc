//! The plain requests: put, get, range and count over a store of a known number of keys.

use std::collections::VecDeque;
use std::time::Duration;

use etcd::proto::etcdserverpb::RangeRequest;

use crate::Error;
use crate::calls::{self, PUT};
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::keys::{self, Dice};
use crate::machine;
use crate::measure::{Client, measure};
use crate::options::Scale;
use crate::server::Server;
use crate::unary::Unary;

/// Keys of a store that nothing says more about.
pub(crate) const KEYS: u64 = 10_000;
/// Keys that are read again and again.
const CACHED: u64 = 1_000;
/// Keys of one range.
pub(crate) const RANGE: u64 = 1_000;

/// What one request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ask {
    /// Overwrites a key.
    Put,
    /// Reads a key as it is now.
    Get,
    /// Reads a key as this member knows it.
    Serializable,
    /// The same among so few keys that a proxy has them all.
    Cached,
    /// Reads [`RANGE`] neighbours.
    Range,
    /// Counts all keys.
    Count,
}

/// Fills a fresh server and asks it.
pub(crate) async fn run(
    ask: Ask,
    (in_flight, connections): (usize, usize),
    server: &Server,
    identity: &Identity,
    scale: &Scale,
) -> Result<Sample, Error> {
    let wires = server.connect(identity, connections).await?;
    keys::fill(&wires, KEYS).await?;
    let wires = Unary::beside(&wires).await?;
    for wire in &wires {
        // What a member reads by itself may be behind; this it answers once it is not.
        wire.ask(calls::RANGE, &keys::get(0)).await?;
    }
    let keys = if ask == Ask::Cached { CACHED } else { KEYS };
    if ask == Ask::Cached {
        for number in 0..keys {
            wires[0].ask(calls::RANGE, &serializable(number)).await?;
        }
    }
    let mut sample = run_on(ask, in_flight, &wires, keys, server, scale).await?;
    if let (Ask::Put, 1, Some(median)) = (ask, in_flight, sample.get(&Figure::P50)) {
        sample.insert(Figure::BeyondSync, median - machine::sync_time()?.as_secs_f64() * 1e6);
    }
    Ok(sample)
}

/// Asks a server that holds `keys` keys. With more connections than clients, each client uses several in turn.
pub(crate) async fn run_on(
    ask: Ask,
    in_flight: usize,
    wires: &[Unary],
    keys: u64,
    server: &Server,
    scale: &Scale,
) -> Result<Sample, Error> {
    let clients = (0..in_flight).map(|number| {
        let wires = wires.iter().skip(number % wires.len()).step_by(in_flight).cloned().collect();
        One { ask, wires, keys, dice: Dice::new(number as u64 + 1) }
    });
    measure(server, scale, clients.collect(), 1).await
}

fn serializable(number: u64) -> RangeRequest {
    RangeRequest { serializable: true, ..keys::get(number) }
}

struct One {
    ask: Ask,
    /// The one whose turn it is comes first.
    wires: VecDeque<Unary>,
    keys: u64,
    dice: Dice,
}

impl Client for One {
    async fn step(&mut self) -> Result<Option<Duration>, Error> {
        self.wires.rotate_left(1);
        match self.ask {
            Ask::Put => {
                let number = self.dice.below(self.keys);
                self.wires[0].ask(PUT, &keys::put(number, &mut self.dice)).await?;
            }
            Ask::Get => self.read(1, keys::get).await?,
            Ask::Serializable | Ask::Cached => self.read(1, serializable).await?,
            Ask::Range => self.read(RANGE, |from| keys::between(from, from + RANGE)).await?,
            Ask::Count => {
                let ask = |_| RangeRequest { count_only: true, ..keys::between(0, u64::MAX / 8) };
                self.read(self.keys, ask).await?;
            }
        }
        Ok(None)
    }
}

impl One {
    /// Reads so many keys somewhere and makes sure that they came.
    async fn read(&mut self, many: u64, ask: impl Fn(u64) -> RangeRequest) -> Result<(), Error> {
        let from = self.dice.below(self.keys - many + 1);
        let request = ask(from);
        let expected = if request.count_only { 0 } else { many };
        let answer = self.wires[0].ask(calls::RANGE, &request).await?;
        if answer.count as u64 != many || answer.kvs.len() as u64 != expected {
            let (count, sent) = (answer.count, answer.kvs.len());
            return Err(format!("{many} keys from {from}: {count} counted, {sent} sent").into());
        }
        Ok(())
    }
}
